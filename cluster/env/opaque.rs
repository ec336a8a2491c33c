//! Hides a large type from the compiler's checks for `Send` and `Sync`.

use std::{borrow::Borrow, ops::Deref};

/// A boxed value whose fields the compiler does not visit when it proves that a future is `Send`.
///
/// The compiler repeats that proof for every boxed async function, over all types that the function can reach. From a
/// node, these are thousands, and the proofs took almost half of the server's build time.
pub struct Opaque<T>(Box<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    /// Boxes a value.
    pub fn new(value: T) -> Self {
        Self(Box::new(value))
    }
}

impl<T: Default + Send + Sync + 'static> Default for Opaque<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}
