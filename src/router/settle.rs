//! Takes outcomes to the leader of their shard. Patient ones first wait in the [`Collector`].

mod collector;
mod settler;

pub(crate) use self::{
    collector::Collector,
    settler::{PeerAnswerer, Settler},
};
