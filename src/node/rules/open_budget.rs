//! How much of its owner's credit one campaign uses, beside the plays that it has billed.

use andante_campaign::proto::{Campaign, Exposure, Spec};

/// What a campaign may still bill with these settings, which are its present ones or those after an update.
///
/// A running campaign counts with its unspent budget, and any other with its tokens.
pub fn open_budget_micros(campaign: &Campaign, spec: &Spec, exposure: Exposure, at_ms: u64) -> u64 {
    let unspent_micros = spec.money(spec.budget_micros.saturating_sub(campaign.settled_micros));
    if !is_running(campaign, at_ms) && !campaign.state().may_place(spec.end_ms, at_ms) {
        // Late plays beyond the budget are unfunded.
        return exposure.billable_micros.min(unspent_micros);
    }
    // Held-back money becomes free at the former end.
    if is_extended(campaign, spec) { unspent_micros } else { unspent_micros.saturating_sub(exposure.held_back_micros) }
}

/// Whether a campaign may make placements, now or after it has started or was resumed.
pub fn is_running(campaign: &Campaign, at_ms: u64) -> bool {
    campaign.spec.as_ref().is_some_and(|spec| campaign.state().may_place(spec.end_ms, at_ms))
}

/// Whether these settings let a campaign bill for longer.
pub fn is_extended(campaign: &Campaign, new: &Spec) -> bool {
    campaign.spec.as_ref().is_some_and(|old| new.end_ms > old.end_ms || new.late_window_ms > old.late_window_ms)
}

#[cfg(test)]
mod tests {
    use andante_campaign::{day::DAY_MS, proto::State};

    use super::*;

    #[test]
    fn a_running_campaign_counts_with_its_budget_and_any_other_with_its_tokens() {
        const END_MS: u64 = 20_000 * DAY_MS;
        let spec = Spec { budget_micros: 100, end_ms: END_MS, late_window_ms: DAY_MS, ..Spec::default() };
        let tokens = |billable_micros| Exposure { billable_micros, held_back_micros: 0 };
        let held = Exposure { billable_micros: 0, held_back_micros: 60 };
        for (state, at_ms, new_end_ms, exposure, expected) in [
            (State::Paused, END_MS - 1, END_MS, tokens(0), 70),
            (State::Ended, END_MS - 1, END_MS, tokens(8), 8),
            (State::Active, END_MS, END_MS, tokens(8), 8),
            (State::Active, END_MS, END_MS, tokens(900), 70),
            (State::Active, END_MS, END_MS + 1, tokens(8), 70),
            (State::Active, END_MS - 1, END_MS - 2, tokens(0), 70),
            (State::Active, END_MS - 1, END_MS, held, 10),
            (State::Active, END_MS - 1, END_MS + 1, held, 70),
        ] {
            let campaign = Campaign {
                spec: Some(spec.clone()),
                state: state.into(),
                settled_micros: 30,
                open_micros: 5,
                next_allowance: 2,
                updated_ms: END_MS,
                ..Campaign::default()
            };
            let new = Spec { end_ms: new_end_ms, ..spec.clone() };
            assert_eq!(open_budget_micros(&campaign, &new, exposure, at_ms), expected, "{state:?}, {exposure:?}");
        }
    }
}
