//! What the calls of the API do to campaigns, owners, tracks, opt-ins and the feed. The server's handlers only admit a
//! call and pass it here. `andante-rules` has the pure functions that check a request.
//!
//! - [`admission`] prepares every edit of a campaign, and holds it to its owner's terms and credit.
//! - `checks` has the checks that many calls begin with.
//! - The other modules have one subject each.

pub mod accounts;
pub mod admission;
pub mod blocked;
pub mod campaign;
pub mod changes;
mod checks;
pub mod feed;
pub mod forecast;
pub mod import;
pub mod lift;
pub mod opt_in;
pub mod owner;
mod page;
pub mod report;
pub mod resume;
pub mod shown;
mod stopped;
pub mod tokens;
pub mod track;
