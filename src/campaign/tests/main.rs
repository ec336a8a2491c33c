//! The book of a shard, from outside: properties against an independent model, stories, and the core's purity.

mod accountant;
mod accounts;
mod archive;
mod backup;
mod cuts;
mod driver;
mod feed;
mod history;
mod late;
mod lift;
mod limits;
mod loss;
mod model;
mod ops;
mod opt_in_parts;
mod periods;
mod plans;
mod plays;
mod properties;
mod purity;
mod recorded;
mod register;
mod rights;
mod stage;
mod stories;
