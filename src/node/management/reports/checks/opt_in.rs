//! The checklist of a campaign that carries an opt-in. It has no budget, plan or price, and its owner sets no guardrails.

use andante_actor::cell::OffTarget;
use andante_api::v1::{CheckResult, DeliveryCheck, DeliveryCondition as Condition};
use andante_campaign::explain::LostReason;
use andante_formats::value::percent;
use andante_rules::advice;

use super::{Facts, advised};

/// Turns the checks of an ordinary campaign into those of an opt-in. `has_limit` says whether any of its surfaces has a
/// limit on listener cost.
pub fn adapted(checks: Vec<DeliveryCheck>, facts: &Facts, has_limit: bool) -> Vec<DeliveryCheck> {
    let is_on_target = facts.diagnosis.is_some_and(|diagnosis| !diagnosis.blocks(LostReason::NoTraffic));
    let adapt = |ordinary: DeliveryCheck| {
        let condition = ordinary.condition();
        let result = ordinary.result();
        let blocks = result == CheckResult::Blocks;
        let is_known = result != CheckResult::Unknown;
        let advice = advice::of_opt_in(condition);
        Some(match condition {
            Condition::BudgetLeft | Condition::DailyCap | Condition::MoneyFree | Condition::EnoughTraffic => {
                return None;
            }
            // These do not depend on anything that an opt-in has or can change.
            Condition::FrequencyCap | Condition::ListenerLimit if !blocks => return None,
            Condition::InFlight if !blocks => {
                advised(condition, false, "It renews each month until it is changed.", "")
            }
            Condition::ListenerCost => of_limit(facts, has_limit, is_on_target).unwrap_or(ordinary),
            Condition::Price if is_known => {
                let lost =
                    facts.diagnosis.map_or(0.0, |diagnosis| diagnosis.funnel.lost_share(LostReason::SharedTrack));
                let finding = format!("{} of its bids lose their track to another campaign.", percent::<0>(lost));
                advised(condition, blocks, finding, advice.unwrap_or_default())
            }
            _ => match advice {
                Some(advice) if blocks => advised(condition, true, ordinary.finding, advice),
                _ => ordinary,
            },
        })
    };
    checks.into_iter().filter_map(adapt).collect()
}

/// Checks that a limit is set and that paid campaigns leave a part of it. The result is `None` if no traffic shows that.
fn of_limit(facts: &Facts, has_limit: bool, is_on_target: bool) -> Option<DeliveryCheck> {
    let condition = Condition::ListenerCost;
    let advice = advice::OPT_IN_NO_LIMIT;
    let is_also_unlimited = facts.off_target == Some(OffTarget::NoLimit);
    if !has_limit {
        return Some(advised(condition, true, "None of its surfaces has a limit on listener cost.", advice));
    }
    if !is_on_target {
        let finding = "Its tracks are requested only on surfaces without a limit on listener cost.";
        return is_also_unlimited.then(|| advised(condition, true, finding, advice));
    }
    let is_crowded_out = facts.diagnosis?.blocks(LostReason::PaidFirst);
    let mut finding = if is_crowded_out {
        "Paid campaigns use nearly the whole limit on listener cost, and they go first.".to_owned()
    } else {
        "It shares the listener cost that paid campaigns leave with the other opt-ins.".to_owned()
    };
    if is_also_unlimited {
        finding += " Its tracks are also requested on surfaces without a limit, where it does not bid.";
    }
    Some(advised(condition, is_crowded_out, finding, advice::of_opt_in(condition).unwrap_or_default()))
}
