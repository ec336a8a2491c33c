//! Tests of whole nodes and clusters inside one process.

mod allocation;
mod api;
mod audience;
mod bids;
mod broken_links;
mod build_slate;
mod caps;
mod cluster_router;
mod connections;
mod explain;
mod feed;
mod forecasts;
mod guardrails;
mod holders;
mod leadership;
mod lists;
mod mutants;
mod news;
mod node;

mod batching;
mod overload;
mod owners;
mod partition;
mod register;
mod reports;
mod scores;
mod shares;
mod slates;
mod status;
mod tables;
mod upgrade_gate;
