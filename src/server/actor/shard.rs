//! What a shard's machine, actors and readers share: the book, the cells, what is due.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering},
    },
};

use andante_cluster::{Machine, MachineError, Record, RecordChange, ShardId};
#[cfg(andante_mutants)]
use andante_machine::mutant;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use prost::Message;
use tokio::sync::watch;

use super::{
    cell::{Cell, CellSettings, Life},
    role::Role,
    side::ShardSide,
    stranded::Stranded,
    upcoming::Upcoming,
};
use crate::weeks::MarketWeeks;
use andante_campaign::{
    book::{Book, CampaignState, Effect, Reported},
    key_hash::KeyState,
    pacing::{self, Pacer},
    proto,
};

/// Cells whose stale weights are updated at one tick.
const WEIGHTS_PER_TICK: usize = 500;

/// Follows the cells of all shards: the router's catalog.
pub trait CellObserver: Send + Sync + 'static {
    /// A cell is new or has new settings.
    fn published(&self, cell: &Arc<Cell>);
    /// A cell's campaign was removed.
    fn removed(&self, cell: &Arc<Cell>);
    /// The log was applied up to an index; the changes of cells were reported before.
    fn applied(&self, shard: ShardId, index: u64);
    /// The replica is being removed: its cells go next, although their campaigns still exist.
    fn leaving(&self, shard: ShardId);
    /// The state was replaced as a whole.
    fn restored(&self, shard: ShardId);
}

/// Observes every change of a node's books, synchronously: for simulations and audits that check invariants.
pub trait BookObserver: fmt::Debug + Send + Sync + 'static {
    /// A command was applied at a log index, with this reply; the book is in the state after it.
    fn applied(&self, shard: ShardId, index: u64, command: &proto::Command, reply: &proto::Reply, book: &Book);
    /// The book was replaced as a whole: the replica opened with what was on disk, or a snapshot was installed.
    fn restored(&self, shard: ShardId, book: &Book);
}

/// The shards of a cluster on one node, whether or not it has a replica of them.
pub struct ShardTable {
    shards: Mutex<BTreeMap<ShardId, Arc<Shard>>>,
    tick_ms: u64,
    weeks: Arc<MarketWeeks>,
    observer: Arc<dyn CellObserver>,
    books: Option<Arc<dyn BookObserver>>,
}

impl ShardTable {
    /// A table without shards, whose campaigns expect these `weeks` of their markets.
    pub fn new(
        tick_ms: u64,
        weeks: Arc<MarketWeeks>,
        observer: Arc<dyn CellObserver>,
        books: Option<Arc<dyn BookObserver>>,
    ) -> Self {
        Self { shards: Mutex::default(), tick_ms, weeks, observer, books }
    }

    /// The shard of this id; created empty on first use.
    pub fn get(&self, id: ShardId) -> Arc<Shard> {
        let new = || Shard::with_weeks(id, self.tick_ms, self.weeks.clone(), self.observer.clone());
        self.shards.lock().entry(id).or_insert_with(new).clone()
    }

    /// A machine for a replica of this shard that is being opened.
    pub fn machine(&self, id: ShardId) -> BookMachine {
        BookMachine::new(self.get(id), self.books.clone())
    }
}

/// One shard on this node: empty where there is no replica of it.
pub struct Shard {
    /// Its id.
    pub id: ShardId,
    book: RwLock<Book>,
    cells: papaya::HashMap<u64, Arc<Cell>, KeyState>,
    /// What its cells have in common on this node.
    pub side: Arc<ShardSide>,
    /// The book changed: what is due next must be computed again.
    due_dirty: AtomicBool,
    /// When the supervisor needs its next tick even without traffic; node time.
    next_due_ms: AtomicU64,
    /// Shard time is ahead of the node's clock by more than the skew margin.
    time_ahead: AtomicBool,
    /// An operator set shard time: all holders restart.
    time_set: AtomicBool,
    /// Starts of actors in this boot.
    epoch: AtomicU64,
    /// Candidates scored on this node.
    opportunities: AtomicU64,
    /// Writes applied by the local replica.
    writes: AtomicU64,
    /// What its campaigns' actors on this node expect not to be billed.
    pub stranded: Stranded,
    pub(super) upcoming: Upcoming,
    /// Campaigns that got checkpoints from another node: their cells may have older weights.
    checkpointed: Mutex<BTreeSet<u64>>,
    /// This node's role; a copy of `roles` for the score path.
    role: AtomicU8,
    roles: watch::Sender<Role>,
    /// What campaigns expect of their traffic at first.
    weeks: Arc<MarketWeeks>,
    observer: Arc<dyn CellObserver>,
    /// Only for a mutant: `apply` must not read a clock.
    #[cfg(andante_mutants)]
    pub(crate) own_clock: std::sync::OnceLock<Arc<dyn andante_cluster::env::Clock>>,
}

impl Shard {
    /// An empty shard, whose campaigns expect typical weeks.
    pub fn new(id: ShardId, tick_ms: u64, observer: Arc<dyn CellObserver>) -> Arc<Self> {
        Self::with_weeks(id, tick_ms, Arc::default(), observer)
    }

    /// An empty shard, whose campaigns expect these `weeks` of their markets.
    fn with_weeks(id: ShardId, tick_ms: u64, weeks: Arc<MarketWeeks>, observer: Arc<dyn CellObserver>) -> Arc<Self> {
        Arc::new(Self {
            id,
            book: RwLock::default(),
            cells: papaya::HashMap::default(),
            side: ShardSide::new(id, tick_ms),
            due_dirty: AtomicBool::new(true),
            next_due_ms: AtomicU64::new(0),
            time_ahead: AtomicBool::new(false),
            time_set: AtomicBool::new(false),
            epoch: AtomicU64::new(0),
            opportunities: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            stranded: Stranded::default(),
            upcoming: Upcoming::default(),
            checkpointed: Mutex::default(),
            role: AtomicU8::new(Role::Following as u8),
            roles: watch::Sender::new(Role::Following),
            weeks,
            observer,
            #[cfg(andante_mutants)]
            own_clock: std::sync::OnceLock::new(),
        })
    }

    #[cfg(andante_mutants)]
    fn at_own_time(&self, mut command: proto::Command) -> proto::Command {
        use proto::command::Kind;
        if let (
            Some(Kind::Tick(proto::Tick { now_ms, .. }) | Kind::CloseExpired(proto::CloseExpired { now_ms, .. })),
            Some(clock),
        ) = (&mut command.kind, self.own_clock.get())
            && mutant!(ClockInApply)
        {
            *now_ms = clock.now_ms();
        }
        command
    }

    /// The book, for a short read. Never held across an await.
    pub fn book(&self) -> RwLockReadGuard<'_, Book> {
        self.book.read()
    }

    /// A campaign's cell.
    pub fn cell(&self, key: u64) -> Option<Arc<Cell>> {
        self.cells.pin().get(&key).cloned()
    }

    /// All cells.
    pub fn cells(&self) -> Vec<Arc<Cell>> {
        self.cells.pin().values().cloned().collect()
    }

    /// Number of cells.
    pub fn cell_count(&self) -> usize {
        self.cells.len()
    }

    /// Gives some cells without a holder the weights of their checkpoints: a new leader does so for some milliseconds at
    /// each tick.
    pub(super) fn update_stale_weights(&self) {
        for key in std::iter::from_fn(|| self.checkpointed.lock().pop_first()).take(WEIGHTS_PER_TICK) {
            // With the book, so that no change of settings comes in between.
            let book = self.book();
            if let Some(cell) = self.cell(key).filter(|cell| cell.life() != Life::Live)
                && let Some(campaign) = book.stored(key)
            {
                cell.publish_weights(self.pacer(&campaign.state()).weights());
            }
        }
    }

    pub(super) fn has_stale_weights(&self) -> bool {
        !self.checkpointed.lock().is_empty()
    }

    /// Whether the book changed since the last call, so that what is due must be computed again.
    pub fn take_due_dirty(&self) -> bool {
        self.due_dirty.swap(false, Ordering::AcqRel)
    }

    /// [`Shard::take_due_dirty`] without resetting it.
    pub fn is_due_dirty(&self) -> bool {
        self.due_dirty.load(Ordering::Acquire)
    }

    /// What is due changed: it must be computed again.
    pub(crate) fn mark_due_dirty(&self) {
        self.due_dirty.store(true, Ordering::Release);
    }

    /// When the supervisor needs its next tick even without traffic.
    pub fn next_due_ms(&self) -> u64 {
        self.next_due_ms.load(Ordering::Acquire)
    }

    /// Sets [`Shard::next_due_ms`].
    pub fn set_next_due(&self, at_ms: u64) {
        self.next_due_ms.store(at_ms, Ordering::Release);
    }

    /// Whether shard time is ahead of the node's clock by more than the margin: nothing is closed until an operator
    /// confirms the clock.
    pub fn time_ahead(&self) -> bool {
        self.time_ahead.load(Ordering::Relaxed)
    }

    /// Sets [`Shard::time_ahead`].
    pub fn set_time_ahead(&self, ahead: bool) {
        self.time_ahead.store(ahead, Ordering::Relaxed);
    }

    /// Whether an operator set shard time since the last call.
    pub fn take_time_set(&self) -> bool {
        self.time_set.swap(false, Ordering::AcqRel)
    }

    /// This node's role.
    pub fn role(&self) -> Role {
        Role::from_u8(self.role.load(Ordering::Acquire))
    }

    /// Candidates on target in requests for placements, counted by campaigns' actors since this node started.
    pub fn opportunities(&self) -> u64 {
        self.opportunities.load(Ordering::Relaxed)
    }

    pub(super) fn add_opportunities(&self, count: u64) {
        self.opportunities.fetch_add(count, Ordering::Relaxed);
    }

    /// Commands applied by the local replica since this node started; each outcome and new campaign in a command counts as
    /// one.
    pub fn writes(&self) -> u64 {
        self.writes.load(Ordering::Relaxed)
    }

    /// Whether its campaigns have their owners on this node, or had them last.
    pub fn scores(&self) -> bool {
        self.role().scores()
    }

    /// Changes of [`Shard::role`].
    pub fn roles(&self) -> watch::Receiver<Role> {
        self.roles.subscribe()
    }

    /// Sets the role from this moment of monotonic time on.
    pub(super) fn set_role(&self, role: Role, monotonic_ms: u64) {
        match role {
            Role::Leading => self.side.lead(),
            Role::Isolated => self.side.isolate(monotonic_ms),
            Role::Following => self.side.follow(monotonic_ms),
        }
        self.role.store(role as u8, Ordering::Release);
        self.roles.send_replace(role);
    }

    /// A cell epoch that was not used in this boot, not even by an earlier supervisor.
    pub fn next_epoch(&self) -> u64 {
        self.epoch.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// A campaign's pacer from its latest checkpoint, with the quality learned from its outcomes.
    pub fn pacer(&self, campaign: &CampaignState) -> Pacer {
        let settings = pacing::Settings::from(campaign);
        let week = self.weeks.shape(&campaign.spec.markets);
        let mut pacer = match &campaign.control {
            Some(control) => Pacer::restore(settings, week, control),
            None => Pacer::new(settings, week),
        };
        pacer.learn_quality(&campaign.counters);
        pacer
    }

    /// The same for the campaign's next owner on this node. A cell that hands out has weights that are newer than the
    /// checkpoint.
    pub(super) fn next_pacer(&self, campaign: &CampaignState) -> Pacer {
        let mut pacer = self.pacer(campaign);
        if let Some(cell) = self.cell(campaign.key).filter(|cell| cell.block().is_some()) {
            pacer.go_on_from(&cell.view().weights);
        }
        pacer
    }

    /// Removes all campaigns: the replica was removed, or another one opens.
    fn clear(&self) {
        let cells = self.cells();
        if !cells.is_empty() {
            self.observer.leaving(self.id);
        }
        *self.book.write() = Book::new();
        cells.iter().for_each(|cell| self.remove(cell.key));
        self.observer.restored(self.id);
        self.mark_due_dirty();
    }

    fn publish(&self, campaign: &CampaignState, shard_time_ms: u64) {
        let now_ms = campaign.updated_ms.max(shard_time_ms);
        let Some(cell) = self.cell_of(campaign) else { return self.add(self.new_cell(campaign), now_ms) };
        self.upcoming.remove(cell.view().settings.start_ms, cell.key);
        cell.publish_settings(campaign);
        if cell.life() != Life::Live {
            cell.publish_weights(self.pacer(campaign).weights());
        }
        self.announce(&cell, now_ms);
    }

    /// The cell of this incarnation of a campaign.
    fn cell_of(&self, campaign: &CampaignState) -> Option<Arc<Cell>> {
        self.cell(campaign.key).filter(|cell| cell.incarnation == campaign.incarnation)
    }

    fn new_cell(&self, campaign: &CampaignState) -> Arc<Cell> {
        Arc::new(Cell::new(self.side.clone(), campaign, self.pacer(campaign).weights()))
    }

    /// Adds a new cell, in place of that of an earlier incarnation.
    fn add(&self, cell: Arc<Cell>, now_ms: u64) {
        self.remove(cell.key);
        self.cells.pin().insert(cell.key, cell.clone());
        self.announce(&cell, now_ms);
    }

    /// A cell is new or has new settings, as of this moment.
    fn announce(&self, cell: &Arc<Cell>, now_ms: u64) {
        let CellSettings { active, start_ms, .. } = *cell.view().settings;
        if active && start_ms > now_ms {
            self.upcoming.add(start_ms, cell.key);
        }
        self.observer.published(cell);
    }

    /// The frequency cap of a campaign counts a token by its outcome from now on.
    fn reported(&self, book: &Book, reported: &Reported) {
        if let Some(cell) = self.cell(reported.key)
            && let Some(campaign) = book.campaign(reported.key)
        {
            let plays = |group| Some((group, campaign.heard.group(group)?.clone()));
            cell.reported((reported.number, reported.sequence), reported.heard.and_then(plays));
        }
    }

    fn remove(&self, key: u64) {
        let removed = self.cells.pin().remove(&key).cloned();
        if let Some(cell) = removed {
            cell.seal();
            self.upcoming.remove(cell.view().settings.start_ms, key);
            self.checkpointed.lock().remove(&key);
            self.observer.removed(&cell);
        }
    }
}

/// The book as the cluster's state machine. Cells and catalog follow each applied command at once: when a write is
/// acknowledged, scores already see it.
pub struct BookMachine {
    shard: Arc<Shard>,
    observer: Option<Arc<dyn BookObserver>>,
}

impl BookMachine {
    /// The machine of a replica that is being opened: in its initial state, without campaigns of an earlier replica.
    pub fn new(shard: Arc<Shard>, observer: Option<Arc<dyn BookObserver>>) -> Self {
        shard.clear();
        Self { shard, observer }
    }
}

impl Machine for BookMachine {
    fn apply(&mut self, index: u64, command: &Bytes) -> Bytes {
        let shard = &self.shard;
        let reply = match proto::Command::decode(command.clone()) {
            Ok(command) => {
                #[cfg(andante_mutants)]
                let command = shard.at_own_time(command);
                let writes = match &command.kind {
                    Some(proto::command::Kind::Settle(settle)) => settle.outcomes.len() as u64,
                    Some(proto::command::Kind::CreateMany(many)) => many.campaigns.len() as u64,
                    _ => 1,
                };
                shard.writes.fetch_add(writes.max(1), Ordering::Relaxed);
                let mut book = shard.book.write();
                let reply = book.apply(&command);
                // Before closings: a token that was heard counts without a gap.
                book.last_effects().reported.iter().for_each(|reported| shard.reported(&book, reported));
                for effect in &book.last_effects().events {
                    match effect {
                        Effect::Changed { key, .. } => {
                            if let Some(campaign) = book.campaign(*key) {
                                shard.publish(campaign, book.shard_time_ms());
                            }
                        }
                        Effect::Removed { key, .. } => shard.remove(*key),
                        // Allowances may end earlier now than their cells assume. Their money stays set aside, but no
                        // more tokens are handed out.
                        Effect::TimeSet => {
                            for cell in shard.cells() {
                                cell.seal();
                                if let Some(campaign) = book.campaign(cell.key) {
                                    cell.follow_listeners(campaign);
                                }
                            }
                            shard.time_set.store(true, Ordering::Release);
                        }
                        Effect::Closed { key, number, .. } => {
                            if let Some(cell) = shard.cell(*key) {
                                cell.allowance_closed(*number);
                            }
                        }
                        Effect::ListenersForgotten { key, .. } => {
                            if let (Some(cell), Some(campaign)) = (shard.cell(*key), book.campaign(*key)) {
                                cell.follow_listeners(campaign);
                            }
                        }
                        Effect::Granted { .. } | Effect::Shrunk { .. } => {}
                    }
                }
                if let Some(observer) = &self.observer {
                    observer.applied(shard.id, index, &command, &reply, &book);
                }
                book.pack();
                if let Some(proto::command::Kind::Tick(tick)) = &command.kind
                    && !shard.scores()
                {
                    shard.checkpointed.lock().extend(tick.checkpoints.iter().map(|checkpoint| checkpoint.campaign));
                }
                reply
            }
            Err(error) => proto::Reply {
                refusal: proto::Refusal::UnknownCommand.into(),
                detail: format!("the command can't be decoded: {error}"),
                ..Default::default()
            },
        };
        shard.mark_due_dirty();
        shard.observer.applied(shard.id, index);
        reply.encode_to_vec().into()
    }

    fn take_changes(&mut self) -> Vec<RecordChange> {
        self.shard.book.write().take_changes()
    }

    fn cut_changes(&mut self) -> Box<dyn FnOnce() -> Vec<RecordChange> + Send + Sync> {
        Box::new(self.shard.book.write().cut_changes())
    }

    fn snapshot(&self) -> Box<dyn Iterator<Item = Record> + Send> {
        let records = self.shard.book.read().snapshot();
        #[cfg(andante_mutants)]
        if mutant!(BitmapNotInSnapshot) {
            return Box::new(records.map(Book::forget_which_settled));
        }
        Box::new(records)
    }

    fn restore(&mut self, records: &mut dyn Iterator<Item = Record>) -> Result<(), MachineError> {
        let shard = &self.shard;
        let mut records = records.peekable();
        if records.peek().is_none() && !shard.cells.is_empty() {
            shard.observer.leaving(shard.id);
        }
        // Readers go on with the former book until the new one is complete: the lock is taken for the swap alone.
        let (mut known, mut new) = (Vec::new(), Vec::new());
        let mut prepare = |campaign: &CampaignState| match shard.cell_of(campaign) {
            Some(cell) => known.push(cell.key),
            None => new.push((shard.new_cell(campaign), campaign.updated_ms)),
        };
        let mut book =
            Book::restore_each(&mut records, &mut prepare).map_err(|error| MachineError(error.to_string()))?;
        #[cfg(andante_mutants)]
        if !shard.book().is_empty() && mutant!(SnapshotMerged) {
            book = book.merged_with(&shard.book());
        }
        for cell in shard.cells() {
            if book.stored(cell.key).is_none() {
                shard.remove(cell.key);
            }
        }
        shard.cells.pin().reserve(book.len().saturating_sub(shard.cells.len()));
        for campaign in known.into_iter().filter_map(|key| book.stored(key)) {
            shard.publish(&campaign.state(), book.shard_time_ms());
        }
        for (cell, updated_ms) in new {
            shard.add(cell, updated_ms.max(book.shard_time_ms()));
        }
        if let Some(observer) = &self.observer {
            observer.restored(shard.id, &book);
        }
        book.pack();
        std::mem::swap(&mut *shard.book.write(), &mut book);
        shard.mark_due_dirty();
        shard.observer.restored(shard.id);
        Ok(())
    }

    fn digest(&self) -> u64 {
        self.shard.book.read().digest()
    }
}
