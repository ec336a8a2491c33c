//! Andante scores promoted tracks for music recommendation services and paces the budget of every campaign.
//!
//! This crate contains the program `andante`, the [`client`] library, the API's messages in [`v1`], and the user's
//! guide in [`docs`]. Set `default-features = false` to build the library without the server.

pub mod docs;

pub use andante_api::v1;
pub use andante_client as client;
