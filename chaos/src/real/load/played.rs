//! Counts the parts of the flow, so that a run cannot hold by leaving one out.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What the cluster has acknowledged between the set-up and the audit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Played {
    /// The slates of the client's recommended call that had a billing.
    pub slates: u64,
    /// Of these, the slates that were sent only to the serve-only node.
    pub serve_only_slates: u64,
    /// The proposals that had a billing.
    pub proposals: u64,
    /// The plays of the opted-in track.
    pub opt_in_plays: u64,
    /// The slates for a listener who had reached the frequency caps.
    pub capped_slates: u64,
    /// The slates for a listener whose history had reached a frequency cap.
    pub history_slates: u64,
    /// The payments. Each one was sent at least twice.
    pub payments: u64,
    /// The small budgets that ran out.
    pub spent_budgets: u64,
}

impl Played {
    fn counts(&self) -> [(u64, &'static str); 8] {
        [
            (self.slates, "promoted slates"),
            (self.serve_only_slates, "slates on the serve-only node"),
            (self.proposals, "promoted proposals"),
            (self.opt_in_plays, "opt-in plays"),
            (self.capped_slates, "capped slates"),
            (self.history_slates, "slates capped by a history"),
            (self.payments, "payments"),
            (self.spent_budgets, "spent budgets"),
        ]
    }

    /// Fails if a part of the flow has never happened.
    pub(in crate::real) fn check(&self) -> anyhow::Result<()> {
        for (count, what) in self.counts() {
            anyhow::ensure!(count > 0, "the run had no {what}");
        }
        Ok(())
    }
}

impl fmt::Display for Played {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.counts().map(|(count, what)| format!("{count} {what}")).join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_must_play_every_part_of_the_flow() {
        let all = Played {
            slates: 1,
            serve_only_slates: 1,
            proposals: 1,
            opt_in_plays: 1,
            capped_slates: 1,
            history_slates: 1,
            payments: 1,
            spent_budgets: 1,
        };
        assert!(all.check().is_ok());
        let counts = serde_json::to_value(all).unwrap();
        for part in counts.as_object().unwrap().keys() {
            let mut without = counts.clone();
            without[part] = 0.into();
            assert!(serde_json::from_value::<Played>(without).unwrap().check().is_err(), "{part}");
        }
    }
}
