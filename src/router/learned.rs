//! What the requests teach this node. Nothing here is stored or sent to other nodes by the router.

pub(crate) mod demand;
mod learner;
pub(crate) mod listener_cost;
pub(crate) mod sources;
