//! The kinds of records in which a book is stored, and their keys.
//!
//! | key | value |
//! |---|---|
//! | 1 | `ShardMeta` |
//! | 2, campaign | `Spec` |
//! | 3, campaign | `Campaign` without settings and pacing state |
//! | 4, campaign | `Control`, after the first checkpoint |
//! | 5, campaign, incarnation, number | `Allowance` |
//! | 6, campaign, incarnation | `Deletion`, from feature level 2 on |
//! | 7, campaign, incarnation, number | `Allowance` of a deleted campaign, beside its `Deletion` |
//! | 8, campaign, page | `CapPlayGroup`, from feature level 3 on |
//! | 9, campaign | `Campaign` with a final ledger, from feature level 3 on |
//! | 10, campaign, incarnation, part | A record of a history, from feature level 4 on |
//! | 10, campaign, incarnation, 4, span | `PeriodHistory`, from feature level 5 on |
//! | 11, campaign, incarnation, number | `Tail`, from feature level 4 on |
//! | 12, position | `FeedChunk`, from feature level 4 on |
//! | 13, hash | `JournalEntry`, from feature level 5 on |
//! | 14, number | A page of the track register, from feature level 5 on |
//! | 15, owner, number | `Account` with the number 0, and otherwise `AccountEntry`, from feature level 6 on |
//! | 16, day, owner, number | The lines of a `StatementPart`, from feature level 6 on |
//! | 17, track, day | The `Track` of a `FormerTrack`, from feature level 6 on |
//!
//! Numbers in keys are big-endian, so that keys sort in numeric order. The settings and the pacing state have their own
//! records because they are large and rarely change, while the ledger changes with every outcome.

/// Every record is checked when it enters the book from a disk or a backup.
pub(super) const CHECKED: &str = "the archive holds only valid records";

/// A campaign's key and its incarnation.
pub(super) type CampaignId = (u64, u32);

/// The version of the record format. Records of any other version are refused.
pub(super) const FORMAT: u32 = 1;

pub(super) const META: u8 = 1;
pub(super) const SETTINGS: u8 = 2;
pub(super) const LEDGER: u8 = 3;
pub(super) const CONTROL: u8 = 4;
pub(super) const ALLOWANCE: u8 = 5;
pub(super) const DELETION: u8 = 6;
pub(super) const DELETED_ALLOWANCE: u8 = 7;
pub(super) const CAP_PLAYS: u8 = 8;
pub(super) const FINAL_LEDGER: u8 = 9;
pub(super) const HISTORY: u8 = 10;
pub(super) const TAIL: u8 = 11;
pub(super) const FEED: u8 = 12;
pub(super) const JOURNAL: u8 = 13;
pub(super) const REGISTER: u8 = 14;
pub(super) const ACCOUNT: u8 = 15;
pub(super) const STATEMENT: u8 = 16;
pub(super) const FORMER_TRACK: u8 = 17;

pub(super) fn campaign_record_key(kind: u8, campaign: u64) -> Vec<u8> {
    [&[kind], campaign.to_be_bytes().as_slice()].concat()
}

pub(super) fn allowance_record_key(kind: u8, (campaign, incarnation): CampaignId, number: u32) -> Vec<u8> {
    [&[kind], &campaign.to_be_bytes()[..], &incarnation.to_be_bytes(), &number.to_be_bytes()].concat()
}

pub(super) fn deletion_record_key((campaign, incarnation): CampaignId) -> Vec<u8> {
    [&[DELETION], &campaign.to_be_bytes()[..], &incarnation.to_be_bytes()].concat()
}

pub(super) fn cap_play_record_key(campaign: u64, page: u16) -> Vec<u8> {
    [&[CAP_PLAYS], &campaign.to_be_bytes()[..], &page.to_be_bytes()].concat()
}
