//! Tests of the tools through their public functions.

mod caps;
mod demo;
mod fake_node;
mod market;
mod recording;
