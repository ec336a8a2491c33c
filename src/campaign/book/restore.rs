//! Reads a book from its [`records`](super::records).
//!
//! Campaigns are decoded, checked and packed a few at a time. Unpacked, all campaigns of a shard would need several
//! times as much memory, and the allocator would not give it back. To *pack* a campaign is to store it in a compact form.

use std::{collections::BTreeMap, mem, sync::Arc};

use andante_machine::Record;
use prost::Message;

use crate::{
    book::{
        Book, CampaignState, accounts,
        allowance::Allowance,
        archive::{self, Archive},
        cap_plays::{self, groups::CapPlays},
        delete::DeletedCampaign,
        feed::Feed,
        former_tracks, journal,
        keys::campaign_key,
        late::LateReserve,
        ledger::Ledger,
        limits::{LATE_WINDOW_MAX_MS, TIME_MAX_MS},
        record_keys::{
            ACCOUNT, ALLOWANCE, CAP_PLAYS, CONTROL, CampaignId, DELETED_ALLOWANCE, DELETION, FEED, FINAL_LEDGER,
            FORMAT, FORMER_TRACK, HISTORY, JOURNAL, LEDGER, META, REGISTER, SETTINGS, STATEMENT, TAIL,
            allowance_record_key, deletion_record_key,
        },
        register::Register,
        safe::check_safe,
        tails::Tails,
    },
    proto::{self, Deletion, ShardMeta, Spec},
};

/// How many campaigns are packed together. This many still fit in the processor's cache.
const PACKED_AT_ONCE: usize = 32;
const WRONG_LENGTH: &str = "its key has the wrong length";

/// Why records cannot be read as a book. They are damaged or have an unknown format.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RestoreError(pub String);

impl Book {
    /// Reads a book from records in key order. Without records, the book is empty.
    ///
    /// # Errors
    /// When they are damaged, incomplete, of an unknown format, or break an invariant.
    pub fn restore(records: impl IntoIterator<Item = Record>) -> Result<Self, RestoreError> {
        Self::restore_each(&mut records.into_iter(), &mut |_| {})
    }

    /// Reads a book from records in key order, and calls `each` for every campaign before it is packed. `each` may already
    /// have seen some campaigns when a later one causes an error.
    ///
    /// # Errors
    /// See [`Book::restore`].
    pub fn restore_each(
        records: &mut dyn Iterator<Item = Record>,
        each: &mut dyn FnMut(&CampaignState),
    ) -> Result<Self, RestoreError> {
        let mut records = records.peekable();
        if records.peek().is_none() {
            return Ok(Self::new());
        }
        let mut reader = Reader::default();
        for record in records {
            reader.read(record).map_err(RestoreError)?;
        }
        reader.finish(each).map_err(RestoreError)
    }
}

/// Collects the records of a book by kind.
#[derive(Default)]
struct Reader {
    meta: Option<ShardMeta>,
    /// The records that belong to campaigns, each with its campaign's key.
    of_campaigns: Vec<(u64, Record)>,
    deletions: BTreeMap<CampaignId, DeletedCampaign>,
    final_ledgers: Vec<proto::Campaign>,
    archived: Vec<archive::Stored>,
}

impl Reader {
    /// Takes the next record. A campaign's records stay encoded until all of them are there.
    fn read(&mut self, record: Record) -> Result<(), String> {
        if let [SETTINGS | LEDGER | CONTROL | ALLOWANCE | CAP_PLAYS, id @ ..] = &record.key[..] {
            let campaign = id.first_chunk().ok_or_else(|| record_error(&record, WRONG_LENGTH))?;
            self.of_campaigns.push((u64::from_be_bytes(*campaign), record));
            return Ok(());
        }
        self.read_other(&record).map_err(|reason| record_error(&record, &reason))
    }

    /// Decodes a record that is not part of an existing campaign.
    fn read_other(&mut self, record: &Record) -> Result<(), String> {
        let (kind, id) = record.key.split_first().ok_or("it has no key")?;
        match *kind {
            META if id.is_empty() => self.meta = Some(decode(&record.value)?),
            DELETION => {
                let deletion: Deletion = decode(&record.value)?;
                let key = (deletion.campaign, deletion.incarnation);
                if record.key != deletion_record_key(key) {
                    return Err("key and value don't match".into());
                }
                self.deletions.insert(key, DeletedCampaign { deletion, closed: BTreeMap::new() });
            }
            DELETED_ALLOWANCE => {
                let (key, allowance) = allowance_of(record)?;
                let deleted = self.deletions.get_mut(&key).ok_or("the deletion is missing")?;
                deleted.closed.insert(allowance.number, Arc::new(allowance));
            }
            FINAL_LEDGER => {
                let campaign: proto::Campaign = decode(&record.value)?;
                if campaign.key != campaign_id(id)? {
                    return Err("key and value don't match".into());
                }
                self.final_ledgers.push(campaign);
            }
            HISTORY | TAIL | FEED | JOURNAL | REGISTER | ACCOUNT | STATEMENT | FORMER_TRACK => {
                self.archived.push(archive::stored(record).ok_or("its key is invalid")?)
            }
            _ => return Err("its kind is unknown".into()),
        }
        Ok(())
    }

    /// Builds the book and its indexes, and checks its invariants.
    fn finish(self, each: &mut dyn FnMut(&CampaignState)) -> Result<Book, String> {
        let meta = self.meta.ok_or("the meta record is missing")?;
        let mut book = book_without_campaigns(meta, Archive::load(self.archived))?;
        for deleted in self.deletions.into_values() {
            book.deletions.load(deleted);
        }
        for campaign in self.final_ledgers {
            book.final_ledgers.load(campaign);
        }
        load_campaigns(&mut book, self.of_campaigns, each)?;
        // The meta record was just read, so it need not be saved again.
        book.changes.meta = false;
        for id in book.removed_campaigns() {
            let history = book.check_removed(id)?;
            book.removed.load(&history.campaign);
            book.list_history(&history);
        }
        book.by_owner.compact();
        book.check_deleted()?;
        book.check_tails()?;
        book.check_journal()?;
        Ok(book)
    }
}

/// Builds the parts of a book that come from its meta record and its archive.
fn book_without_campaigns(meta: ShardMeta, archive: Archive) -> Result<Book, String> {
    if meta.format != FORMAT {
        return Err(format!("format {} is unknown", meta.format));
    }
    Ok(Book {
        shard_time_ms: meta.shard_time_ms,
        next_incarnation: meta.next_incarnation,
        fence: meta.fence,
        opt_in_fences: meta.opt_in_fences,
        keeps_labels: meta.keeps_labels,
        restoration: meta.restoration,
        late: meta.late.unwrap_or_default(),
        silences: meta.silences,
        feed: Feed::load(meta.feed.unwrap_or_default(), &archive)?,
        tails: Tails::load(&archive)?,
        register: Register::load(meta.rights_stamp, &archive)?,
        account_stamps: accounts::load(&archive)?,
        journal_index: journal::index(&archive),
        former_tracks: former_tracks::load(&archive)?,
        archive,
        ..Book::new()
    })
}

/// Decodes, checks and packs all campaigns. Each record comes with the key of its campaign.
fn load_campaigns(
    book: &mut Book,
    mut records: Vec<(u64, Record)>,
    each: &mut dyn FnMut(&CampaignState),
) -> Result<(), String> {
    // The sort is stable, so a campaign's settings still come before its ledger, and the ledger before its other records.
    records.sort_by_key(|(key, _)| *key);
    let campaigns = records.chunk_by(|(one, _), (other, _)| one == other).count();
    book.slots.reserve_exact(campaigns);
    book.by_key.reserve(campaigns);
    let mut records = records.into_iter().peekable();
    while let Some(&(key, _)) = records.peek() {
        let mut parts = Parts::default();
        while let Some((_, record)) = records.next_if(|(next_key, _)| *next_key == key) {
            parts.read(&record).map_err(|reason| record_error(&record, &reason))?;
        }
        let Parts { settings: None, state: Some(state) } = parts else {
            return Err(format!("campaign {key:016x} has settings but no ledger"));
        };
        let at = book.insert(state);
        if let Some(history) = book.check_campaign(book.state(at))? {
            book.list_history(&history);
        }
        each(book.state(at));
        if book.len().is_multiple_of(PACKED_AT_ONCE) {
            book.pack();
        }
    }
    book.pack();
    // Rebuild both indexes, because a B-tree that is built at once has full nodes and needs less memory.
    book.by_name = mem::take(&mut book.by_name).into_iter().collect();
    book.purges = mem::take(&mut book.purges).into_iter().collect();
    Ok(())
}

/// What was read of one campaign.
#[derive(Default)]
struct Parts {
    /// The settings, which are kept here until the ledger is read.
    settings: Option<Spec>,
    state: Option<CampaignState>,
}

impl Parts {
    /// Decodes one record of the campaign, and adds it to what was read. The settings must come first, and the ledger
    /// second.
    fn read(&mut self, record: &Record) -> Result<(), String> {
        let kind = record.key[0];
        let id = &record.key[1..];
        match kind {
            SETTINGS => {
                let spec: Spec = decode(&record.value)?;
                if campaign_key(&spec.name) != campaign_id(id)? {
                    return Err("its name has another hash".into());
                }
                self.settings = Some(spec);
            }
            LEDGER => {
                let spec = self.settings.take().ok_or("the campaign has no settings")?;
                self.state = Some(campaign_state(campaign_id(id)?, spec, decode(&record.value)?)?);
            }
            CONTROL => {
                // The id is not needed here, but it must have the right length.
                campaign_id(id)?;
                self.state()?.control = Some(Arc::new(decode(&record.value)?));
            }
            ALLOWANCE => {
                let ((_, incarnation), allowance) = allowance_of(record)?;
                let state = self.state()?;
                if state.incarnation != incarnation {
                    return Err("it belongs to another incarnation".into());
                }
                let allowances = if allowance.is_open() { &mut state.open } else { &mut state.closed };
                allowances.insert(allowance.number, Arc::new(allowance));
            }
            // The only other records of a campaign are the pages of its plays for the frequency cap.
            _ => cap_plays::load(&mut self.state()?.cap_plays, cap_play_page(id)?, decode(&record.value)?)?,
        }
        Ok(())
    }

    /// The campaign that is being read. It is an error if its ledger record has not come yet.
    fn state(&mut self) -> Result<&mut CampaignState, &'static str> {
        self.state.as_mut().ok_or("the campaign is missing")
    }
}

/// Builds a campaign from its settings and its ledger record. The caller adds its pacing state, allowances and plays.
pub(super) fn campaign_state(key: u64, mut spec: Spec, mut record: proto::Campaign) -> Result<CampaignState, String> {
    check_safe(&spec).map_err(|field| format!("its {field} is invalid"))?;
    if record.key != key {
        return Err("key and value don't match".into());
    }
    if record.ended_ms > TIME_MAX_MS {
        return Err("its end time is out of range".into());
    }
    if !(spec.late_window_ms..=LATE_WINDOW_MAX_MS).contains(&record.longest_late_window_ms) {
        return Err("its longest late window is out of range".into());
    }
    // Decoding leaves spare capacity, which would stay allocated for as long as the campaign delivers.
    spec.tracks.shrink_to_fit();
    spec.surfaces.shrink_to_fit();
    spec.markets.shrink_to_fit();
    record.requests.shrink_to_fit();
    record.tracks.shrink_to_fit();
    record.token_terms.shrink_to_fit();
    let ledger = Ledger::restore(spec.budget_micros, record.settled_micros, record.open_micros);
    Ok(CampaignState {
        key,
        incarnation: record.incarnation,
        revision: record.revision,
        state: record.state(),
        created_ms: record.created_ms,
        creator: record.creator.take().map(Arc::new),
        updated_ms: record.updated_ms,
        ended_ms: record.ended_ms,
        plan_from_ms: record.plan_from_ms,
        plan_from_micros: record.plan_from_micros,
        plan_stopped_ms: record.plan_stopped_ms,
        pause_locked: record.pause_locked,
        ledger: ledger.ok_or("it is overspent")?,
        longest_late_window_ms: record.longest_late_window_ms,
        late_reserve: LateReserve {
            flight_micros: record.late_reserve_micros,
            day_micros: record.daily_late_reserve_micros,
        },
        next_allowance: record.next_allowance,
        recalled_below: record.recalled_below,
        recall_ms: record.recall_ms,
        counters: record.counters.unwrap_or_default(),
        control: None,
        open: BTreeMap::new(),
        closed: BTreeMap::new(),
        cap_plays: CapPlays::default(),
        tracks: record.tracks,
        restrictions: if record.restrictions.is_empty() { Arc::default() } else { record.restrictions.into() },
        stops: record.stops.map(Arc::new),
        token_terms: record.token_terms,
        skipped_from: record.skipped_from,
        earliest_day: record.earliest_day,
        cut_reserves: record.cut_reserves,
        spares_ledger: record.spares_ledger,
        awaits_late_plays: record.awaits_late_plays,
        requests: Arc::new(record.requests),
        deleted_once: record.deleted_once,
        leaves_ledger: record.leaves_ledger,
        spec: Arc::new(spec),
    })
}

/// Decodes the record of an allowance, of an existing or a deleted campaign.
fn allowance_of(record: &Record) -> Result<(CampaignId, Allowance), String> {
    let allowance: proto::Allowance = decode(&record.value)?;
    let campaign = (allowance.campaign, allowance.incarnation);
    if record.key != allowance_record_key(record.key[0], campaign, allowance.number) {
        return Err("key and value don't match".into());
    }
    Ok((campaign, Allowance::from_proto(allowance)?))
}

/// Builds an error message that names the record by its key in hexadecimal.
fn record_error(record: &Record, reason: &str) -> String {
    let key: String = record.key.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("record {key}: {reason}")
}

/// Reads the page number that follows the campaign in a record's key.
fn cap_play_page(id: &[u8]) -> Result<u16, String> {
    let (campaign, page) = id.split_last_chunk::<2>().ok_or(WRONG_LENGTH)?;
    campaign_id(campaign)?;
    Ok(u16::from_be_bytes(*page))
}

/// Reads a campaign's key from `id`, which is a record's key without its first byte, the kind.
fn campaign_id(id: &[u8]) -> Result<u64, String> {
    Ok(u64::from_be_bytes(id.try_into().map_err(|_| WRONG_LENGTH)?))
}

fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, String> {
    M::decode(bytes).map_err(|e| format!("it can't be decoded: {e}"))
}
