//! Exports the campaigns of a book for a backup, and imports them into the book of another cluster.
//!
//! A restore has three steps: begin, add campaigns, and finish. Until it is finished, the book refuses other changes.
//! The cluster can therefore compare everything with the backup before the first token is issued, and the operator can
//! start again at any point.
//!
//! A backup holds the book's [records](Book::records_for_backup). The restoring program applies the archived commands to
//! them, and then turns the book into entries, which any number of shards can take.
//!
//! A removed campaign leaves a *final ledger*, which has its totals. The *journal* holds the adjustments of statements, and
//! the times that a restore or a recovery has lost. Both travel as `proto::Campaign` messages in the field `final_ledgers`.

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
        refusals::{Refused, refused},
        restore::campaign_state,
        tails,
        unsaved::Part,
    },
    proto::{
        self, CampaignBackup, Counters, FeedEvent, GrantReply, GrantStatus, Holder, Refusal, Reply, Restoration,
        Restore, RestoreBegin, RestoreCampaigns, RestoreFinish, ShardMeta, TailBackup, command::Kind, restore::Step,
    },
};

const VALID: &str = "the entry was checked before";
/// Bytes of a backup's id.
const BACKUP_ID_BYTES: usize = 16;
/// The counters and the revision of a restored campaign must be below this, so that they never overflow.
const COUNT_MAX: u64 = MICROS_MAX;

/// The holder of a restored allowance whose tokens cannot bill. No node has the id 0. A backup never names the real holder,
/// because a node of the new cluster could have the same ids, and would then issue the same tokens again.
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

/// A campaign from a backup that has passed all checks, and that the book does not have yet.
struct Checked {
    state: CampaignState,
    history: Records,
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

    /// The entries of the removed campaigns, the journal, the accounts and the former tracks. A restore takes all of them in
    /// the field `RestoreCampaigns.final_ledgers`.
    pub fn removed(&self) -> impl Iterator<Item = proto::Campaign> + Send + use<> {
        let archive = self.archive.clone();
        let removed = self.removed.clone().into_iter().map(move |((key, incarnation), final_ledger)| {
            let ledger = final_ledger.map(Arc::unwrap_or_clone).unwrap_or_default();
            let entry = proto::Campaign { key, incarnation, ..ledger };
            archive.records((key, incarnation)).to_backup(entry)
        });
        let journal = journal::to_backup(&self.archive).into_iter().chain(accounts::to_backup(&self.archive));
        removed.chain(journal).chain(former_tracks::to_backup(&self.archive))
    }
}

impl CampaignState {
    /// Builds the campaign's entry in a backup, with its pacing state, its history from `archive`, and its open allowances.
    /// The closed allowances are included only in the form with tokens.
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
                // The new cluster assigns a new incarnation, so that no old token matches the campaign.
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

    /// Reads and checks a campaign's entry in a backup. In the form without tokens, the campaign gets its incarnation later.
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
        if state.highest_count() >= COUNT_MAX {
            return Err("one of its counts is too high".into());
        }
        if !state.requests.iter().all(|request| (1..=REQUEST_ID_BYTES_MAX).contains(&request.id.len())) {
            return Err(format!("the id of a request does not have 1 to {REQUEST_ID_BYTES_MAX} bytes"));
        }
        state.check()?;
        state.check_history(&history)?;
        Ok(state)
    }

    /// The highest of the campaign's revision and its counters of granted tokens and of outcomes.
    fn highest_count(&self) -> u64 {
        let mut counters = self.counters;
        let Counters { granted, refused_closed, held_out, held_out_streams, unfunded, displaced, .. } = counters;
        let mut highest = self.revision;
        for count in [granted, refused_closed, held_out, held_out_streams, unfunded, displaced] {
            highest = highest.max(count);
        }
        for note in Note::ALL {
            highest = highest.max(*note.counter(&mut counters));
        }
        highest
    }
}

impl Allowance {
    /// Builds the allowance's record in a backup. A placeholder replaces its holder, so that no node of the new cluster
    /// issues its tokens again.
    fn to_backup(&self, form: EntryForm) -> proto::Allowance {
        // The campaign's entry has the key and the incarnation, so the allowance does not repeat them.
        let record = self.to_proto(0, 0);
        match form {
            EntryForm::WithTokens if self.holder == NO_HOLDER => record,
            EntryForm::WithTokens => proto::Allowance { holder: Some(FORMER_HOLDER), ..record },
            // Clear the late window, because no old token is valid in the new cluster.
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

    /// Reads an allowance from a backup. It refuses one that names a real holder, or that ended before it was granted.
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
    /// Returns the records for a backup. A book that is read from them applies later commands to its campaigns, ledgers and
    /// accounts just as this book does.
    ///
    /// The feed and the plays for frequency caps are left out, because they name listeners and no restore needs them.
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

    /// Captures the book's present campaigns and histories, from which the entries for a restore are built.
    pub fn back_up(&self) -> ShardBackup {
        // List every removed campaign that has a history in the archive, and then add the final ledgers that are still kept.
        let mut removed = BTreeMap::new();
        for (_, id) in self.removed.within(Bound::Unbounded, None) {
            removed.insert(id, None);
        }
        for kept in self.final_ledgers.iter() {
            removed.insert((kept.key, kept.incarnation), Some(kept.clone()));
        }
        ShardBackup {
            campaigns: self.slots.iter().flatten().map(|slot| slot.stored()).collect(),
            removed,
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

    /// Whether a command must be refused because a restore is unfinished. Outcomes are let through if the restore keeps no
    /// tokens, because none of them can bill then.
    pub(super) fn waits_for_restore(&self, kind: &Kind) -> bool {
        let Some(restoration) = &self.restoration else { return false };
        if restoration.finished {
            return false;
        }
        let is_outcome = matches!(kind, Kind::Settle(_));
        restoration.keeps_tokens || !is_outcome
    }

    /// Applies one step of a restore. Each step can be repeated, so that an interrupted restore can start again.
    pub(super) fn restore_backup(&mut self, restore: &Restore) -> Reply {
        let Some(step) = &restore.step else {
            return refused(Refusal::UnknownCommand, "this version of Andante does not know the restore step");
        };
        if restore.backup_id.len() != BACKUP_ID_BYTES {
            return refused(Refusal::Invalid, "the id of the backup is invalid");
        }
        let Some(begun) = &self.restoration else {
            return match step {
                Step::Begin(begin) => self.begin_restore(&restore.backup_id, begin),
                _ => refused(Refusal::WrongState, "no restore has been started"),
            };
        };
        if begun.backup_id != restore.backup_id {
            return refused(Refusal::WrongState, "a different backup has already been restored here, fully or in part");
        }
        let repeated = Reply { repeated: true, ..Reply::default() };
        if begun.finished {
            return repeated;
        }
        match step {
            Step::Begin(_) => repeated,
            Step::Campaigns(campaigns) => match self.restore_campaigns(&restore.backup_id, begun.form(), campaigns) {
                Ok(()) => Reply::default(),
                Err(refused) => refused.into_reply(),
            },
            Step::Finish(finish) => self.finish_restore(begun.clone(), finish),
        }
    }

    /// Starts a restore into this book, which must be empty. It also records the time that the backup lacks, for the
    /// statements.
    fn begin_restore(&mut self, backup_id: &[u8], begin: &RestoreBegin) -> Reply {
        if !self.is_empty() {
            return refused(Refusal::WrongState, "the cluster already has campaigns. Restore into a new cluster");
        }
        // A restore with tokens keeps the old incarnations, so it needs a book that never had a campaign. The records of a
        // deleted campaign could otherwise be mistaken for those of a restored one with the same incarnation.
        let keeps_tokens = begin.keeps_tokens;
        if keeps_tokens && self.next_incarnation > 1 {
            return refused(Refusal::WrongState, "the cluster has had campaigns. Restore into a new cluster");
        }
        self.next_incarnation = self.next_incarnation.max(begin.next_incarnation);
        if let Some(lost) = begin.lost {
            self.note_lost(backup_id, lost);
        }
        self.restoration = Some(Restoration { backup_id: backup_id.to_vec(), keeps_tokens, ..Restoration::default() });
        if keeps_tokens {
            // Turn on the counting of late reports now. The first tick normally does so, but old reports can come before it.
            self.silences.get_or_insert_default();
        }
        self.changes.meta = true;
        Reply::default()
    }

    /// Checks a batch of a backup's entries, and then adds them to the book. Campaigns that an earlier attempt has already
    /// added are left as they are.
    fn restore_campaigns(
        &mut self,
        backup_id: &[u8],
        form: EntryForm,
        restore: &RestoreCampaigns,
    ) -> Result<(), Refused> {
        for removed in &restore.final_ledgers {
            if !is_final_ledger(removed) || !self.can_store_history(removed) {
                return Err(Refused::new(Refusal::Invalid, "the final ledger of a deleted campaign is invalid"));
            }
        }
        if !restore.tracks.iter().all(proto::Track::is_valid) {
            return Err(Refused::new(Refusal::Invalid, "a track of the register is invalid"));
        }
        let campaigns = self.check_new_campaigns(&restore.campaigns, form)?;
        // A refusal here leaves the earlier tails in the book. That is harmless, because the restore cannot be completed.
        for tail in &restore.tails {
            if form == EntryForm::WithoutTokens || !self.restore_tail(tail) {
                return Err(Refused::new(Refusal::Invalid, "the record of a campaign's late window is invalid"));
            }
        }

        let at_ms = self.time(restore.now_ms);
        for removed in &restore.final_ledgers {
            self.restore_removed(removed, at_ms, restore);
        }
        self.restore_tracks(&restore.tracks);
        // Note the longest late window of these campaigns in the journal's record of the lost time.
        let late_windows_ms = campaigns.values().map(|campaign| campaign.state.longest_late_window_ms);
        self.widen_lost(backup_id, late_windows_ms.max().unwrap_or(0));
        for campaign in campaigns.into_values() {
            self.restore_campaign(campaign, form, at_ms, restore.splits_owners);
        }
        self.changes.meta = true;
        Ok(())
    }

    /// Whether the history of a removed campaign can be stored without a clash. A history is stored under its campaign's
    /// incarnation, so that number must be lower than that of any present or future campaign of the same name.
    fn can_store_history(&self, removed: &proto::Campaign) -> bool {
        if removed.archive.is_empty() {
            return true;
        }
        if !(1..self.next_incarnation).contains(&removed.incarnation) {
            return false;
        }
        self.campaign(removed.key).is_none_or(|successor| removed.incarnation < successor.incarnation)
    }

    /// Checks a batch of campaigns, and returns by key those that the book does not have yet.
    fn check_new_campaigns(
        &self,
        backups: &[CampaignBackup],
        form: EntryForm,
    ) -> Result<BTreeMap<u64, Checked>, Refused> {
        let mut new = BTreeMap::new();
        let mut keys = BTreeSet::new();
        for backup in backups {
            let name = name_of(backup);
            let invalid = |why: &str| Refused::new(Refusal::Invalid, format!("campaign {name}: {why}"));
            let state = CampaignState::from_backup(backup, form).map_err(|why| invalid(&why))?;
            if form == EntryForm::WithTokens && !(1..self.next_incarnation).contains(&state.incarnation) {
                return Err(invalid("its incarnation is invalid"));
            }
            let is_twice_in_batch = !keys.insert(state.key);
            // A repeated batch brings the same entry again, so only a different one is a conflict.
            let existing = self.campaign(state.key);
            if is_twice_in_batch || existing.is_some_and(|existing| self.backup_of(existing, form) != *backup) {
                return Err(Refused::new(
                    Refusal::AlreadyExists,
                    format!("campaign {name} occurs twice in the backup"),
                ));
            }
            if existing.is_none() {
                let history = history_of(backup.campaign.as_ref().expect(VALID));
                new.insert(state.key, Checked { state, history });
            }
        }
        let room = CAMPAIGNS_PER_SHARD_MAX.saturating_sub(self.len());
        if new.len() > room || self.next_incarnation.checked_add(new.len() as u32).is_none() {
            let detail =
                format!("a shard holds at most {CAMPAIGNS_PER_SHARD_MAX} campaigns. Use a cluster with more shards");
            return Err(Refused::new(Refusal::ShardFull, detail));
        }
        Ok(new)
    }

    /// Adds a campaign with its history, and announces its totals in the feed.
    fn restore_campaign(&mut self, campaign: Checked, form: EntryForm, at_ms: u64, splits_owners: bool) {
        let Checked { mut state, history } = campaign;
        if form == EntryForm::WithoutTokens {
            state.incarnation = self.next_incarnation;
            self.next_incarnation += 1;
        }
        let key = state.key;
        let incarnation = state.incarnation;
        let numbers: Vec<u32> = state.open.keys().chain(state.closed.keys()).copied().collect();
        let at = self.insert(state);
        self.archive.put_all((key, incarnation), &history);
        if let Some(history) = self.state(at).check_history(&history).expect(VALID) {
            self.list_history(&history);
        }
        self.feed_totals(FeedEvent::Restored, &self.state(at).to_proto(), at_ms, splits_owners);
        // Mark all of the campaign's records for saving, because none is on this cluster's disks yet.
        for part in Part::ALL {
            self.mark_unsaved(at, part);
        }
        for number in numbers {
            self.mark_allowance(at, number);
        }
        self.effects.events.push(Effect::Changed { key, incarnation });
    }

    /// Adds a record of a restored campaign's tail. Returns false if the record is invalid or its campaign is missing.
    fn restore_tail(&mut self, tail: &TailBackup) -> bool {
        let Some(at) = self.position(tail.campaign, tail.incarnation) else { return false };
        let next_allowance = self.state(at).next_allowance;
        mutant!(RestoreForgetsLateWindows) || self.tails.restore(tail, next_allowance, &mut self.archive)
    }

    /// Adds one entry of the request's field `final_ledgers`. Usually it has the final ledger of a removed campaign, its
    /// history, or both. If its field `journal` is set, the message is no campaign and only wraps a record of the journal.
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
        // An earlier attempt may have added the history, whose totals must enter the feed only once.
        if !history.is_empty() && self.archive.records(id).is_empty() {
            let read = removed_history(id, &history).expect(VALID);
            let forgotten = self.removed.add(&read.campaign, &mut self.archive);
            self.unlist_unused(forgotten);
            self.list_history(&read);
            self.archive.put_all(id, &history);
            self.feed_totals(FeedEvent::Restored, &read.campaign, at_ms, restore.splits_owners);
        }
    }

    /// Ends the restore if the shard has all its campaigns. The book then accepts other commands again.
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
    let has_history = !removed.archive.is_empty();
    if !has_history {
        return removed.is_valid() && removed.periods.is_empty();
    }
    // A history can outlast its campaign's final ledger, and the entry then has no settings.
    let has_ledger = removed.spec.is_some();
    if has_ledger && !removed.is_valid() {
        return false;
    }
    let Ok(history) = Records::from_backup(removed) else { return false };
    removed_history((removed.key, removed.incarnation), &history).is_ok()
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
    // The proposer of a tick expects one answer for each of its grants.
    let mut grants = Vec::new();
    if let Kind::Tick(tick) = kind {
        grants = vec![GrantReply { status: GrantStatus::NotEligible as i32, allowance: None }; tick.grants.len()];
    }
    Reply {
        grants,
        ..refused(Refusal::Restoring, "the cluster is being restored from a backup: wait until it is done")
    }
}
