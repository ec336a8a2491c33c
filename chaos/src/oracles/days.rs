//! No day exceeds a campaign's daily cap. The oracle adds up the billings itself, and it finds a token's day from the
//! last moment at which that token could be issued.

use std::{collections::BTreeMap, sync::Arc};

use andante_campaign::{day::DAY_MS, history::Dimension, proto::GrantStatus};

use super::{Found, Oracle, bills};
use crate::{events::Applied, markers::Markers, workloads::campaigns::TIME_ZONE, world::World};

/// Daily caps hold, and the history has each billing on its day. The name of a campaign with a cap is used once.
pub(super) struct Days {
    markers: Arc<Markers>,
    /// The day and the price of each allowance of a campaign with a cap, by campaign and number.
    allowances: BTreeMap<(u64, u32), (u32, u64)>,
    /// The money that was billed, by campaign and day.
    billed: BTreeMap<u64, BTreeMap<u32, u64>>,
}

impl Days {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        Self { markers, allowances: BTreeMap::new(), billed: BTreeMap::new() }
    }
}

impl Oracle for Days {
    fn name(&self) -> &'static str {
        "days"
    }

    fn applied(&mut self, applied: &Applied<'_>) -> Found {
        if !applied.is_first {
            return Ok(());
        }
        let capped = |key: u64| applied.book.campaign(key).filter(|campaign| campaign.spec.daily_cap_micros > 0);
        let granted = applied.reply.grants.iter().filter(|grant| grant.status() == GrantStatus::Granted);
        for allowance in granted.flat_map(|grant| &grant.allowance).filter(|granted| capped(granted.campaign).is_some())
        {
            let day = ((allowance.issue_until_ms - TIME_ZONE.1) / DAY_MS) as u32;
            self.allowances.insert((allowance.campaign, allowance.number), (day, allowance.price_micros));
        }
        for (outcome, status) in applied.outcomes() {
            let Some(campaign) = capped(outcome.campaign).filter(|_| bills(status)) else { continue };
            let name = &campaign.spec.name;
            let cap_micros = campaign.spec.daily_cap_micros;
            let granted = self.allowances.get(&(campaign.key, outcome.number));
            let (day, price_micros) =
                *granted.ok_or_else(|| format!("{name} billed a token that was never granted"))?;
            let days = self.billed.entry(campaign.key).or_default();
            let micros = *days.entry(day).and_modify(|micros| *micros += price_micros).or_insert(price_micros);
            // A late play must leave the money of the day's outstanding tokens alone.
            let of_day = |number: &u32| self.allowances.get(&(campaign.key, *number)).is_some_and(|(of, _)| *of == day);
            let open = campaign.open.iter().filter(|(number, _)| of_day(number));
            let reserved: u64 = open.map(|(_, allowance)| allowance.outstanding_micros()).sum();
            if micros + reserved > cap_micros {
                return Err(format!(
                    "{name} has billed {micros} and reserved {reserved} micros on day {day}, but its daily cap is \
                     {cap_micros}"
                ));
            }
            if micros + price_micros > cap_micros {
                self.markers.hit("daily-cap-reached");
            }
            if days.len() > 1 {
                self.markers.hit("daily-cap-renewed");
            }
        }
        Ok(())
    }

    fn majority_lost(&mut self) -> bool {
        false
    }

    fn audit(&mut self, world: &World) -> Found {
        for (_, shard) in world.replicas() {
            for (history, _) in shard.book().histories_after(&[], "", usize::MAX).0.iter().map(|stored| stored.read()) {
                let Some(billed) = self.billed.get(&history.campaign.key) else { continue };
                // A day has one row for each owner.
                let mut kept: BTreeMap<u32, u64> = BTreeMap::new();
                for day in history.periods(Dimension::Day).filter(|day| day.tally.micros != 0) {
                    *kept.entry(day.number).or_default() += day.tally.micros.cast_unsigned();
                }
                if kept != *billed {
                    return Err(format!("{}: a history has the days {kept:?}, but {billed:?} were billed", shard.id));
                }
            }
        }
        Ok(())
    }
}
