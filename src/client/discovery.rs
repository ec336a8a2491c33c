//! Finds the nodes behind the configured addresses, and tells new calls when enough of them have answered.
//!
//! A name with one IP address is one node. Once a name has several, each of them is a node of its own, so that calls and
//! health checks reach all of them.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use andante_env::CallerEnv;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    channel::{self, CONNECT_TIMEOUT, Head, Service},
    config::{Address, ConfigError},
    credentials::Trust,
    health,
    pool::{Endpoint, Pool},
};

/// The time between two lookups of a name.
const LOOK_UP_EVERY: Duration = Duration::from_secs(10);

type Task = AbortOnDropHandle<()>;

/// How much a new client knows of its nodes. It only grows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Discovered {
    /// Any node may still be frozen or cut off.
    Nobody,
    /// One node serves, which is enough for a score.
    One,
    /// Most nodes have named the same cluster, or no further answer is awaited. Reads and writes need this.
    Enough,
}

/// The nodes of a client.
pub(super) struct Nodes {
    pub(super) pool: Pool,
    pub(super) discovered: watch::Sender<Discovered>,
    opener: Opener,
    /// The names whose first lookup has not ended.
    unresolved: AtomicUsize,
}

/// What it takes to open an endpoint.
pub(super) struct Opener {
    pub(super) env: CallerEnv,
    pub(super) head: Head,
    pub(super) trust: Option<Arc<Trust>>,
}

impl Opener {
    fn open(&self, place: usize, address: &Address, only: Option<SocketAddr>) -> Result<Arc<Endpoint>, ConfigError> {
        let Self { env, head, trust } = self;
        let channel = channel::open(&env.network, address, only, trust.as_ref())
            .map_err(|why| ConfigError::Address { address: address.url(), why })?;
        let url = only.map_or_else(|| address.url(), |only| format!("{} at {}", address.url(), only.ip()));
        let authority = only.map_or_else(|| address.authority(), |only| only.to_string());
        let service = Service::new(channel, head.clone());
        let home = Arc::clone(&head.home);
        Ok(Arc::new(Endpoint::new(place, url, authority, service, home, Arc::clone(&env.clock), Arc::clone(&env.rng))))
    }
}

impl Nodes {
    /// Returns the nodes, and the tasks that follow them until they are dropped.
    pub(super) fn start(opener: Opener, addresses: Vec<Address>) -> Result<(Arc<Self>, Vec<Task>), ConfigError> {
        let open = |(place, address): (usize, &Address)| opener.open(place, address, None);
        let endpoints = addresses.iter().enumerate().map(open).collect::<Result<Vec<_>, _>>()?;
        // With one address there is nothing to choose.
        let has_choice = endpoints.len() > 1;
        endpoints.iter().filter(|_| has_choice).for_each(|endpoint| endpoint.mark_unchecked());
        let nodes = Arc::new(Self {
            pool: Pool::new(endpoints.clone(), Arc::clone(&opener.env.clock), Arc::clone(&opener.env.rng)),
            discovered: watch::Sender::new(Discovered::Nobody),
            opener,
            unresolved: AtomicUsize::new(addresses.iter().filter(|address| address.is_name()).count()),
        });
        nodes.review();
        let follow = |(address, endpoint): (Address, Arc<Endpoint>)| {
            let place = endpoint.place;
            let health = has_choice.then(|| nodes.watch(endpoint));
            if !address.is_name() {
                return health;
            }
            Some(AbortOnDropHandle::new(tokio::spawn(Arc::clone(&nodes).follow_name(address, place, health))))
        };
        let tasks = addresses.into_iter().zip(endpoints).filter_map(follow).collect();
        Ok((nodes, tasks))
    }

    fn watch(self: &Arc<Self>, endpoint: Arc<Endpoint>) -> Task {
        let nodes = Arc::clone(self);
        AbortOnDropHandle::new(tokio::spawn(health::follow(endpoint, move || nodes.review())))
    }

    /// Updates what is [`Discovered`].
    fn review(&self) {
        // The lock of the value puts the reviews in order.
        self.discovered.send_if_modified(|discovered| {
            let all = self.pool.all();
            let is_resolved = self.unresolved.load(Ordering::Relaxed) == 0;
            let are_all_checked = all.iter().all(|endpoint| !endpoint.is_awaited.load(Ordering::Relaxed));
            let now = match self.pool.has_ready() {
                _ if is_resolved && are_all_checked => Discovered::Enough,
                true if is_resolved && self.opener.head.home.has_majority(all.len()) => Discovered::Enough,
                true => Discovered::One,
                false => Discovered::Nobody,
            };
            now > std::mem::replace(discovered, now.max(*discovered))
        });
    }

    /// Keeps one endpoint for each IP address of a name. They replace the endpoint of the name, which is at this place. A
    /// lookup that fails changes nothing.
    async fn follow_name(self: Arc<Self>, address: Address, place: usize, health: Option<Task>) {
        let mut known: BTreeMap<Option<SocketAddr>, (usize, Option<Task>)> = [(None, (place, health))].into();
        for lookup in 0..u64::MAX {
            let found = timeout(CONNECT_TIMEOUT, self.opener.env.network.resolve(&address.authority())).await;
            let found = found.ok().and_then(Result::ok).unwrap_or_default();
            if found.len() > usize::from(known.contains_key(&None)) {
                for ip in &found {
                    let open =
                        |place| self.opener.open(place, &address, Some(*ip)).ok().inspect(|new| new.mark_unchecked());
                    if !known.contains_key(&Some(*ip))
                        && let Some(endpoint) = self.pool.add(open)
                    {
                        known.insert(Some(*ip), (endpoint.place, Some(self.watch(endpoint))));
                    }
                }
                known.retain(|ip, (place, _)| ip.is_some_and(|ip| found.contains(&ip)) || !self.pool.remove(*place));
            }
            if lookup == 0 {
                self.unresolved.fetch_sub(1, Ordering::Relaxed);
            }
            self.review();
            sleep(LOOK_UP_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use andante_env::{Incoming, Io, Network};
    use parking_lot::Mutex;

    use super::*;
    use crate::{Client, ClientConfig};

    /// A name with the last numbers of these addresses. Nobody listens there.
    #[derive(Default)]
    struct Name(Mutex<Vec<u8>>);

    #[tonic::async_trait]
    impl Network for Name {
        async fn connect(&self, _: &str) -> io::Result<Box<dyn Io>> {
            Err(io::ErrorKind::ConnectionRefused.into())
        }

        async fn resolve(&self, _: &str) -> io::Result<Vec<SocketAddr>> {
            Ok(self.0.lock().iter().map(|last| SocketAddr::from(([127, 0, 0, *last], 7400))).collect())
        }

        async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Incoming>> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_nodes_follow_the_addresses_of_their_name() {
        let name = Arc::new(Name::default());
        let env = CallerEnv { network: name.clone(), ..CallerEnv::production() };
        let client = Client::connect(env, ClientConfig::new(["nodes:7400"])).unwrap();
        sleep(LOOK_UP_EVERY / 2).await;
        let many: Vec<u8> = (1..=200).collect();
        for (addresses, expected) in [
            (&[1][..], &[][..]),
            (&[1, 2, 2], &[1, 2][..]),
            (&[], &[1, 2]),
            (&[3], &[3]),
            (&many, &many[..64]),
            (&[7, 201], &[7]),
            (&[7, 201], &[7, 201]),
        ] {
            *name.0.lock() = addresses.to_vec();
            sleep(LOOK_UP_EVERY).await;
            let last = |endpoint: &Arc<Endpoint>| endpoint.url.rsplit_once('.')?.1.parse::<u8>().ok();
            let mut used: Vec<u8> = client.shared.nodes.pool.all().iter().filter_map(last).collect();
            used.sort_unstable();
            assert_eq!(used, expected, "{addresses:?}");
        }
    }
}
