//! One shard on one node: its book, its cells, and this node's role for it.
//!
//! The [`BookMachine`] applies the log and updates the cells. Actors and readers share the [`Shard`]. The [`Proposer`]
//! batches outcomes into log entries, which needs no actor.

mod batch;
pub mod batching;
mod digests;
pub mod failures;
mod machine;
mod proposer;
mod role;
mod stranded;
mod upcoming;
pub mod work;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering},
    },
};

use andante_cluster::{ShardId, env::Opaque};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::sync::watch;

pub use self::{
    batch::{Batch, Job, SettleResult, Settled},
    machine::{BookMachine, BookObserver},
    proposer::Proposer,
    role::Role,
    stranded::Stranded,
};
pub(crate) use self::{digests::Digests, upcoming::Upcoming};
use crate::{
    cell::{Cell, CellSettings, HolderState, LocalShard, NodeMemory},
    weeks::MarketWeeks,
};
use andante_campaign::{
    book::{Book, CampaignState},
    controller::restore_pacer,
    key_hash::KeyState,
    pacing::Pacer,
};

/// The most cells whose stale weights are updated at one tick.
const WEIGHTS_PER_TICK: usize = 500;

/// Observes the cells of all shards. The catalog implements it.
pub trait CellObserver: Send + Sync + 'static {
    /// A cell is new or has new settings.
    fn published(&self, cell: &Arc<Cell>);
    /// A cell's campaign was removed.
    fn removed(&self, cell: &Arc<Cell>);
    /// An account or the rights to a track have changed.
    fn stamped(&self, shard: ShardId);
    /// The log was applied up to an index; the changes of cells were reported before.
    fn applied(&self, shard: ShardId, index: u64);
    /// The replica is being removed: its cells go next, although their campaigns still exist.
    fn leaving(&self, shard: ShardId);
    /// The state was replaced as a whole.
    fn restored(&self, shard: ShardId);
}

/// The shards of a cluster on one node, whether or not it has a replica of them.
pub struct ShardTable {
    shards: Mutex<BTreeMap<ShardId, Arc<Shard>>>,
    tick_ms: u64,
    weeks: Arc<MarketWeeks>,
    memory: Arc<NodeMemory>,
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
        Self { shards: Mutex::default(), tick_ms, weeks, memory: Arc::default(), observer, books }
    }

    /// The shard of this id; created empty on first use.
    pub fn get(&self, id: ShardId) -> Arc<Shard> {
        let new = || {
            let local = LocalShard::of_node(id, self.tick_ms, self.memory.clone());
            Shard::of_node(local, self.weeks.clone(), self.observer.clone())
        };
        self.shards.lock().entry(id).or_insert_with(new).clone()
    }

    /// A machine for a replica of this shard that is being opened.
    pub fn machine(&self, id: ShardId) -> BookMachine {
        BookMachine::new(self.get(id), self.books.clone())
    }
}

/// One shard on this node. It is empty if the node has no replica of it.
pub struct Shard {
    /// Its id.
    pub id: ShardId,
    book: Opaque<RwLock<Book>>,
    cells: papaya::HashMap<u64, Arc<Cell>, KeyState>,
    /// The state that its cells share.
    pub local: Arc<LocalShard>,
    /// The book has changed, so the time of the next closing must be computed again.
    due_dirty: AtomicBool,
    /// When the supervisor needs its next tick even without traffic, in UTC milliseconds.
    next_due_ms: AtomicU64,
    /// Shard time is ahead of the node's clock by more than the skew margin.
    time_ahead: AtomicBool,
    /// An operator has set the shard's time, so all holders must restart.
    time_set: AtomicBool,
    /// The most recent epoch of a holder since the node started.
    epoch: AtomicU64,
    /// The candidates on all nodes that the actors on this node have counted, and the steps of those actors.
    opportunities: AtomicU64,
    steps: AtomicU64,
    /// Writes applied by the local replica.
    writes: AtomicU64,
    /// The reserved money that the actors on this node do not expect to bill.
    pub stranded: Stranded,
    pub(crate) upcoming: Upcoming,
    /// The digests of the book that replicas compare.
    pub digests: Digests,
    /// What has failed on this node.
    pub failures: failures::FailureLog,
    /// What its campaigns have recently cost this node as their leader.
    pub work: work::Work,
    /// Campaigns with a new checkpoint from another node. Their cells may have older weights.
    checkpointed: Mutex<BTreeSet<u64>>,
    /// Campaigns that have changed while this node hosted the actors. Their bars may be out of date.
    changed: Mutex<BTreeSet<u64>>,
    /// A copy of `roles` that the score path reads without a lock.
    role: AtomicU8,
    roles: watch::Sender<Role>,
    /// The weekly shape of traffic that a new pacer starts with.
    weeks: Arc<MarketWeeks>,
    observer: Arc<dyn CellObserver>,
    /// The clock with which a mutant breaks the rule that `apply` reads no clock.
    #[cfg(andante_mutants)]
    pub own_clock: std::sync::OnceLock<Arc<dyn andante_cluster::env::Clock>>,
}

impl Shard {
    /// An empty shard, whose campaigns expect typical weeks.
    pub fn new(id: ShardId, tick_ms: u64, observer: Arc<dyn CellObserver>) -> Arc<Self> {
        Self::of_node(LocalShard::new(id, tick_ms), Arc::default(), observer)
    }

    /// An empty shard that shares `weeks` with the other shards of its node.
    fn of_node(local: Arc<LocalShard>, weeks: Arc<MarketWeeks>, observer: Arc<dyn CellObserver>) -> Arc<Self> {
        let id = local.id;
        Arc::new(Self {
            id,
            book: Opaque::default(),
            cells: papaya::HashMap::default(),
            local,
            due_dirty: AtomicBool::new(true),
            next_due_ms: AtomicU64::new(0),
            time_ahead: AtomicBool::new(false),
            time_set: AtomicBool::new(false),
            epoch: AtomicU64::new(0),
            opportunities: AtomicU64::new(0),
            steps: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            stranded: Stranded::default(),
            upcoming: Upcoming::default(),
            digests: Digests::new(id),
            failures: Default::default(),
            work: Default::default(),
            checkpointed: Mutex::default(),
            changed: Mutex::default(),
            role: AtomicU8::new(Role::Following as u8),
            roles: watch::Sender::new(Role::Following),
            weeks,
            observer,
            #[cfg(andante_mutants)]
            own_clock: std::sync::OnceLock::new(),
        })
    }

    /// Locks the book for a short read. Never hold the guard across an await.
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

    /// Gives a batch of cells without a holder the weights of their latest checkpoints. A new leader calls this at each
    /// tick.
    pub(crate) fn update_stale_weights(&self) {
        for key in std::iter::from_fn(|| self.checkpointed.lock().pop_first()).take(WEIGHTS_PER_TICK) {
            // The book's lock keeps a change of settings from coming in between.
            let book = self.book();
            if let Some(cell) = self.cell(key).filter(|cell| cell.state() != HolderState::Running)
                && let Some(campaign) = book.stored(key)
            {
                cell.publish_weights(self.pacer(&campaign.state()).weights());
            }
        }
    }

    /// The keys of the campaigns that have changed since the previous call, while this node hosted the actors.
    pub fn take_changed_campaigns(&self) -> BTreeSet<u64> {
        std::mem::take(&mut self.changed.lock())
    }

    pub(crate) fn has_stale_weights(&self) -> bool {
        !self.checkpointed.lock().is_empty()
    }

    /// Whether the book has changed since the previous call, so that the next closing must be computed again.
    pub fn take_due_dirty(&self) -> bool {
        self.due_dirty.swap(false, Ordering::AcqRel)
    }

    /// [`Shard::take_due_dirty`] without resetting it.
    pub fn is_due_dirty(&self) -> bool {
        self.due_dirty.load(Ordering::Acquire)
    }

    /// Has the next tick compute the time of the next closing again.
    pub fn mark_due_dirty(&self) {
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

    /// Candidates on target, counted by campaigns' actors since this node started.
    pub fn opportunities(&self) -> u64 {
        self.opportunities.load(Ordering::Relaxed)
    }

    /// Steps of the campaigns' controllers on this node since it started.
    pub fn steps(&self) -> u64 {
        self.steps.load(Ordering::Relaxed)
    }

    /// Counts a step of a controller, and the opportunities that it has learned of.
    pub(crate) fn count_step(&self, campaign: u64, opportunities: u64) {
        self.work.add([campaign]);
        self.steps.fetch_add(1, Ordering::Relaxed);
        self.opportunities.fetch_add(opportunities, Ordering::Relaxed);
    }

    /// Commands applied by the local replica since this node started; each outcome and new campaign in a command counts
    /// as one.
    pub fn writes(&self) -> u64 {
        self.writes.load(Ordering::Relaxed)
    }

    /// Whether this node runs the actors of the shard's campaigns. An isolated leader still does.
    pub fn hosts_actors(&self) -> bool {
        self.role().hosts_actors()
    }

    /// Changes of [`Shard::role`].
    pub fn roles(&self) -> watch::Receiver<Role> {
        self.roles.subscribe()
    }

    /// Sets the role from this moment of monotonic time on.
    pub(crate) fn set_role(&self, role: Role, monotonic_ms: u64) {
        match role {
            Role::Leading => self.local.lead(),
            Role::Isolated => self.local.isolate(monotonic_ms),
            Role::Following => self.local.follow(monotonic_ms),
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
        restore_pacer(campaign, self.weeks.shape(&campaign.spec.markets))
    }

    /// The expected week of traffic in these markets.
    pub fn week(&self, markets: &[String]) -> Arc<andante_campaign::traffic::Shape> {
        self.weeks.shape(markets)
    }

    /// The pacer for the campaign's next actor on this node. If the cell is issuing tokens, its weights are newer than
    /// the checkpoint, and the pacer continues from them.
    pub(crate) fn next_pacer(&self, campaign: &CampaignState) -> Pacer {
        let mut pacer = self.pacer(campaign);
        if let Some(cell) = self.cell(campaign.key).filter(|cell| cell.tokens().block().is_some()) {
            pacer.go_on_from(&cell.view().weights);
        }
        pacer
    }

    /// Removes all campaigns, because the replica was removed or another one is being opened.
    fn clear(&self) {
        let cells = self.cells();
        if !cells.is_empty() {
            self.observer.leaving(self.id);
        }
        *self.book.write() = Book::new();
        self.digests.clear();
        cells.iter().for_each(|cell| self.remove(cell.key));
        self.observer.restored(self.id);
        self.mark_due_dirty();
    }

    fn publish(&self, campaign: &CampaignState, shard_time_ms: u64) {
        let now_ms = campaign.updated_ms.max(shard_time_ms);
        let Some(cell) = self.cell_of(campaign) else { return self.add(self.new_cell(campaign), now_ms) };
        self.upcoming.remove(cell.view().settings.start_ms, cell.key);
        cell.publish_settings(campaign);
        if cell.state() != HolderState::Running {
            cell.publish_weights(self.pacer(campaign).weights());
        }
        self.announce(&cell, now_ms);
    }

    /// The cell of this incarnation of a campaign.
    fn cell_of(&self, campaign: &CampaignState) -> Option<Arc<Cell>> {
        self.cell(campaign.key).filter(|cell| cell.incarnation == campaign.incarnation)
    }

    fn new_cell(&self, campaign: &CampaignState) -> Arc<Cell> {
        Arc::new(Cell::new(self.local.clone(), campaign, self.pacer(campaign).weights()))
    }

    /// Adds a new cell, in place of that of an earlier incarnation.
    fn add(&self, cell: Arc<Cell>, now_ms: u64) {
        self.remove(cell.key);
        self.cells.pin().insert(cell.key, cell.clone());
        self.announce(&cell, now_ms);
    }

    /// Tells the catalog about a new or changed cell, and schedules its wake-up if its flight has not begun.
    fn announce(&self, cell: &Arc<Cell>, now_ms: u64) {
        let CellSettings { active, start_ms, .. } = *cell.view().settings;
        if active && start_ms > now_ms {
            self.upcoming.add(start_ms, cell.key);
        }
        self.observer.published(cell);
    }

    /// Tells a campaign's cell that its ledger has changed.
    fn ledger_changed(&self, book: &Book, key: u64) {
        if let Some(cell) = self.cells.pin().get(&key)
            && let Some(campaign) = book.campaign(key)
            && cell.funds().follow_book(campaign)
        {
            // Nodes without a replica learn from the catalog that the budget is exhausted.
            self.observer.published(cell);
        }
    }

    fn remove(&self, key: u64) {
        let removed = self.cells.pin().remove(&key).cloned();
        if let Some(cell) = removed {
            cell.tokens().seal();
            self.upcoming.remove(cell.view().settings.start_ms, key);
            self.checkpointed.lock().remove(&key);
            self.observer.removed(&cell);
        }
    }
}
