//! Assigns a stable share of listeners to the hold-out group.

use super::ClaimOptions;

/// The listeners who get no promotion, so that [`Client::lift`](super::Client::lift) can compare the others with them.
/// The default holds out nobody and measures nothing.
///
/// ```
/// use andante_client::HoldOut;
///
/// let hold_out = HoldOut::new(0.1, "")?;
/// assert!(hold_out.claim_options("anna").measures_lift);
/// assert_eq!(hold_out.claim_options("anna").hold_out, hold_out.contains("anna"));
/// # Ok::<(), andante_client::InvalidShare>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HoldOut {
    share: f64,
    salt: String,
}

/// A hold-out share is out of range.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
#[error("the hold-out share must be at least 0 and below 1, such as 0.1 for 10 %, but is {0}")]
pub struct InvalidShare(f64);

impl HoldOut {
    /// Holds out this share of all listeners. The salt may be empty. Another salt, such as the name of a new
    /// experiment, selects other listeners. With the same salt, a larger share contains all of a smaller one.
    ///
    /// # Errors
    /// The share is not at least 0 and below 1.
    pub fn new(share: f64, salt: impl Into<String>) -> Result<Self, InvalidShare> {
        if !(0.0..1.0).contains(&share) {
            return Err(InvalidShare(share));
        }
        Ok(Self { share, salt: salt.into() })
    }

    /// Whether this listener is held out.
    pub fn contains(&self, listener_id: &str) -> bool {
        andante_api::hold_out::contains(self.share, &self.salt, listener_id)
    }

    /// The options for every claim of this listener. With a share above 0, the claims of both groups count for lift.
    pub fn claim_options(&self, listener_id: &str) -> ClaimOptions {
        let hold_out = self.contains(listener_id);
        let measures_lift = self.share > 0.0;
        ClaimOptions { hold_out, measures_lift, hold_out_share: self.share, ..ClaimOptions::default() }
    }
}
