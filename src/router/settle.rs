//! Takes outcomes to the leader of their shard. The outcomes of a patient report, whose caller allows a delay, first wait
//! in the [`Collector`].

mod collector;
mod settler;

pub(crate) use self::{
    collector::Collector,
    settler::{PeerAnswerer, Settler},
};
