//! The rules for bookings, as pure functions. A node enforces them, and the console and the commands use them to say
//! beforehand what a call would do.
//!
//! - [`validate`], [`spec`] and [`mask`] read requests. [`warnings`] finds settings that are probably mistakes, and
//!   [`review`] combines these four.
//! - [`terms`] decides which settings fit an owner, [`credit`] keeps its bookings within its limits, and [`account`] makes
//!   the entries of its journal. [`level_5`] has the credit rules of that feature level.
//! - [`register`] decides which tracks an owner may promote.
//! - [`advice`] has the remedy for each condition that blocks a delivery.

pub mod account;
pub mod advice;
pub mod credit;
pub mod level_5;
pub mod mask;
pub mod open_budget;
pub mod register;
pub mod review;
pub mod spec;
pub mod standing;
pub mod terms;
pub mod validate;
pub mod warnings;
