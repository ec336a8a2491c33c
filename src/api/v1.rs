//! The wire contract `andante.v1` as Rust types: messages, clients, servers.
#![allow(missing_docs, unreachable_pub, unused_qualifications, clippy::all)]

include!("generated/andante.v1.rs");

/// For gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/andante.v1.binpb");

/// Never shows the token.
impl std::fmt::Debug for CreateTokenResponse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreateTokenResponse").field("access_token", &self.access_token).finish_non_exhaustive()
    }
}

/// Never shows the token.
impl std::fmt::Debug for AddOwnerResponse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AddOwnerResponse").field("access_token", &self.access_token).finish_non_exhaustive()
    }
}

/// Never shows the token.
impl std::fmt::Debug for CreateJoinTokenResponse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreateJoinTokenResponse").field("expires_ms", &self.expires_ms).finish_non_exhaustive()
    }
}

impl WatchDecisionsResponse {
    /// Empties the field `listener` of every record.
    pub fn omit_listeners(&mut self) {
        self.decisions.iter_mut().for_each(|decision| decision.listener.clear());
        self.claims.iter_mut().for_each(|claim| claim.listener.clear());
    }
}
