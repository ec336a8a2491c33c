//! Keeps the final ledgers of deleted campaigns, so that an owner can still check a bill. For each name, the ledger of
//! the most recently deleted campaign is kept for the purge age.

use std::sync::Arc;

use crate::{
    book::{
        Book, CampaignState,
        expiring::{Expiring, ExpiringMap},
        keys::campaign_key,
        ledger::Ledger,
        limits::{FINAL_LEDGERS_KEPT, TIME_MAX_MS},
        safe::check_safe,
        unsaved::Changes,
    },
    proto::Campaign,
};

/// Deleted campaigns by key, each in the state in which it was removed.
pub(super) type FinalLedgers = ExpiringMap<Campaign>;

impl Book {
    /// Returns the final state of the most recently deleted campaign with this name, if it is still kept.
    pub fn deleted_campaign(&self, name: &str) -> Option<&Arc<Campaign>> {
        let kept = self.final_ledgers.get(campaign_key(name))?;
        kept.spec.as_ref().is_some_and(|spec| spec.name == name).then_some(kept)
    }
}

impl FinalLedgers {
    /// Keeps the ledger of a campaign that is being removed.
    pub(super) fn campaign_removed(&mut self, state: &CampaignState, shard_time_ms: u64, changes: &mut Changes) {
        if !state.leaves_ledger {
            return;
        }
        // Shard time does not advance while nothing is due, so the delete request may be later.
        let deleted_ms = state.updated_ms.max(shard_time_ms).clamp(1, TIME_MAX_MS);
        self.add(Campaign { deleted_ms, requests: Vec::new(), ..state.to_proto() }, changes);
    }
}

impl Expiring for Campaign {
    type Key = u64;

    const NAME: &str = "final ledger";
    const ENTRIES_MAX: usize = FINAL_LEDGERS_KEPT;

    fn key(&self) -> u64 {
        self.key
    }

    fn time_ms(&self) -> u64 {
        self.deleted_ms
    }

    fn set_time_ms(&mut self, time_ms: u64) {
        self.deleted_ms = time_ms;
    }

    fn remove_records(&self, changes: &mut Changes) {
        changes.remove_final_ledger(self.key);
    }

    fn is_valid(&self) -> bool {
        let Self { key, deleted_ms, settled_micros, open_micros, .. } = *self;
        (1..=TIME_MAX_MS).contains(&deleted_ms)
            && open_micros == 0
            && self.spec.as_ref().is_some_and(|spec| {
                campaign_key(&spec.name) == key
                    && check_safe(spec).is_ok()
                    && Ledger::restore(spec.budget_micros, settled_micros, open_micros).is_some()
            })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use andante_machine::Record;

    use super::*;
    use crate::proto::{
        CloseExpired, Command, Create, Delete, Grant, Holder, Kind, Outcome, OwnerCommand, Refusal, Reply,
        SetShardTime, Settle, Spec, Tick, command, owner_command,
    };

    const DAY_MS: u64 = 86_400_000;

    /// A book with a state store that gets only its changes.
    #[derive(Default)]
    struct Stage {
        book: Book,
        store: BTreeMap<Vec<u8>, Vec<u8>>,
    }

    impl Stage {
        fn apply(&mut self, kind: command::Kind) -> Reply {
            let reply = self.book.apply(&Command { kind: Some(kind) });
            self.book.check().expect("the invariants hold");
            self.restart();
            reply
        }

        /// The records of the store, and those of a snapshot, make the same book.
        fn restart(&mut self) {
            for change in self.book.take_changes() {
                match change.value {
                    Some(value) => drop(self.store.insert(change.key, value)),
                    None => drop(self.store.remove(&change.key)),
                }
            }
            let stored = self.store.iter().map(|(key, value)| Record { key: key.clone(), value: value.clone() });
            let stored: Vec<Record> = stored.collect();
            assert_eq!(stored, self.book.snapshot().collect::<Vec<_>>());
            let mut restored = Book::restore(stored).expect("the records make a book");
            assert_eq!(restored.take_changes(), []);
            self.book = restored;
        }

        fn ask(&mut self, command: owner_command::Command) -> Reply {
            self.apply(command::Kind::Owner(OwnerCommand { content: None, command: Some(command), caller: None }))
        }

        fn create(&mut self, name: &str, budget_micros: u64) {
            let spec = Spec {
                name: name.into(),
                owner: "label".into(),
                tracks: vec!["track".into()],
                end_ms: 10 * DAY_MS,
                budget_micros,
                price_micros: 100,
                billable: Kind::Stream.into(),
                min_stream_ms: 30_000,
                hold_ms: 10_000,
                ..Spec::default()
            };
            let reply = self.ask(owner_command::Command::Create(Create { spec: Some(spec), ..Create::default() }));
            assert_eq!(reply.refusal(), Refusal::Unspecified);
        }

        fn delete(&mut self, name: &str, now_ms: u64) -> Reply {
            self.ask(owner_command::Command::Delete(Delete { name: name.into(), now_ms, ..Delete::default() }))
        }

        fn close(&mut self, now_ms: u64) {
            let skew_margin_ms = 5_000;
            let retry_window_ms = 600_000;
            let purge_after_ms = DAY_MS;
            let close = CloseExpired { now_ms, skew_margin_ms, retry_window_ms, purge_after_ms };
            self.apply(command::Kind::CloseExpired(close));
        }

        /// Returns the budget, the billed money and the time of the deletion.
        fn bill(&self, name: &str) -> Option<(u64, u64, u64)> {
            let deleted = self.book.deleted_campaign(name)?;
            let budget_micros = deleted.spec.as_ref().map_or(0, |spec| spec.budget_micros);
            Some((budget_micros, deleted.settled_micros, deleted.deleted_ms))
        }
    }

    #[test]
    fn the_final_ledger_has_what_was_billed_last_and_is_kept_for_the_purge_age() {
        let mut stage = Stage::default();
        stage.create("a", 1_000);
        let holder = Some(Holder { node_id: 1, boot_id: 1, cell_epoch: 1 });
        let campaign = campaign_key("a");
        let grant = Grant { campaign, incarnation: 1, number: 1, n: 2, holder, issue_until_ms: 5_000, day: None };
        stage.apply(command::Kind::Tick(Tick { now_ms: 1_000, grants: vec![grant], ..Tick::default() }));
        assert!(stage.delete("a", 2_000).campaign.is_some(), "money is reserved");
        assert_eq!(stage.bill("a"), None, "it is still there");

        let kind = Kind::Stream.into();
        let outcome = |sequence| Outcome {
            campaign,
            incarnation: 1,
            number: 1,
            sequence,
            kind,
            stream_ms: 60_000,
            ..Outcome::default()
        };
        let settle = Settle { outcomes: vec![outcome(0), outcome(1)], ..Settle::default() };
        stage.apply(command::Kind::Settle(settle));
        assert_eq!(stage.bill("a"), Some((1_000, 200, 2_000)));
        let missing = stage.delete("a", 3_000);
        assert_eq!((missing.refusal(), missing.campaign.map(|gone| gone.deleted_ms)), (Refusal::NotFound, Some(2_000)));

        assert_eq!(stage.book.next_maintenance_due_ms(0, DAY_MS, DAY_MS), Some(2_000 + DAY_MS));
        stage.close(2_000 + DAY_MS - 1);
        assert!(stage.bill("a").is_some());
        stage.close(2_000 + DAY_MS);
        assert_eq!(stage.bill("a"), None);
    }

    #[test]
    fn the_latest_ledger_of_a_name_is_kept_while_a_new_campaign_has_that_name() {
        let mut stage = Stage::default();
        for (budget_micros, now_ms) in [(1_000, 5), (2_000, 7)] {
            stage.create("a", budget_micros);
            stage.delete("a", now_ms);
            assert_eq!(stage.bill("a"), Some((budget_micros, 0, now_ms)));
        }
        stage.create("a", 3_000);
        assert_eq!(stage.bill("a"), Some((2_000, 0, 7)));
        assert_eq!(stage.bill("b"), None);
    }

    #[test]
    fn times_of_a_clock_that_was_ahead_move_back() {
        let mut stage = Stage::default();
        stage.create("a", 1_000);
        stage.delete("a", 5 * DAY_MS);
        stage.apply(command::Kind::SetShardTime(SetShardTime { now_ms: DAY_MS }));
        assert_eq!(stage.bill("a"), Some((1_000, 0, DAY_MS)));
    }

    #[test]
    fn a_delete_of_an_older_program_leaves_none() {
        let mut stage = Stage::default();
        stage.create("a", 1_000);
        stage.apply(command::Kind::Delete(Delete { name: "a".into(), now_ms: 5, ..Delete::default() }));
        assert_eq!(stage.bill("a"), None);
        assert!(stage.book.is_empty());
    }

    #[test]
    fn the_number_is_bounded() {
        let mut ledgers = FinalLedgers::default();
        let mut changes = Changes::new();
        let mut stage = Stage::default();
        stage.create("a", 1_000);
        let state = stage.book.campaign_by_name("a").expect("is there").clone();
        for key in 0..FINAL_LEDGERS_KEPT as u64 + 5 {
            let state = CampaignState { key, leaves_ledger: true, ..state.clone() };
            ledgers.campaign_removed(&state, key + 1, &mut changes);
        }
        assert_eq!((ledgers.iter().count(), ledgers.oldest_ms()), (FINAL_LEDGERS_KEPT, Some(6)));
    }
}
