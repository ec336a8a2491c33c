//! The numbers by which tokens name surfaces. The directory's [list of surfaces](surface_list) assigns them.
//!
//! The first request on a new surface that has a promoted candidate enters the name in the list, and waits briefly for
//! that. A token records 0 if the name has no number in time, or if the list is full. Targeting compares the hashes of
//! the names, so it never depends on these numbers.
//!
//! A node looks each number up again every few minutes. It then also records in the list, once a day, that the surface is
//! still in use.

use std::{collections::BTreeMap, sync::Arc};

use andante_base::{
    clock::NodeClock,
    directory_setting,
    surface_list::{self, SETTING, SLOTS},
};
use andante_campaign::{key_hash::KeyState, token::surface_hash};
use andante_cluster::{
    directory::Directory,
    host::{Host, SettingError},
};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::{
    sync::mpsc,
    task::JoinHandle,
    time::{Duration, Instant, timeout_at},
};

/// Requests wait for a number until this long after the node has asked for it.
const WAIT: Duration = Duration::from_millis(100);
/// The timeout of a write. The next request after this time asks again.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a number is used without a look at the list. It is much longer than the deadline of a request.
const CHECKED_FOR: Duration = Duration::from_secs(600);

/// The numbers that this node knows.
pub(crate) struct Surfaces {
    host: Arc<Host>,
    clock: Arc<NodeClock>,
    /// The number of each surface in use and the time until which it is valid, by the hash of the name.
    checked: papaya::HashMap<u64, (u16, Instant), KeyState>,
    loaded: Mutex<Loaded>,
    requests: mpsc::Sender<String>,
    writer: JoinHandle<()>,
}

/// The directory's list, as this node has read it last.
#[derive(Default)]
struct Loaded {
    /// The revision of the setting, the day on which it was read, and whether the cluster recorded days then.
    version: Option<(u64, u32)>,
    /// The number and the last day of each surface, by the hash of its name.
    listed: BTreeMap<u64, (u16, u32)>,
    has_room: bool,
    /// When the node asked for each number that it is waiting for.
    requested: BTreeMap<u64, Instant>,
}

impl Surfaces {
    pub(crate) fn start(host: Arc<Host>, clock: Arc<NodeClock>) -> Self {
        let (requests, queue) = mpsc::channel(SLOTS);
        let writer = host.tasks().vital("surfaces", write(host.clone(), clock.clone(), queue));
        Self { host, clock, checked: papaya::HashMap::default(), loaded: Mutex::default(), requests, writer }
    }

    /// The number of the surface with this hash, if the node knows it for a request with this deadline.
    #[inline]
    pub(crate) fn known(&self, hash: u64, deadline: Instant) -> Option<u16> {
        self.checked.pin().get(&hash).filter(|(_, until)| deadline < *until).map(|(number, _)| *number)
    }

    /// The number of a surface that is not [`Surfaces::known`], or 0. A new surface gets one only if the request may lead
    /// to a token, which `promotes` says. Uses at most half of the time until `deadline`.
    pub(crate) async fn assign(&self, name: &str, promotes: impl FnOnce() -> bool, deadline: Instant) -> u16 {
        let hash = surface_hash(name);
        let now = Instant::now();
        let mut directory = self.host.directory();
        let mut number = self.look_up(name, hash, &directory.borrow_and_update());
        if number.is_none()
            && promotes()
            && let Some(asked_at) = self.request(name, hash, now)
        {
            let until = (asked_at + WAIT).min(now + deadline.saturating_duration_since(now) / 2);
            while number.is_none()
                && Instant::now() < until
                && matches!(timeout_at(until, directory.changed()).await, Ok(Ok(())))
            {
                number = self.look_up(name, hash, &directory.borrow_and_update());
            }
        }
        number.unwrap_or(0)
    }

    /// Finds a surface in the directory's list, and has its use recorded.
    fn look_up(&self, name: &str, hash: u64, directory: &Directory) -> Option<u16> {
        let today = surface_list::day(self.clock.agreed_ms());
        let version = Some((directory.settings.get(SETTING).map_or(0, |setting| setting.revision), today));
        let mut loaded = self.loaded.lock();
        if loaded.version != version {
            let list = surface_list::names(directory);
            loaded.listed = list.entries().map(|(name, number, day)| (surface_hash(name), (number, day))).collect();
            // The first write after an upgrade starts the days after which the old names give way.
            let lacks_days = list.last_days.len() < list.names.len();
            (loaded.version, loaded.has_room) = (version, lacks_days || list.taken(today) < SLOTS);
            let is_listed = |hash: &u64, number: u16| loaded.listed.get(hash).is_some_and(|listed| listed.0 == number);
            self.checked.pin().retain(|hash, (number, _)| is_listed(hash, *number));
        }
        let (number, last_day) = *loaded.listed.get(&hash)?;
        if last_day < today {
            let _next_look_tries_again = self.requests.try_send(name.into());
        }
        self.checked.pin().insert(hash, (number, Instant::now() + CHECKED_FOR));
        Some(number)
    }

    /// Asks for a number unless the list is full, or the node has asked recently. Returns when it asked.
    fn request(&self, name: &str, hash: u64, now: Instant) -> Option<Instant> {
        let Loaded { has_room, requested, .. } = &mut *self.loaded.lock();
        if !*has_room {
            return None;
        }
        requested.retain(|_, at| now < *at + WRITE_TIMEOUT);
        if !requested.contains_key(&hash) && requested.len() < SLOTS {
            self.requests.try_send(name.into()).ok()?;
            requested.insert(hash, now);
        }
        requested.get(&hash).copied()
    }

    pub(crate) fn stop(&self) {
        self.writer.abort();
    }
}

/// Enters the requested names in the directory's list, all waiting ones at once.
async fn write(host: Arc<Host>, clock: Arc<NodeClock>, mut queue: mpsc::Receiver<String>) {
    let mut requested = Vec::new();
    while queue.recv_many(&mut requested, SLOTS).await > 0 {
        let written = directory_setting::change(&host, SETTING, Instant::now() + WRITE_TIMEOUT, |directory| {
            // With a wrong clock, surfaces that are in use could lose their slots.
            let records_days = clock.trusted();
            let mut list = surface_list::names(directory);
            list.enter(&requested, records_days.then(|| surface_list::day(clock.agreed_ms())));
            Ok::<_, SettingError>((list.encode_to_vec(), ()))
        });
        if let Err(error) = written.await {
            tracing::debug!(%error, "surfaces could not be entered in the directory's list yet");
        }
        requested.clear();
    }
}
