//! The interface between the server and the web console, so that neither depends on the other.

use std::sync::Arc;

use andante_cluster::env::Network;

use crate::{access::Person, work::Workload};

/// Builds the pages. Each page must take a place in the node's workload.
pub type Pages = Box<dyn FnOnce(Inside, Arc<Workload>) -> axum::Router + Send + Sync>;

/// Returns the network for one visitor, in which every address leads to this node's API. The calls of a person need no
/// token.
pub type Inside = Box<dyn Fn(Option<Arc<Person>>) -> Arc<dyn Network> + Send + Sync>;
