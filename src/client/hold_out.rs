//! Assigns a stable share of listeners to the hold-out group.

/// The listeners who get no promotion, so that [`Client::lift`](super::Client::lift) can compare the others with them.
/// The default holds out nobody and measures nothing.
///
/// ```
/// use andante_client::HoldOut;
///
/// let hold_out = HoldOut::new(0.1, "")?;
/// let group = if hold_out.contains("anna") { "held out" } else { "promoted" };
/// # Ok::<(), andante_client::InvalidShare>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HoldOut {
    pub(super) share: f64,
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
}
