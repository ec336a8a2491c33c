//! Tests of the tools through their public functions.

mod backtest;
mod caps;
mod demo;
mod fake_node;
mod market;
mod recording;
mod replay;
