//! Remembers which records have changed or were removed since the book was last saved.

use std::collections::BTreeSet;

use crate::book::{
    CampaignState,
    cap_plays::groups::CapPlays,
    record_keys::{
        ALLOWANCE, CONTROL, CampaignId, DELETED_ALLOWANCE, FINAL_LEDGER, LEDGER, SETTINGS, allowance_record_key,
        campaign_record_key, cap_play_record_key, deletion_record_key,
    },
};

/// A record of a campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Part {
    Settings = SETTINGS,
    Ledger = LEDGER,
    Control = CONTROL,
}

impl Part {
    /// In the order of their keys.
    pub(super) const ALL: [Self; 3] = [Self::Settings, Self::Ledger, Self::Control];
}

/// What changed since the last [`Book::take_changes`](super::Book::take_changes).
#[derive(Debug)]
pub(super) struct Changes {
    /// Increases with each call of `take_changes`, which invalidates the marks of earlier generations.
    pub(super) generation: u64,
    pub(super) meta: bool,
    /// Positions of changed campaigns, in the order of their first change.
    pub(super) slots: Vec<u32>,
    /// The keys of removed records. A record that has been written again since is also listed as changed.
    pub(super) removed: BTreeSet<Vec<u8>>,
}

impl Changes {
    /// Returns the changes of an empty book, whose meta record has not been written yet.
    pub(super) fn new() -> Self {
        Self { generation: 1, meta: true, slots: Vec::new(), removed: BTreeSet::new() }
    }

    pub(super) fn remove_campaign(&mut self, state: &CampaignState) {
        for kind in [SETTINGS, LEDGER, CONTROL] {
            self.removed.insert(campaign_record_key(kind, state.key));
        }
        for number in state.closed.keys() {
            self.remove_allowance(state.key, state.incarnation, *number);
        }
        self.remove_cap_plays(state.key, &state.cap_plays);
    }

    pub(super) fn remove_cap_plays(&mut self, campaign: u64, cap_plays: &CapPlays) {
        cap_plays.pages().for_each(|(page, _)| self.remove_cap_play_page(campaign, page));
    }

    pub(super) fn remove_cap_play_page(&mut self, campaign: u64, page: u16) {
        self.removed.insert(cap_play_record_key(campaign, page));
    }

    pub(super) fn remove_allowance(&mut self, campaign: u64, incarnation: u32, number: u32) {
        self.removed.insert(allowance_record_key(ALLOWANCE, (campaign, incarnation), number));
    }

    pub(super) fn remove_final_ledger(&mut self, campaign: u64) {
        self.removed.insert(campaign_record_key(FINAL_LEDGER, campaign));
    }

    /// Removes a deletion together with the closed allowances that have these numbers.
    pub(super) fn remove_deletion(&mut self, id: CampaignId, allowances: impl Iterator<Item = u32>) {
        self.removed.insert(deletion_record_key(id));
        for number in allowances {
            self.removed.insert(allowance_record_key(DELETED_ALLOWANCE, id, number));
        }
    }
}
