//! Former names of items in [`crate::cell`] and [`crate::shard`], for the crates that still use them.
#![allow(missing_docs)]

use std::sync::Arc;

pub use crate::{
    cell::{Cell, HolderState as Life, ScoreQuery, track_key},
    shard::{BookMachine, BookObserver, CellObserver, Role, Shard},
};

pub mod block {
    pub use crate::cell::Block;
}

pub mod side {
    pub use crate::cell::{LEADER_SILENCE_MS as OWNER_SILENCE_MS, LocalShard as ShardSide};
}

impl Shard {
    pub fn scores(&self) -> bool {
        self.hosts_actors()
    }
}

impl Cell {
    pub fn life(&self) -> Life {
        self.state()
    }

    pub fn begin(&self, epoch: u64) {
        self.tokens().begin(epoch);
    }

    pub fn install(&self, block: block::Block) {
        self.tokens().install(block);
    }

    pub fn block(&self) -> Option<Arc<block::Block>> {
        self.tokens().block()
    }
}
