//! Enforces the track register and the term `own_tracks_only` in the campaigns of the shards that this node leads.
//!
//! Nothing tells the [`Enforcer`] what to do, so no crash and no race can lose an order. It compares a campaign's restrictions with
//! the register and the terms whenever one of the three may have changed, and when the node begins to lead. It notes a
//! change before it reads, so a later change always leads to another comparison.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    pin::pin,
    sync::Arc,
};

use andante_actor::shard::{Role, Shard};
use andante_base::{
    owners::{self, DEFAULTS},
    settings::stored::{SETTING, cluster_settings_of},
    work::{Job, checkpoint},
};
use andante_campaign::{
    book::CampaignState,
    proto::{CampaignRestrictions, Restriction, SetRestrictions, Spec, State, command::Kind},
    token::track_key,
};
use andante_cluster::{ShardId, directory::Directory};
use andante_router::peer::v1::ReadRegister;
use andante_rules::register::{Allowed, Lookup};
use futures::future::join_all;
use tokio::{
    sync::watch,
    time::{Duration, Instant},
};

use super::{
    ListFilter, Management, Register, accounts::Accounts, chores::Chore, register, scan::Scan, stops::StopKeeper,
};

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(500);
/// The longest wait for a shard.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The tracks that are looked up together. Their restrictions fit into one command.
const BATCH_TRACKS: usize = 4_000;

/// The owners whose campaigns the register restricts.
#[derive(Debug, Clone, Default, PartialEq)]
struct Restricted {
    /// Whether it restricts all of them, because it may have tracks that nobody or only their owner may promote.
    has_rights: bool,
    /// Whether the default terms have `own_tracks_only`.
    by_default: bool,
    /// The owners for which the opposite holds.
    exceptions: BTreeSet<String>,
    /// The owners that may not promote the registered tracks of others.
    labels: BTreeSet<String>,
}

impl Restricted {
    fn of(directory: &Directory, accounts: &Accounts) -> Self {
        let has_rights = register::is_announced(directory);
        let restricts_labels =
            has_rights && cluster_settings_of(directory).is_ok_and(|settings| settings.restrict_labels);
        let mut terms: Vec<(bool, String)> = Vec::new();
        let mut labels = BTreeSet::new();
        accounts.for_each_record(|record| {
            if restricts_labels && record.terms.is_some() {
                labels.insert(record.name.clone());
            }
            let own_tracks_only = record.own_terms().and_then(|terms| terms.own_tracks_only);
            terms.extend(own_tracks_only.map(|is_on| (is_on, record.name.clone())));
        });
        let by_default = terms.iter().any(|(is_on, name)| *is_on && name == DEFAULTS);
        let exceptions = terms.into_iter().filter(|(is_on, _)| *is_on != by_default).map(|(_, name)| name).collect();
        Self { has_rights, by_default, exceptions, labels }
    }

    fn allowed(&self, spec: &Spec) -> Allowed {
        let owner = owners::normal(&spec.owner);
        let own_tracks_only = self.by_default != self.exceptions.contains(&*owner);
        if !self.has_rights && !own_tracks_only {
            return Allowed::Any;
        }
        Allowed::of(own_tracks_only, spec.opt_in.is_some() || self.labels.contains(&*owner))
    }

    fn has(&self, spec: &Spec) -> bool {
        self.allowed(spec) != Allowed::Any
    }

    fn is_empty(&self) -> bool {
        !self.has_rights && !self.by_default && self.exceptions.is_empty()
    }
}

/// The version of the terms and the settings, and whether there is a register.
type Basis = (u64, bool);

/// What one node knows between two rounds.
pub(crate) struct Enforcer {
    register: Arc<Register>,
    accounts: Arc<Accounts>,
    /// What `restricted` was computed from.
    basis: Option<Basis>,
    roles: BTreeMap<ShardId, watch::Receiver<Role>>,
    restricted: Restricted,
    /// The shards that this node has led since they were last scanned.
    led: BTreeSet<ShardId>,
    /// For each shard of the register, the stamp up to which its changes have been noted.
    stamps: BTreeMap<ShardId, u64>,
    /// The keys of the campaigns to compare.
    pending: BTreeSet<u64>,
    /// The shards that have not answered in this round.
    silent: BTreeSet<ShardId>,
    /// It needs the same news of changed campaigns and of gained shards.
    stops: StopKeeper,
}

impl Chore for Enforcer {
    const NAME: &str = "bars";
    const WHAT: &str = "barring tracks and stopping opt-ins";
    const PAUSE: Duration = PAUSE;

    fn new(management: Arc<Management>) -> Self {
        Self {
            register: management.register.clone(),
            accounts: management.accounts.clone(),
            basis: None,
            roles: management.topology.shards.iter().map(|shard| (shard.id, shard.roles())).collect(),
            restricted: Restricted::default(),
            led: BTreeSet::new(),
            stamps: BTreeMap::new(),
            pending: BTreeSet::new(),
            silent: BTreeSet::new(),
            stops: StopKeeper::new(management),
        }
    }

    async fn round(&mut self, job: &Arc<Job>) -> Result<(), String> {
        let mut result = Ok(());
        if let Some(news) = self.news() {
            result = job.run(pin!(self.enforce(news))).await;
        }
        if self.stops.has_work() {
            result = result.and(job.run(pin!(self.stops.round(&self.led))).await);
        }
        mem::take(&mut self.silent).first().map_or(result, |shard| Err(format!("shard {} does not answer", shard.0)))
    }
}

/// What has happened since the previous round.
struct News {
    /// The shards that this node has begun to lead.
    gained: Vec<ShardId>,
    /// Who was restricted before.
    before: Restricted,
    /// Whether a recovery has left a directory that does not know of the register.
    is_unannounced: bool,
}

impl Enforcer {
    /// Collects what needs no message. It is `None` if there is nothing to do.
    fn news(&mut self) -> Option<News> {
        let before = self.restricted.clone();
        let topology = &self.register.topology;
        let basis = Some(self.current_basis());
        if basis != self.basis {
            self.basis = basis;
            let directory = topology.host.directory().borrow().clone();
            self.restricted = Restricted::of(&directory, &self.accounts);
        }
        let mut gained = Vec::new();
        let mut has_restrictions = false;
        let mut has_tracks = false;
        for (shard, roles) in topology.shards.iter().zip(self.roles.values_mut()) {
            let role = roles.borrow_and_update();
            let is_new = role.has_changed();
            let leads = *role == Role::Leading;
            drop(role);
            let changed = shard.take_changed_campaigns();
            let book = shard.book();
            if !leads || book.is_restoring() {
                self.led.remove(&shard.id);
                continue;
            }
            let is_gained = self.led.insert(shard.id) || is_new;
            gained.extend(is_gained.then_some(shard.id));
            self.stops.note(shard.id, is_gained, changed.iter().copied());
            has_restrictions |= book.campaigns_with_restrictions().next().is_some();
            has_tracks |= book.registered_tracks() > 0;
            self.pending.extend(changed);
        }
        let is_unannounced = has_tracks && !self.register.may_have_register();
        let is_idle = self.restricted.is_empty() && !has_restrictions && !is_unannounced;
        if is_idle || self.led.is_empty() {
            // Without stamps, the next round compares all restricted campaigns.
            (self.pending, self.stamps) = Default::default();
            return None;
        }
        Some(News { gained, before, is_unannounced })
    }

    async fn enforce(&mut self, News { gained, before, is_unannounced }: News) -> Result<(), String> {
        let led = Vec::from_iter(self.led.iter().copied());
        if !self.note_changed_rights().await {
            self.note_campaigns(&led, &Restricted::default()).await;
        } else if before != self.restricted {
            self.note_campaigns(&led, &before).await;
        }
        self.note_campaigns(&gained, &Restricted::default()).await;
        let mut announced = Ok(());
        if is_unannounced {
            announced =
                self.register.announce_register(Instant::now() + WAIT_MAX).await.map_err(|error| error.to_string());
        }
        if self.pending.is_empty() || self.has_old_terms().await {
            return announced;
        }
        let mut batch = Vec::new();
        let mut tracks = 0;
        for key in mem::take(&mut self.pending) {
            checkpoint().await;
            let Some(campaign) = self.to_compare(key) else { continue };
            tracks += campaign.spec.present_and_coming_tracks().count();
            batch.push(campaign);
            if tracks >= BATCH_TRACKS {
                self.compare(&mem::take(&mut batch)).await;
                tracks = 0;
            }
        }
        self.compare(&batch).await;
        announced
    }

    fn current_basis(&self) -> Basis {
        let settings =
            self.register.topology.host.directory().borrow().settings.get(SETTING).map(|stored| stored.revision);
        let version = self.accounts.terms_version() + settings.unwrap_or(0);
        (version, self.register.may_have_register())
    }

    /// Whether this node's copy of the terms was behind, or lacks a shard. Restrictions are still set by an earlier copy while the
    /// directory or a shard does not answer.
    async fn has_old_terms(&self) -> bool {
        let host = &self.register.topology.host;
        let _is_silent = Box::pin(host.read_directory(Instant::now() + PAUSE)).await.is_err();
        if Box::pin(self.accounts.catch_up_all(Instant::now() + WAIT_MAX)).await.is_err() {
            return true;
        }
        let directory = host.directory().borrow().clone();
        Some(self.current_basis()) != self.basis && Restricted::of(&directory, &self.accounts) != self.restricted
    }

    /// Notes the campaigns with tracks whose rights have changed. It reads a shard on another node only if its stamp has
    /// moved. Returns false if some of the changes are not known.
    async fn note_changed_rights(&mut self) -> bool {
        let register = self.register.clone();
        let deadline = Instant::now() + WAIT_MAX;
        let topology = &register.topology;
        let stamps = &self.stamps;
        let ask = async |shard: ShardId| {
            let query =
                ReadRegister { shard: shard.0, changed_since: stamps.get(&shard).copied(), ..Default::default() };
            // A replica that is behind only reports a change later.
            if topology.host.has_replica(shard) {
                return register.register_here(&query).await;
            }
            register.read_register(query, deadline).await.ok()
        };
        let is_current = |shard: &ShardId| {
            let received = topology.stamps(*shard).filter(|_| !topology.host.has_replica(*shard));
            received.is_some_and(|received| stamps.get(shard) == Some(&received.rights))
        };
        let shards = Vec::from_iter(self.roles.keys().copied().filter(|shard| !is_current(shard)));
        let parts = join_all(shards.iter().copied().map(ask).collect::<Vec<_>>()).await;
        let mut is_complete = true;
        let mut changed = BTreeSet::new();
        for (shard, part) in shards.into_iter().zip(parts) {
            let Some(part) = part else {
                self.silent.insert(shard);
                continue;
            };
            self.stamps.insert(shard, part.stamp);
            is_complete &= part.knows_changes;
            for track in part.changed {
                checkpoint().await;
                changed.insert(track);
                let catalog = topology.catalog.pin();
                let promoting = catalog.entries(track).map_or(&[][..], AsRef::as_ref).iter();
                self.pending
                    .extend(promoting.filter(|entry| self.led.contains(&entry.shard())).map(|entry| entry.key()));
                for shard in self.led.iter().filter_map(|shard| topology.shards.get(*shard)) {
                    self.pending.extend(shard.book().campaigns_barring(track));
                }
            }
        }
        self.note_coming_tracks(&changed).await;
        is_complete
    }

    /// Notes the opt-in parts that have one of these tracks in their next month, which the catalog does not list yet.
    async fn note_coming_tracks(&mut self, changed: &BTreeSet<u64>) {
        let shards = self.led.iter().filter_map(|shard| self.register.topology.shards.get(*shard));
        let shards = shards.filter(|_| !changed.is_empty());
        let waiting: Vec<u64> = shards.flat_map(|shard| Vec::from_iter(shard.book().waiting_opt_in_parts())).collect();
        for key in waiting {
            checkpoint().await;
            let Some(opt_in_part) = self.to_compare(key) else { continue };
            if opt_in_part.spec.present_and_coming_tracks().any(|track| changed.contains(&track_key(track))) {
                self.pending.insert(key);
            }
        }
    }

    /// Notes the campaigns of these shards that have restrictions, and those whose restriction differs from that `before`.
    async fn note_campaigns(&mut self, shards: &[ShardId], before: &Restricted) {
        let topology = &self.register.topology;
        let shards: Vec<&Shard> = shards.iter().filter_map(|shard| Some(&**topology.shards.get(*shard)?)).collect();
        for shard in &shards {
            self.pending.extend(shard.book().campaigns_with_restrictions());
        }
        if self.restricted.is_empty() {
            return;
        }
        let Restricted { has_rights, by_default, exceptions, .. } = &self.restricted;
        let concerns_all = *has_rights || *by_default;
        let owners = exceptions.iter().filter(|_| !concerns_all).cloned().collect();
        let filter = ListFilter { owners, any_spelling: !concerns_all, with_opt_ins: true, ..ListFilter::default() };
        let mut scan = Scan::new(shards, &filter, "");
        while let Some(campaign) = scan.next(0).await {
            if self.restricted.allowed(&campaign.spec) != before.allowed(&campaign.spec) {
                self.pending.insert(campaign.key);
            }
        }
    }

    /// The campaign with this key, if this node leads it, it can still deliver, and it has or may need a restriction.
    fn to_compare(&self, key: u64) -> Option<Arc<CampaignState>> {
        let topology = &self.register.topology;
        let shard = topology.shards.get(topology.host.shard_of(key)).filter(|shard| self.led.contains(&shard.id))?;
        let stored = shard.book().stored(key)?;
        let campaign = stored.state();
        // Shard time comes from a trusted clock, and it passes the end of a flight when the last allowance closes.
        let is_open = matches!(campaign.state, State::Active | State::Paused)
            && (campaign.spec.end_ms > shard.book().shard_time_ms() || campaign.spec.next_month().is_some());
        (is_open && (self.restricted.has(&campaign.spec) || !campaign.restrictions.is_empty())).then_some(campaign)
    }

    /// Corrects the restrictions of some campaigns. A campaign stays pending if a shard that it needs does not answer.
    async fn compare(&mut self, batch: &[Arc<CampaignState>]) {
        let restricted = batch.iter().filter(|campaign| self.restricted.has(&campaign.spec));
        let ids: Vec<&str> =
            restricted.flat_map(|campaign| campaign.spec.present_and_coming_tracks()).map(String::as_str).collect();
        let lookup = self.look_up(&ids).await;
        let mut commands: BTreeMap<ShardId, Vec<CampaignRestrictions>> = BTreeMap::new();
        for campaign in batch {
            checkpoint().await;
            let CampaignState { key, incarnation, revision, ref spec, .. } = **campaign;
            let allowed = self.restricted.allowed(spec);
            let restriction = |track: &String| {
                let known = campaign.restriction_of(track);
                if allowed != Allowed::Any && self.silent.contains(&self.register.shard_of_track(track)) {
                    self.pending.insert(key);
                    return known.cloned();
                }
                let restriction = allowed.forbids(&spec.owner, track, lookup.track(track))?;
                Some(Restriction { since_ms: known.map_or(0, |known| known.since_ms), ..restriction })
            };
            let mut restrictions: Vec<Restriction> = spec.present_and_coming_tracks().filter_map(restriction).collect();
            restrictions.sort_by(|one, other| one.track.cmp(&other.track));
            if *restrictions != *campaign.restrictions {
                let asked = CampaignRestrictions { campaign: key, incarnation, revision, restrictions };
                commands.entry(self.register.topology.host.shard_of(key)).or_default().push(asked);
            }
        }
        // A campaign whose revision has changed meanwhile is noted as changed, and so is one whose restrictions change.
        let writer = &self.register;
        let deadline = Instant::now() + WAIT_MAX;
        let write = |(shard, campaigns): (ShardId, Vec<CampaignRestrictions>)| async move {
            let keys: Vec<u64> = campaigns.iter().map(|asked| asked.campaign).collect();
            let command = Kind::SetRestrictions(SetRestrictions {
                campaigns,
                now_ms: writer.topology.clock.now_ms(),
                opt_in_parts: Vec::new(),
            });
            writer.shards.write(shard, command, "", deadline).await.map_err(|_| (shard, keys))
        };
        let written = join_all(commands.into_iter().map(write).collect::<Vec<_>>()).await;
        for (shard, keys) in written.into_iter().filter_map(Result::err) {
            self.silent.insert(shard);
            self.pending.extend(keys);
        }
    }

    /// Looks up tracks in the shards that answer.
    async fn look_up(&mut self, ids: &[&str]) -> Lookup {
        let mut reads = self.register.reads_of(ids).await;
        let mut lookup = Lookup::default();
        reads.retain(|read| !self.silent.contains(&ShardId(read.shard)));
        let shards = Vec::from_iter(reads.iter().map(|read| ShardId(read.shard)));
        let deadline = Instant::now() + WAIT_MAX;
        let reads: Vec<_> = reads.into_iter().map(|read| self.register.read_register(read, deadline)).collect();
        for (shard, part) in shards.into_iter().zip(join_all(reads).await) {
            match part {
                Ok(part) => part.tracks.into_iter().for_each(|track| lookup.add(track)),
                Err(_) => drop(self.silent.insert(shard)),
            }
        }
        lookup
    }
}
