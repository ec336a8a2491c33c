//! Decides which boosted candidates enter a slate, and which tracks they displace.
//!
//! The slate without promotion is the *organic* one. The candidate with the highest boosted value displaces the least
//! relevant organic track that is not protected, the next candidate displaces the next track, and so on. A candidate's
//! *cutoff* is the value that it must beat after all other boosts.
//!
//! A winner takes the position of a displaced track, so that no other track moves down. Pinned tracks take no part.
//!
//! Paid campaigns compete as if no opt-in existed. Opt-ins then compete in a second round for the tracks that are left.
//!
//! If the ranker's own model has made a *proposal*, it has already judged the boosts. Only the tracks that it has dropped can
//! then be displaced, and a candidate need not beat them.

mod contest;
mod organic;
mod outcome;
mod proposal;

pub use self::{
    contest::Contest,
    organic::{Organic, SlateRule, counted_from},
    outcome::Displacement,
};

#[cfg(test)]
mod tests;
