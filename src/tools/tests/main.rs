//! Tests of the tools through their public functions.

mod caps;
mod demo;
mod market;
mod recording;
