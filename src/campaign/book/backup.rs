//! Exports the campaigns of a book for a backup, and imports them into the book of another cluster.
//!
//! A restore has three steps: begin, add campaigns, and finish. Until it is finished, the book refuses other changes.
//! The cluster can therefore compare everything with the backup before the first token is issued, and the operator can
//! start again at any point.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use crate::{
    book::{
        Book, CampaignState, Effect, RegisterPage, StoredCampaign, accounts,
        allowance::{Allowance, Note},
        apply::refused,
        archive::{Archive, Records},
        check::removed_history,
        expiring::Expiring,
        former_tracks, journal,
        keys::campaign_key,
        limits::*,
        records::Part,
        restore::campaign_state,
    },
    proto::{
        self, CampaignBackup, FeedEvent, GrantReply, GrantStatus, Holder, Refusal, Reply, Restoration, Restore,
        RestoreCampaigns, RestoreFinish, command::Kind, restore::Step,
    },
};

const VALID: &str = "the entry was checked before";
/// Bytes of a backup's id.
const BACKUP_ID_BYTES: usize = 16;
/// The counters and the revision of a restored campaign must be below this, so that they never overflow.
const COUNT_MAX: u64 = MICROS_MAX;

/// The holder of all open allowances in a backup. No node has the id 0. The real holder's ids may also exist in the new
/// cluster, and that holder would issue the same tokens again.
const NO_HOLDER: Holder = Holder { node_id: 0, boot_id: 0, cell_epoch: 0 };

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
    /// The backup from which the book itself is being restored, or was restored.
    pub restoration: Option<Restoration>,
}

impl ShardBackup {
    /// The entries of the campaigns. Each is built when the iterator reaches it.
    pub fn campaigns(&self) -> impl ExactSizeIterator<Item = CampaignBackup> + Send + use<> {
        let archive = self.archive.clone();
        self.campaigns.clone().into_iter().map(move |stored| stored.state().to_backup(&archive))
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
    fn to_backup(&self, archive: &Archive) -> CampaignBackup {
        let control = self.control.as_deref().cloned();
        // No old token is valid in the new cluster, so none can come late.
        let open = |allowance: &Arc<Allowance>| proto::Allowance {
            holder: Some(NO_HOLDER),
            late_window_ms: 0,
            lapses_ms: 0,
            has_lapsed: false,
            ..allowance.to_proto(0, 0)
        };
        CampaignBackup {
            campaign: Some(archive.records(self.id()).to_backup(proto::Campaign {
                incarnation: 0,
                control,
                token_terms: self.terms_for_backup(),
                cut_reserves: Vec::new(),
                ..self.to_proto()
            })),
            open: self.open.values().map(open).collect(),
        }
    }

    /// Reads a campaign from a backup. It has no incarnation yet.
    ///
    /// # Errors
    /// A description of the defect. A campaign that passes cannot break an invariant of a book.
    pub fn from_backup(backup: &CampaignBackup) -> Result<Self, String> {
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
        (state.incarnation, state.control) = (0, control.map(Arc::new));
        for record in &backup.open {
            let allowance = Allowance::from_proto(record.clone())?;
            let number = allowance.number;
            if allowance.holder != NO_HOLDER {
                return Err(format!("allowance {number} has a holder"));
            }
            if allowance.granted_ms > allowance.issue_until_ms {
                return Err(format!("allowance {number} ended before it was granted"));
            }
            if state.open.insert(number, Arc::new(allowance)).is_some() {
                return Err(format!("allowance {number} exists twice"));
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

impl Book {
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
            restoration: self.restoration.clone(),
        }
    }

    /// Returns a campaign's entry in a backup. The entry does not depend on the cluster, shard or incarnation.
    pub fn backup_of(&self, campaign: &CampaignState) -> CampaignBackup {
        campaign.to_backup(&self.archive)
    }

    /// Returns whether a restore has begun and is not finished. The book refuses other changes during that time.
    pub fn is_restoring(&self) -> bool {
        self.restoration.as_ref().is_some_and(|restoration| !restoration.finished)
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
            (Some(_), Step::Campaigns(campaigns)) => self.restore_campaigns(&restore.backup_id, campaigns),
            (Some(_), Step::Finish(finish)) => self.finish_restore(&restore.backup_id, finish),
            (None, Step::Begin(_)) if !self.is_empty() => {
                refused(Refusal::WrongState, "the cluster already has campaigns. Restore into a new cluster")
            }
            (None, Step::Begin(begin)) => {
                self.next_incarnation = self.next_incarnation.max(begin.next_incarnation);
                begin.lost.into_iter().for_each(|lost| self.note_lost(&restore.backup_id, lost));
                let backup_id = restore.backup_id.clone();
                self.restoration = Some(Restoration { backup_id, ..Restoration::default() });
                self.changes.meta = true;
                Reply::default()
            }
            (None, _) => refused(Refusal::WrongState, "no restore has been started"),
        }
    }

    /// Adds campaigns. Those that an earlier attempt has already added are left as they are.
    fn restore_campaigns(&mut self, backup_id: &[u8], restore: &RestoreCampaigns) -> Reply {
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
            let state = match CampaignState::from_backup(backup) {
                Ok(state) => state,
                Err(why) => return refused(Refusal::Invalid, format!("campaign {}: {why}", name_of(backup))),
            };
            let existing = self.campaign(state.key);
            if !keys.insert(state.key) || existing.is_some_and(|existing| self.backup_of(existing) != *backup) {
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
        let at_ms = self.time(restore.now_ms);
        restore.final_ledgers.iter().for_each(|removed| self.restore_removed(removed, at_ms, restore));
        self.restore_tracks(&restore.tracks);
        let windows_ms = states.values().map(|(state, _)| state.longest_late_window_ms);
        self.widen_lost(backup_id, windows_ms.max().unwrap_or(0));
        for (mut state, history) in states.into_values() {
            let key = state.key;
            let incarnation = self.next_incarnation;
            state.incarnation = incarnation;
            self.next_incarnation += 1;
            let open: Vec<u32> = state.open.keys().copied().collect();
            let at = self.insert(state);
            self.archive.put_all((key, incarnation), &history);
            if let Some(history) = self.state(at).check_history(&history).expect(VALID) {
                self.list_history(&history);
            }
            self.feed_totals(FeedEvent::Restored, &self.state(at).to_proto(), at_ms, restore.splits_owners);
            for part in Part::ALL {
                self.mark(at, part);
            }
            for number in open {
                self.mark_allowance(at, number);
            }
            self.effects.events.push(Effect::Changed { key, incarnation });
        }
        self.changes.meta = true;
        Reply::default()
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

    fn finish_restore(&mut self, backup_id: &[u8], finish: &RestoreFinish) -> Reply {
        if finish.campaigns != self.len() as u64 {
            return refused(
                Refusal::WrongState,
                format!("the shard has {} campaigns, which is not the expected number", self.len()),
            );
        }
        let RestoreFinish { campaigns, digest } = finish.clone();
        self.restoration = Some(Restoration { backup_id: backup_id.to_vec(), finished: true, campaigns, digest });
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

/// Returns the reply to a command that must wait until a restore is finished. Outcomes need not wait, because no token
/// of a campaign that is being restored has been issued.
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
