//! What the binaries `program` and `system` share. It is no part of andante-testkit, because it needs the built program.
#![allow(dead_code, unused_imports, reason = "each binary uses only a part")]

pub(crate) mod backups;
mod commands;
pub(crate) mod console;
pub(crate) mod desk;
pub(crate) mod kill;
mod mode;
pub(crate) mod plays;
pub(crate) mod probe;
pub(crate) mod slate;
pub(crate) mod workload;

pub(crate) use self::{
    commands::{ANDANTE, Killed, SECRET, andante, files, repository, succeed},
    mode::Mode,
    workload::Workload,
};
