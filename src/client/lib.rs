//! The client library: how a program calls a cluster.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use andante_client::{BatcherConfig, Client, ClientConfig, HoldOut, OutcomeBatcher, RankRequest, event};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::production(ClientConfig::new(["10.0.0.1:7400", "10.0.0.2:7400", "10.0.0.3:7400"]))?;
//! let outcomes = OutcomeBatcher::new(client.clone(), BatcherConfig::default());
//!
//! // Build a slate of two tracks. If the cluster does not answer, it has no promotion, and `slate.error` says why.
//! let request = RankRequest::new("anna", "radio", "SE", [("other-7", 1.4), ("other-8", 1.0), ("nl-01", 0.9)]);
//! let slate = client.build_slate(&request, 2, &HoldOut::default()).await;
//!
//! for track in &slate.tracks {
//!     // Play the track. If it has a placement, report how the play ended.
//!     if let Some(placement) = &track.placement {
//!         let receipt = outcomes.send(event::played(&placement.token, Duration::from_secs(187)))?;
//!         println!("{:?}", receipt.await?.status);
//!     }
//! }
//! outcomes.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! A ranker that has ordered its slate itself calls [`Client::build_own_slate`] instead. One whose own model should use the
//! promotion scores calls [`Client::build_scored_slate`]. [`Client::with_history`] adds a listener's [`History`] to any of them.
//! [`Client::request_slate`], [`Client::get_scores`] and [`Client::finish_slate`] make the calls with the API's own messages.
//!
//! # Load balancing
//! Any node answers any call. The client has one connection per address, opened at the first call. A node that is
//! draining or cut off from its cluster gets no new calls; a failing one is ejected and probed again. A refused
//! connection costs a call only the time to try the next address.
//!
//! The calls for one listener's slates go to one healthy node, whose memory of its own placements keeps the frequency caps of
//! parallel requests. Every process chooses the same node, also in Python and Java, if it has the same addresses.
//!
//! A client stays with the cluster that it knows. A node that comes back in another one, because its volume is not
//! mounted, gets no calls until it has found its data: the other cluster would refuse outcomes for good. If another
//! cluster is meant, for example after a restore, restart the client.
//!
//! # TLS
//! Nodes beyond the own machine use TLS, with certificates of the cluster's authority ([`ClientConfig::ca_pem`]).
//! [`Authority::presented`] asks a node for that authority's certificate, whose fingerprint has to be compared. If no
//! address can be used because only one side uses TLS or the authority is another one, calls fail at once and say so.
//!
//! A client can follow credentials that change, with [`ClientConfig::reread_token`] and [`ClientConfig::reread_ca`].
//!
//! # Retries
//! The client retries only what is safe, and only until the deadline:
//! - **BuildSlate**, **GetScores** and **FinishSlate** always, within a retry budget. The tokens of a lost reply expire without
//!   billing.
//! - **Report** always: an event counts once per token and kind. Only events without a final result are sent again, and
//!   [`Reported::maybe_applied`] says whether a DUPLICATE may be this call's own.
//! - **Reverse** always, in the same way: a play is credited at most once.
//! - **Reads** always. **Writes** always, with one request id for all attempts; the client makes one if the request has
//!   none. Changes of the cluster's settings need none: they are idempotent. Creating a token and rotating keys are not, so
//!   these calls are not retried after a lost answer.
//!
//! There is no hedging: a second slate would hand out tokens that are never used.

mod attempts;
mod authority;
mod backup;
mod batch;
mod build_slate;
mod campaign;
mod candidates;
mod channel;
mod config;
mod credentials;
mod discovery;
mod error;
pub mod event;
mod feed;
mod forecast;
mod headers;
mod health;
mod history;
mod hold_out;
mod home;
mod itemized;
mod leftovers;
mod opt_in;
mod outage;
mod outcome;
mod pool;
mod request;
mod retry;
mod reversal;
mod scored_slate;
mod slate;
mod slate_calls;
mod throttle;
mod track;
mod with_history;

use std::{
    fmt,
    sync::{Arc, atomic::AtomicBool},
};

use andante_env::CallerEnv;
use andante_env::Opaque;
use tokio_util::task::AbortOnDropHandle;
use tonic::metadata::MetadataMap;

pub use andante_api::{placement_id::of_token as placement_id, v1};
pub use authority::Authority;
pub use batch::{BatcherConfig, OutcomeBatcher, Receipt, SendError};
pub use config::{ADDRESSES_MAX, ClientConfig, ConfigError, Deadlines, Reread};
pub use error::{CallError, Unreached};
pub use feed::{DecisionStream, FeedStream};
pub use headers::InvalidHeader;
pub use history::{History, InvalidHistory};
pub use hold_out::{HoldOut, InvalidShare};
pub use outcome::Reported;
pub use request::RankRequest;
pub use reversal::Reversed;
pub use scored_slate::Scores;
pub use slate::{RankedTrack, Slate};
pub use tokio_util::sync::CancellationToken;
pub use with_history::WithHistory;

use self::{
    channel::Head,
    credentials::{Token, Trust},
    discovery::{Nodes, Opener},
    home::Home,
    outage::Outage,
    pool::SLOTS,
    retry::Budget,
};

/// A client of one cluster. Clones share its connections.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Opaque<Shared>>,
    deadlines: Deadlines,
    fail_fast: bool,
    headers: Arc<MetadataMap>,
}

struct Shared {
    nodes: Arc<Nodes>,
    head: Head,
    budget: Budget,
    outage: Outage,
    has_logged_invalid_candidates: AtomicBool,
    /// Present if the client uses this machine's network, so that another runtime can connect in the same way.
    config: Option<ClientConfig>,
    /// They follow the nodes and their names, and end with the client.
    _tasks: Vec<AbortOnDropHandle<()>>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("addresses", &self.shared.nodes.pool.urls()).finish_non_exhaustive()
    }
}

impl Client {
    /// A client that uses this clock, network and randomness. It connects at the first call. Must be called within a tokio
    /// runtime.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn connect(env: impl Into<CallerEnv>, config: ClientConfig) -> Result<Self, ConfigError> {
        Self::new(Some(env.into()), config, None)
    }

    /// Without `env`, the client uses this machine. `token` replaces the access token of the configuration.
    fn new(env: Option<CallerEnv>, config: ClientConfig, token: Option<Arc<Token>>) -> Result<Self, ConfigError> {
        let kept = env.is_none().then(|| config.clone());
        let env = env.unwrap_or_else(CallerEnv::production);
        let checked = config::check(&config)?;
        let home = Arc::new(Home::new(SLOTS));
        let token = token.unwrap_or_else(|| Arc::new(Token::new(checked.authorization, config.reread_token)));
        let head = Head { token, home };
        let trust = checked.tls.map(|tls| Arc::new(Trust::new(tls, config.reread_ca)));
        let (nodes, tasks) = Nodes::start(Opener { env, head: head.clone(), trust }, checked.addresses)?;
        Ok(Self {
            shared: Arc::new(Opaque::new(Shared {
                nodes,
                head,
                budget: Budget::default(),
                outage: Outage::default(),
                has_logged_invalid_candidates: AtomicBool::new(false),
                config: kept,
                _tasks: tasks,
            })),
            deadlines: config.deadlines,
            fail_fast: config.fail_fast,
            headers: Arc::default(),
        })
    }

    /// A client that uses this machine's clock, network and randomness. See [`Client::connect`].
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn production(config: ClientConfig) -> Result<Self, ConfigError> {
        Self::new(None, config, None)
    }

    /// The same client and connections with other deadlines.
    pub fn with_deadlines(&self, deadlines: Deadlines) -> Self {
        Self { deadlines, ..self.clone() }
    }

    /// The same client and connections with another [`ClientConfig::fail_fast`].
    pub fn with_fail_fast(&self, fail_fast: bool) -> Self {
        Self { fail_fast, ..self.clone() }
    }

    /// Replaces the access token of this client and its clones, for all later calls.
    ///
    /// # Errors
    /// The token is malformed, or the client was created without one.
    pub fn set_token(&self, token: &str) -> Result<(), ConfigError> {
        self.shared.head.token.set(token)
    }

    /// A request id for a write without one: all attempts share it.
    fn new_request_id(&self) -> String {
        format!("client-{:016x}", self.shared.nodes.pool.rng.u64())
    }
}
