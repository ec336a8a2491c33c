//! Compares the successor's books with the ledger.

use std::collections::BTreeMap;

use andante_api::v1;
use andante_campaign::{day::DAY_MS, token::campaign_key};

use super::{Fate, Ledger, MARGIN_MS, Play, Standing};

/// What the successor shows while no report is under way.
#[derive(Debug, Default)]
pub struct Books {
    /// The rows of its report by campaign, over all time. They include removed campaigns.
    pub rows: Vec<v1::ReportRow>,
    /// Its campaigns. Only their settings are used.
    pub campaigns: Vec<v1::Campaign>,
    /// How far the time zone of the campaigns with a daily cap is behind UTC.
    pub zone_behind_ms: u64,
}

/// The money that the campaigns of one name must have billed.
#[derive(Default)]
struct Bounds {
    least_micros: u64,
    most_micros: u64,
}

impl Ledger {
    /// Checks that the books have each billed play once, and that those plays fit the budgets and the daily caps.
    ///
    /// # Errors
    /// The first promise that is broken.
    pub fn audit(&self, books: &Books) -> Result<(), String> {
        self.check_spend(books)?;
        for campaign in &books.campaigns {
            let Some(spec) = &campaign.spec else { continue };
            let key = campaign_key(&spec.name);
            let mut billed = Vec::new();
            for play in self.plays.values() {
                if play.id.campaign != key || play.id.incarnation != campaign.incarnation {
                    continue;
                }
                if play.fate == Some(Fate::LostCampaign) {
                    return Err(format!("the successor has {}, but has refused {play:?} as foreign", spec.name));
                }
                if play.standing == Standing::Billed {
                    billed.push(play);
                }
            }
            check_budget(spec, &billed)?;
            check_daily_cap(spec, &billed, books.zone_behind_ms)?;
        }
        Ok(())
    }

    fn check_spend(&self, books: &Books) -> Result<(), String> {
        let mut expected: BTreeMap<&str, Bounds> = BTreeMap::new();
        for play in self.plays.values() {
            let bounds = expected.entry(&play.campaign).or_default();
            if play.standing == Standing::Billed {
                bounds.least_micros += play.price_micros;
                bounds.most_micros += play.price_micros;
            } else if play.standing == Standing::Open && play.unclear_reports > 0 {
                bounds.most_micros += play.price_micros;
            }
        }
        for (name, Bounds { least_micros, most_micros }) in expected {
            let mut spent_micros = 0;
            for row in books.rows.iter().filter(|row| row.campaign == name) {
                spent_micros += row.figures.unwrap_or_default().spent_micros;
            }
            if !(least_micros..=most_micros).contains(&spent_micros) {
                return Err(format!(
                    "{name}: by what clients were told, the books must have {least_micros} to {most_micros} micros, but \
                     they have {spent_micros}"
                ));
            }
        }
        Ok(())
    }
}

fn check_budget(spec: &v1::CampaignSpec, billed: &[&Play]) -> Result<(), String> {
    let billed_micros: u64 = billed.iter().map(|play| play.price_micros).sum();
    if billed_micros > spec.budget_micros {
        return Err(format!(
            "{}: {billed_micros} micros are billed, but the budget is {}",
            spec.name, spec.budget_micros
        ));
    }
    Ok(())
}

/// A play counts on the day of its placement. One that was placed around midnight may count on either day.
fn check_daily_cap(spec: &v1::CampaignSpec, billed: &[&Play], zone_behind_ms: u64) -> Result<(), String> {
    let cap_micros = spec.daily_cap_micros;
    if cap_micros == 0 {
        return Ok(());
    }
    // The money of the plays that must count between a first and a last day.
    let mut by_days: BTreeMap<(u64, u64), u64> = BTreeMap::new();
    for play in billed {
        let local_ms = play.placed_ms - zone_behind_ms;
        let days = ((local_ms - MARGIN_MS) / DAY_MS, (local_ms + MARGIN_MS) / DAY_MS);
        *by_days.entry(days).or_default() += play.price_micros;
    }
    for (first, last) in by_days.keys().copied() {
        let mut billed_micros = 0;
        for ((from, until), micros) in &by_days {
            if first <= *from && *until <= last {
                billed_micros += micros;
            }
        }
        if billed_micros > cap_micros * (last - first + 1) {
            return Err(format!(
                "{}: {billed_micros} micros are billed on the days {first} to {last}, but the daily cap is {cap_micros}",
                spec.name
            ));
        }
    }
    Ok(())
}
