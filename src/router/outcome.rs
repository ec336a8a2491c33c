//! Reports of outcomes, and reversals of billed plays.

mod forecast_counts;
mod funnel;
mod report;
mod reverse;
