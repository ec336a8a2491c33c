use super::*;
use crate::{
    listener_cost::{CostMeter, SlateCost},
    merge::chance,
};

const LIMIT: f64 = 0.01;

/// A surface whose candidates need a boost of up to 1, and cost a tenth of that.
#[derive(Default)]
struct Surface {
    meter: CostMeter,
    slates: u64,
}

impl Surface {
    /// Plays slates with one candidate of a paid campaign that wants this boost, and with this many opted-in candidates.
    /// Returns the mean costs of both, as multiples of the limit.
    fn play(&mut self, slates: u64, wanted: f64, opted_in: u64) -> [f64; 2] {
        let mut sums = [0.0; 2];
        for slate in self.slates..self.slates + slates {
            let ceiling = self.meter.ceiling(Some(crate::listener_cost::Limits::of_cost(LIMIT))).boost;
            let terms = self.meter.opt_in_terms().expect("there is a limit");
            let need = |candidate| chance(slate, candidate) as f64 / 2f64.powi(64);
            let paid = if need(0) < wanted.min(ceiling) { need(0) / 10.0 } else { 0.0 };
            let won: Vec<f64> = (1..=opted_in).map(need).filter(|need| *need < terms.ceiling).collect();
            let opt_ins = OptInSlate {
                cost: won.iter().sum::<f64>() / 10.0,
                opportunities: opted_in as u32,
                wins: won.len() as u32,
                boost_cap: opted_in.min(1) as f64,
            };
            let cost = paid + opt_ins.cost;
            self.meter.observe(
                SlateCost { cost, is_lowered: ceiling < wanted, price_micros: 0.0, opt_ins, ..SlateCost::default() },
                slate,
            );
            sums = [sums[0] + paid, sums[1] + opt_ins.cost];
        }
        self.slates += slates;
        sums.map(|sum| sum / slates as f64 / LIMIT)
    }

    fn terms(&self) -> OptInTerms {
        self.meter.opt_in_terms().expect("there is a limit")
    }
}

#[test]
fn opt_ins_start_below_the_limit_and_meet_it_after_their_tracks_double() {
    let mut surface = Surface::default();
    assert_eq!(surface.meter.opt_in_terms(), None);
    surface.play(10_000, 0.0, 0);
    assert_eq!((surface.terms().ceiling, surface.meter.opt_in_ceiling()), (CEILING_START, None));
    assert!(surface.play(100, 0.0, 20)[1] < 1.0);
    for opted_in in [20, 40] {
        let [_, cost] = surface.play(2_000, 0.0, opted_in);
        assert!((cost - 1.0).abs() < 0.05, "{cost} with {opted_in}");
        let OptInTerms { ceiling, floor_share, is_crowded_out } = surface.terms();
        assert!((floor_share / ceiling - FLOOR).abs() < 0.1 && !is_crowded_out, "{floor_share} at {ceiling}");
    }
}

#[test]
fn opt_ins_get_what_paid_campaigns_leave_and_take_nothing_from_them() {
    let mut alone = Surface::default();
    let mut both = Surface::default();
    for (wanted, left) in [(0.3, 0.55), (1.0, 0.0), (0.1, 0.95)] {
        assert_eq!(alone.play(4_000, wanted, 0)[0], both.play(4_000, wanted, 20)[0]);
        let [paid, opt_ins] = both.play(4_000, wanted, 20);
        assert_eq!(alone.play(4_000, wanted, 0)[0], paid);
        assert!((opt_ins - left).abs() < 0.04, "{opt_ins} beside {paid}");
    }
    // Time is in slates here, so the recent cost still covers all of them.
    let mut crowded = Surface::default();
    crowded.play(2_000, 1.0, 20);
    assert!(crowded.terms().is_crowded_out && !both.terms().is_crowded_out);
}

#[test]
fn a_limit_that_is_never_reached_does_not_wind_the_ceiling_up() {
    let mut allotment = Allotment::default();
    let slate = OptInSlate { boost_cap: 0.5, ..OptInSlate::default() };
    (0..100_000).for_each(|_| allotment.observe(slate, 0.1));
    assert_eq!(allotment.active_ceiling(), Some(0.5));
    (0..100_000).for_each(|_| allotment.observe(slate, 2.0));
    assert_eq!(allotment.active_ceiling(), Some(CEILING_MIN));
}

/// Steps once a second. At factor 1, the artist wins this share of what is due, and the wins grow with the square of the
/// factor. They answer to the factor three steps late. Returns the wins as a share of what was due.
fn deliver(uptake: &mut Uptake, steps: u64, due: f64, share: f64) -> f64 {
    let mut factors = [uptake.floor_factor(); 3];
    let mut wins = 0.0f64;
    for step in 0..steps as usize {
        let before = wins as u64;
        wins += due * share * f64::from(factors[step % 3]).powi(2);
        uptake.observe(uptake.at_ms + 1_000, due, wins as u64 - before, 0);
        factors[step % 3] = uptake.floor_factor();
    }
    wins / (due * steps as f64)
}

#[test]
fn quiet_and_busy_artists_reach_their_floor_and_others_keep_the_factor_one() {
    for (due, steps) in [(0.01, 10_000), (0.5, 200), (1_000.0, 2_000)] {
        for share in [0.15, 0.5, 0.9] {
            let delivered = deliver(&mut Uptake::default(), steps, due, share);
            assert!((0.93..1.1).contains(&delivered), "{delivered} with {due} due and the share {share}");
        }
        let mut uptake = Uptake::default();
        deliver(&mut uptake, steps, due, 2.0);
        assert_eq!(uptake.floor_factor(), 1.0);
    }
}

#[test]
fn a_floor_that_was_out_of_reach_leaves_only_a_small_debt() {
    let mut uptake = Uptake::default();
    deliver(&mut uptake, 100_000, 0.1, 0.0);
    assert_eq!(uptake.floor_factor(), 3.0);
    uptake.observe(uptake.at_ms, 0.0, 20, 0);
    assert_eq!(uptake.floor_factor(), 1.0);
}
