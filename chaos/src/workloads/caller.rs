//! A careful caller, who makes one call at a time and repeats it until its result is known.

use std::{cell::Cell, fmt::Debug, time::Duration};

use andante_api::reason;
use andante_base::rpc::Method;
use prost_types::FieldMask;
use tokio::time::{Instant, sleep_until};
use tonic::Status;
use tonic_types::StatusExt as _;

use crate::world::{
    client::{Client, Purpose},
    rpc::{Route, Rpc},
};

const DEADLINE: Duration = Duration::from_secs(5);
const RETRY_MS: u64 = 300;
/// The cluster has this time for work that it does by itself, such as closing a month.
const EXPECTED_WITHIN_MS: u64 = 120_000;
/// The caller changes to another node after an error, and before one call in this many.
const MOVES_ONE_IN: u64 = 6;

/// A result, or the promise that is broken.
pub(super) type Checked<T = ()> = Result<T, String>;

pub(super) struct Caller<'a> {
    pub(super) client: &'a Client,
    /// The position of the node that it calls.
    node: Cell<usize>,
    stays: bool,
    token: Option<String>,
}

impl<'a> Caller<'a> {
    /// A caller who may do everything.
    pub(super) fn new(client: &'a Client) -> Self {
        Self { client, node: Cell::new(client.any_node()), stays: false, token: None }
    }

    /// A caller with an access token.
    pub(super) fn with_token(client: &'a Client, token: String) -> Self {
        Self { token: Some(token), ..Self::new(client) }
    }

    /// One caller for each node, who calls no other node.
    pub(super) fn at_each_node(&self) -> impl Iterator<Item = Self> {
        let client = self.client;
        client.nodes.iter().map(move |node| Self {
            client,
            node: Cell::new(*node),
            stays: true,
            token: self.token.clone(),
        })
    }

    /// Returns the response or the refusal. The time limits of the run bound the attempts.
    pub(super) async fn ask<Q: Rpc>(&self, request: &Q) -> Result<Q::Response, Status> {
        loop {
            let deadline = Instant::now() + DEADLINE;
            match self.client.call_by(self.route(), DEADLINE, request).await {
                Err(status) if is_transient(&status) => self.prepare_retry(Q::METHOD, &status, deadline).await,
                answer => {
                    self.client.failures.lock().remove(Q::METHOD.name());
                    return answer;
                }
            }
        }
    }

    /// Makes a call that must not be refused.
    pub(super) async fn get<Q: Rpc>(&self, request: &Q) -> Checked<Q::Response> {
        self.ask(request).await.map_err(|status| refused(Q::METHOD, &status))
    }

    /// Makes a call about something that may not exist, as after an attempt whose answer was lost.
    pub(super) async fn find<Q: Rpc>(&self, request: &Q) -> Checked<Option<Q::Response>> {
        match self.ask(request).await {
            Ok(response) => Ok(Some(response)),
            Err(status) if status.code() == tonic::Code::NotFound => Ok(None),
            Err(status) => Err(refused(Q::METHOD, &status)),
        }
    }

    /// Reads a value until it is the expected one.
    pub(super) async fn expect<T: PartialEq + Debug>(
        &self,
        what: &str,
        expected: T,
        mut read: impl AsyncFnMut() -> Checked<T>,
    ) -> Checked {
        let until_ms = self.client.true_ms() + EXPECTED_WITHIN_MS;
        loop {
            let found = read().await?;
            if found == expected || self.client.true_ms() > until_ms {
                return equal(what, &found, &expected);
            }
            self.client.pause(RETRY_MS).await;
        }
    }

    fn route(&self) -> Route {
        if self.client.dice.one_in(MOVES_ONE_IN) {
            self.change_node();
        }
        let purpose = if self.token.is_some() { Purpose::Label } else { Purpose::Calls };
        Route { channel: self.client.channel(self.node.get(), purpose), token: self.token.clone() }
    }

    fn change_node(&self) {
        if !self.stays {
            self.node.set(self.client.any_node());
        }
    }

    async fn prepare_retry(&self, method: Method, status: &Status, deadline: Instant) {
        self.client.failures.lock().insert(method.name().to_owned(), status.message().to_owned());
        if method.writes() && reason_of(status).is_empty() {
            // The node may still be working on the write, which must not overtake the caller's next one.
            sleep_until(deadline).await;
        }
        self.change_node();
        self.client.pause(RETRY_MS).await;
    }
}

/// The reason that a node has given for an error. It is empty if the error does not come from a node.
pub(super) fn reason_of(status: &Status) -> String {
    status.get_details_error_info().map(|info| info.reason).unwrap_or_default()
}

fn is_transient(status: &Status) -> bool {
    use reason::{BROKEN_CALL, DEADLINE, DRAINING, NODE_FULL, OVERLOADED, UNAVAILABLE, UNKNOWN_FATE};
    matches!(
        &*reason_of(status),
        "" | BROKEN_CALL | DEADLINE | DRAINING | NODE_FULL | OVERLOADED | UNAVAILABLE | UNKNOWN_FATE
    )
}

fn refused(method: Method, status: &Status) -> String {
    format!("{} was refused with {}: {}", method.name(), reason_of(status), status.message())
}

/// Compares a value with the expected one.
pub(super) fn equal<T: PartialEq + Debug>(what: &str, found: &T, expected: &T) -> Checked {
    if found == expected { Ok(()) } else { Err(format!("{what}: found {found:?}, but expected {expected:?}")) }
}

/// An update mask with these fields.
pub(super) fn mask(fields: &[&str]) -> Option<FieldMask> {
    Some(FieldMask { paths: fields.iter().map(ToString::to_string).collect() })
}
