//! Tests of whole nodes and clusters inside one process.

mod allocation;
mod api;
mod audience;
mod bids;
mod broken_links;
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
mod node;
mod offers;
mod owners;
mod partition;
mod patience;
mod register;
mod reports;
mod shares;
mod slates;
mod status;
mod tables;
