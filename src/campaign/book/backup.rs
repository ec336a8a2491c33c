//! Exports the campaigns of a book for a backup, and imports them into the book of another cluster.
//!
//! A restore has three steps: begin, add campaigns, and finish. Until it is finished, the book refuses other changes.
//! The cluster can therefore compare everything with the backup before the first token is issued, and the operator can
//! start again at any point.
//!
//! A backup holds the book's [records](Book::records_for_backup). The restoring program applies the archived commands to
//! them, and then turns the book into entries, which any number of shards can take.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use andante_machine::{Record, mutant};
use prost::Message as _;

use crate::{
    book::{
        Book, CampaignState, Effect, RegisterPage, StoredCampaign, accounts,
        allowance::{Allowance, Note},
        archive::{Archive, Records},
        check::removed_history,
        expiring::Expiring,
        former_tracks, journal,
        keys::campaign_key,
        limits::*,
        record_keys::{CAP_PLAYS, FEED, META},
        refusals::refused,
        restore::campaign_state,
        tails,
        unsaved::Part,
    },
    proto::{
        self, CampaignBackup, FeedEvent, GrantReply, GrantStatus, Holder, Refusal, Reply, Restoration, Restore,
        RestoreCampaigns, RestoreFinish, ShardMeta, TailBackup, command::Kind, restore::Step,
    },
};

const VALID: &str = "the entry was checked before";
/// Bytes of a backup's id.
const BACKUP_ID_BYTES: usize = 16;
/// The counters and the revision of a restored campaign must be below this, so that they never overflow.
const COUNT_MAX: u64 = MICROS_MAX;

/// The holder of an allowance whose tokens cannot bill. No node has the id 0. The real holder's ids may also exist in the
/// new cluster, and that holder would issue the same tokens again.
const NO_HOLDER: Holder = Holder { node_id: 0, boot_id: 0, cell_epoch: 0 };
/// The holder of an allowance whose tokens the old cluster has issued, and which still bill.
const FORMER_HOLDER: Holder = Holder { node_id: 0, boot_id: 0, cell_epoch: 1 };

/// What the entry of a campaign says about its tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryForm {
    /// The entry has the campaign's incarnation and all its allowances, so the old cluster's tokens still bill.
    WithTokens,
    /// The entry has only the money that is reserved. Backups from before feature level 9 have this form.
    WithoutTokens,
}

impl Restoration {
    /// The form of the entries that this restore takes.
    pub fn form(&self) -> EntryForm {
        if self.keeps_tokens { EntryForm::WithTokens } else { EntryForm::WithoutTokens }
    }
}

/// All campaigns of a book at one moment. It costs one reference for each campaign, because later commands copy a
/// campaign before they change it.
#[derive(Debug, Clone)]
pub struct ShardBackup {
    campaigns: Vec<StoredCampaign>,
    /// The removed campaigns with a final ledger or a history, by key and incarnation.
    removed: BTreeMap<(u64, u32), Option<Arc<proto::Campaign>>>,
    archive: Arc<Archive>,
    /// The pages of the track register, in the order of their ids.
    pub register: Vec<RegisterPage>,
    /// The incarnation that the next campaign would get.
    pub next_incarnation: u32,
}

impl ShardBackup {
    /// The entries of the campaigns. Each is built when the iterator reaches it.
    pub fn campaigns(&self, form: EntryForm) -> impl ExactSizeIterator<Item = CampaignBackup> + Send + use<> {
        let archive = self.archive.clone();
        self.campaigns.clone().into_iter().map(move |stored| stored.state().to_backup(&archive, form))
    }

    /// The records of the campaigns' tails, which complete entries [with tokens](EntryForm::WithTokens).
    pub fn tails(&self) -> impl Iterator<Item = TailBackup> {
        tails::to_backup(&self.archive)
    }

    /// The entries of the removed campaigns, the journal, the accounts and the former tracks, as
    /// `RestoreCampaigns.final_ledgers` has them.
    pub fn removed(&self) -> impl Iterator<Item = proto::Campaign> + Send + use<> {
        let archive = self.archive.clone();
        let removed = self.removed.clone().into_iter().map(move |((key, incarnation), final_ledger)| {
            let entry =
                proto::Campaign { key, incarnation, ..final_ledger.map(Arc::unwrap_or_clone).unwrap_or_default() };
            archive.records((key, incarnation)).to_backup(entry)
        });
        let journal = journal::to_backup(&self.archive).into_iter().chain(accounts::to_backup(&self.archive));
        removed.chain(journal).chain(former_tracks::to_backup(&self.archive))
    }
}

impl CampaignState {
    fn to_backup(&self, archive: &Archive, form: EntryForm) -> CampaignBackup {
        let mut campaign = proto::Campaign { control: self.control.as_deref().cloned(), ..self.to_proto() };
        let mut closed = Vec::new();
        match form {
            EntryForm::WithTokens => {
                campaign.token_terms.clone_from(&self.token_terms);
                campaign.skipped_from.clone_from(&self.skipped_from);
                closed.extend(self.closed.values().map(|allowance| allowance.to_backup(form)));
            }
            EntryForm::WithoutTokens => {
                campaign.incarnation = 0;
                campaign.token_terms = self.terms_without_tokens();
                campaign.cut_reserves.clear();
            }
        }
        if mutant!(RestoreForgetsLateWindows) {
            closed.clear();
        }
        CampaignBackup {
            campaign: Some(archive.records(self.id()).to_backup(campaign)),
            open: self.open.values().map(|allowance| allowance.to_backup(form)).collect(),
            closed,
        }
    }

    /// Reads a campaign from a backup. Without tokens, it has no incarnation yet.
    ///
    /// # Errors
    /// A description of the defect. A campaign that passes cannot break an invariant of a book.
    pub fn from_backup(backup: &CampaignBackup, form: EntryForm) -> Result<Self, String> {
        let mut record = backup.campaign.clone().ok_or("it is empty")?;
        let spec = record.spec.take().ok_or("it has no settings")?;
        let control = record.control.take();
        let history = Records::from_backup(&record)?;
        if let Some(control) = &control
            && (!control.mu.is_finite() || control.estimates.len() > ESTIMATES_BYTES_MAX)
        {
            return Err("its pacing state is invalid".into());
        }
        let mut state = campaign_state(campaign_key(&spec.name), spec, record)?;
        state.control = control.map(Arc::new);
        if form == EntryForm::WithoutTokens {
            state.incarnation = 0;
        }
        for record in &backup.open {
            let allowance = Allowance::from_backup(record, form)?;
            if state.open.insert(record.number, Arc::new(allowance)).is_some() {
                return Err(format!("allowance {} exists twice", record.number));
            }
        }
        for record in &backup.closed {
            let allowance = Allowance::from_backup(record, form)?;
            let is_repeated = state.closed.insert(record.number, Arc::new(allowance)).is_some();
            if is_repeated || state.open.contains_key(&record.number) {
                return Err(format!("allowance {} exists twice", record.number));
            }
        }
        let mut counters = state.counters;
        let outcomes = Note::ALL.map(|note| *note.counter(&mut counters));
        let counts = [
            state.revision,
            counters.granted,
            counters.refused_closed,
            counters.held_out,
            counters.held_out_streams,
            counters.unfunded,
            counters.displaced,
        ];
        if outcomes.into_iter().chain(counts).any(|count| count >= COUNT_MAX) {
            return Err("one of its counts is too high".into());
        }
        if !state.requests.iter().all(|request| (1..=REQUEST_ID_BYTES_MAX).contains(&request.id.len())) {
            return Err(format!("the id of a request does not have 1 to {REQUEST_ID_BYTES_MAX} bytes"));
        }
        state.check()?;
        state.check_history(&history)?;
        Ok(state)
    }
}

impl Allowance {
    fn to_backup(&self, form: EntryForm) -> proto::Allowance {
        let record = self.to_proto(0, 0);
        match form {
            EntryForm::WithTokens if self.holder == NO_HOLDER => record,
            EntryForm::WithTokens => proto::Allowance { holder: Some(FORMER_HOLDER), ..record },
            // No old token is valid in the new cluster, so none can come late.
            EntryForm::WithoutTokens => proto::Allowance {
                holder: Some(NO_HOLDER),
                late_window_ms: 0,
                kept_open_until_ms: 0,
                lapses_ms: 0,
                has_lapsed: false,
                ..record
            },
        }
    }

    fn from_backup(record: &proto::Allowance, form: EntryForm) -> Result<Self, String> {
        let allowance = Self::from_proto(record.clone())?;
        let number = allowance.number;
        let is_former = form == EntryForm::WithTokens && allowance.holder == FORMER_HOLDER;
        if allowance.holder != NO_HOLDER && !is_former {
            return Err(format!("allowance {number} has a holder"));
        }
        if allowance.granted_ms > allowance.issue_until_ms {
            return Err(format!("allowance {number} ended before it was granted"));
        }
        Ok(allowance)
    }
}

impl Book {
    /// The records of a backup. Later commands have the same effect on their campaigns, ledgers and accounts as on this
    /// book's. The feed and the plays for frequency caps are left out, because they name listeners and no restore needs them.
    pub fn records_for_backup(&self) -> impl Iterator<Item = Record> + Send + use<> {
        self.snapshot().filter_map(|record| match record.key[0] {
            FEED | CAP_PLAYS => None,
            META => {
                let meta = ShardMeta::decode(&record.value[..]).expect("the book has just written the record");
                Some(Record { value: ShardMeta { feed: None, ..meta }.encode_to_vec(), ..record })
            }
            _ => Some(record),
        })
    }

    /// All campaigns as of now.
    pub fn back_up(&self) -> ShardBackup {
        let histories = self.removed.within(Bound::Unbounded, None).map(|(_, id)| (id, None));
        let final_ledgers = self.final_ledgers.iter().map(|kept| ((kept.key, kept.incarnation), Some(kept.clone())));
        ShardBackup {
            campaigns: self.slots.iter().flatten().map(|slot| slot.stored()).collect(),
            removed: histories.chain(final_ledgers).collect(),
            archive: Arc::new(self.archive.clone()),
            register: self.register_pages_from("").collect(),
            next_incarnation: self.next_incarnation,
        }
    }

    /// The incarnation that the next campaign would get.
    pub fn next_incarnation(&self) -> u32 {
        self.next_incarnation
    }

    /// The backup from which the book is being restored, or was restored.
    pub fn restoration(&self) -> Option<&Restoration> {
        self.restoration.as_ref()
    }

    /// Returns a campaign's entry in a backup. The entry does not depend on the cluster or the shard.
    pub fn backup_of(&self, campaign: &CampaignState, form: EntryForm) -> CampaignBackup {
        campaign.to_backup(&self.archive, form)
    }

    /// Returns whether a restore has begun and is not finished. The book refuses other changes during that time.
    pub fn is_restoring(&self) -> bool {
        self.restoration.as_ref().is_some_and(|restoration| !restoration.finished)
    }

    /// Whether a command must wait until the restore is finished. Outcomes need not wait if no old token is valid.
    pub(super) fn waits_for_restore(&self, kind: &Kind) -> bool {
        let Some(restoration) = &self.restoration else { return false };
        !restoration.finished && (restoration.keeps_tokens || !matches!(kind, Kind::Settle(_)))
    }

    pub(super) fn restore_backup(&mut self, restore: &Restore) -> Reply {
        let Some(step) = &restore.step else {
            return refused(Refusal::UnknownCommand, "this version of Andante does not know the restore step");
        };
        if restore.backup_id.len() != BACKUP_ID_BYTES {
            return refused(Refusal::Invalid, "the id of the backup is invalid");
        }
        match (&self.restoration, step) {
            (Some(existing), _) if existing.backup_id != restore.backup_id => {
                refused(Refusal::WrongState, "a different backup has already been restored here, fully or in part")
            }
            (Some(existing), _) if existing.finished => Reply { repeated: true, ..Reply::default() },
            (Some(_), Step::Begin(_)) => Reply { repeated: true, ..Reply::default() },
            (Some(existing), Step::Campaigns(campaigns)) => {
                self.restore_campaigns(&restore.backup_id, existing.form(), campaigns)
            }
            (Some(existing), Step::Finish(finish)) => self.finish_restore(existing.clone(), finish),
            (None, Step::Begin(_)) if !self.is_empty() => {
                refused(Refusal::WrongState, "the cluster already has campaigns. Restore into a new cluster")
            }
            // The records of a deleted campaign could be taken for those of a restored one with the same incarnation.
            (None, Step::Begin(begin)) if begin.keeps_tokens && self.next_incarnation > 1 => {
                refused(Refusal::WrongState, "the cluster has had campaigns. Restore into a new cluster")
            }
            (None, Step::Begin(begin)) => {
                self.next_incarnation = self.next_incarnation.max(begin.next_incarnation);
                begin.lost.into_iter().for_each(|lost| self.note_lost(&restore.backup_id, lost));
                let backup_id = restore.backup_id.clone();
                let keeps_tokens = begin.keeps_tokens;
                self.restoration = Some(Restoration { backup_id, keeps_tokens, ..Restoration::default() });
                if keeps_tokens {
                    // Late reports can arrive before the first tick, which would otherwise turn this on.
                    self.silences.get_or_insert_default();
                }
                self.changes.meta = true;
                Reply::default()
            }
            (None, _) => refused(Refusal::WrongState, "no restore has been started"),
        }
    }

    /// Adds campaigns. Those that an earlier attempt has already added are left as they are.
    fn restore_campaigns(&mut self, backup_id: &[u8], form: EntryForm, restore: &RestoreCampaigns) -> Reply {
        // A history keeps its old incarnation, so that must be lower than those of the restored campaigns.
        let is_older = |removed: &proto::Campaign| {
            let is_taken = self.campaign(removed.key).is_some_and(|state| state.incarnation <= removed.incarnation);
            removed.archive.is_empty() || (1..self.next_incarnation).contains(&removed.incarnation) && !is_taken
        };
        if !restore.final_ledgers.iter().all(|removed| is_final_ledger(removed) && is_older(removed)) {
            return refused(Refusal::Invalid, "the final ledger of a deleted campaign is invalid");
        }
        if !restore.tracks.iter().all(proto::Track::is_valid) {
            return refused(Refusal::Invalid, "a track of the register is invalid");
        }
        let mut states = BTreeMap::new();
        let mut keys = BTreeSet::new();
        for backup in &restore.campaigns {
            let state = match CampaignState::from_backup(backup, form) {
                Ok(state) => state,
                Err(why) => return refused(Refusal::Invalid, format!("campaign {}: {why}", name_of(backup))),
            };
            if form == EntryForm::WithTokens && !(1..self.next_incarnation).contains(&state.incarnation) {
                return refused(Refusal::Invalid, format!("campaign {}: its incarnation is invalid", name_of(backup)));
            }
            let existing = self.campaign(state.key);
            if !keys.insert(state.key) || existing.is_some_and(|existing| self.backup_of(existing, form) != *backup) {
                return refused(
                    Refusal::AlreadyExists,
                    format!("campaign {} occurs twice in the backup", name_of(backup)),
                );
            }
            if existing.is_none() {
                states.insert(state.key, (state, backup.campaign.as_ref().map(history_of).unwrap_or_default()));
            }
        }
        let free = CAMPAIGNS_PER_SHARD_MAX.saturating_sub(self.len());
        if states.len() > free || self.next_incarnation.checked_add(states.len() as u32).is_none() {
            let detail =
                format!("a shard holds at most {CAMPAIGNS_PER_SHARD_MAX} campaigns. Use a cluster with more shards");
            return refused(Refusal::ShardFull, detail);
        }
        // The tails before an invalid one stay. That is harmless, because the restore cannot be completed.
        for tail in &restore.tails {
            if form == EntryForm::WithoutTokens || !self.restore_tail(tail) {
                return refused(Refusal::Invalid, "the record of a campaign's late window is invalid");
            }
        }
        let at_ms = self.time(restore.now_ms);
        restore.final_ledgers.iter().for_each(|removed| self.restore_removed(removed, at_ms, restore));
        self.restore_tracks(&restore.tracks);
        let windows_ms = states.values().map(|(state, _)| state.longest_late_window_ms);
        self.widen_lost(backup_id, windows_ms.max().unwrap_or(0));
        for (mut state, history) in states.into_values() {
            let key = state.key;
            if form == EntryForm::WithoutTokens {
                state.incarnation = self.next_incarnation;
                self.next_incarnation += 1;
            }
            let incarnation = state.incarnation;
            let numbers: Vec<u32> = state.open.keys().chain(state.closed.keys()).copied().collect();
            let at = self.insert(state);
            self.archive.put_all((key, incarnation), &history);
            if let Some(history) = self.state(at).check_history(&history).expect(VALID) {
                self.list_history(&history);
            }
            self.feed_totals(FeedEvent::Restored, &self.state(at).to_proto(), at_ms, restore.splits_owners);
            for part in Part::ALL {
                self.mark(at, part);
            }
            for number in numbers {
                self.mark_allowance(at, number);
            }
            self.effects.events.push(Effect::Changed { key, incarnation });
        }
        self.changes.meta = true;
        Reply::default()
    }

    fn restore_tail(&mut self, tail: &TailBackup) -> bool {
        let Some(at) = self.position(tail.campaign, tail.incarnation) else { return false };
        let next_allowance = self.state(at).next_allowance;
        mutant!(RestoreForgetsLateWindows) || self.tails.restore(tail, next_allowance, &mut self.archive)
    }

    fn restore_removed(&mut self, removed: &proto::Campaign, at_ms: u64, restore: &RestoreCampaigns) {
        if let Some(entry) = &removed.journal {
            return self.restore_journal_entry(removed.key, entry, at_ms, restore.feeds_accounts);
        }
        if removed.spec.is_some() {
            let ledger = proto::Campaign { archive: Vec::new(), periods: Vec::new(), ..removed.clone() };
            self.final_ledgers.add(ledger, &mut self.changes);
        }
        let id = (removed.key, removed.incarnation);
        let history = history_of(removed);
        if !history.is_empty() && self.archive.records(id).is_empty() {
            let read = removed_history(id, &history).expect(VALID);
            let forgotten = self.removed.add(&read.campaign, &mut self.archive);
            self.unlist_unused(forgotten);
            self.list_history(&read);
            self.archive.put_all(id, &history);
            self.feed_totals(FeedEvent::Restored, &read.campaign, at_ms, restore.splits_owners);
        }
    }

    fn finish_restore(&mut self, begun: Restoration, finish: &RestoreFinish) -> Reply {
        if finish.campaigns != self.len() as u64 {
            return refused(
                Refusal::WrongState,
                format!("the shard has {} campaigns, which is not the expected number", self.len()),
            );
        }
        let RestoreFinish { campaigns, digest, now_ms } = finish.clone();
        if begun.keeps_tokens {
            self.continue_after_restore(now_ms);
        }
        self.restoration = Some(Restoration { finished: true, campaigns, digest, ..begun });
        self.changes.meta = true;
        Reply::default()
    }
}

/// Returns whether a restore would accept the entry of a removed campaign or of the journal.
pub fn is_final_ledger(removed: &proto::Campaign) -> bool {
    if let Some(entry) = &removed.journal {
        return entry.is_valid(removed.key);
    }
    let history = || removed_history((removed.key, removed.incarnation), &Records::from_backup(removed)?);
    match (removed.spec.is_some(), removed.archive.is_empty()) {
        (has_ledger, false) => (!has_ledger || removed.is_valid()) && history().is_ok(),
        (_, true) => removed.is_valid() && removed.periods.is_empty(),
    }
}

/// The history in an entry that has been checked.
fn history_of(entry: &proto::Campaign) -> Records {
    Records::from_backup(entry).expect(VALID)
}

fn name_of(backup: &CampaignBackup) -> &str {
    let spec = backup.campaign.as_ref().and_then(|campaign| campaign.spec.as_ref());
    spec.map_or("without a name", |spec| &spec.name)
}

/// Returns the reply to a command that must wait until a restore is finished.
pub(super) fn refuse_while_restoring(kind: &Kind) -> Reply {
    let grants = match kind {
        Kind::Tick(tick) => &tick.grants[..],
        _ => &[],
    };
    let not_eligible = GrantReply { status: GrantStatus::NotEligible as i32, allowance: None };
    let grants = grants.iter().map(|_| not_eligible.clone()).collect();
    Reply {
        grants,
        ..refused(Refusal::Restoring, "the cluster is being restored from a backup: wait until it is done")
    }
}
