//! What the tests of real disks share with those of simulated disks.

pub(crate) mod changes;
pub(crate) mod snapshots;
