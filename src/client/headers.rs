//! Headers that the caller adds to its calls.

use std::sync::Arc;

use tonic::metadata::{AsciiMetadataKey, AsciiMetadataValue};

use super::{Client, home::CLUSTER};

/// The client or gRPC sets these headers, and all that begin with `grpc-`.
const RESERVED: [&str; 5] = ["authorization", CLUSTER, "content-type", "te", "user-agent"];

/// A header cannot be sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the header {name:?} is invalid: {why}")]
pub struct InvalidHeader {
    name: String,
    why: &'static str,
}

impl Client {
    /// The same client and connections, with one more header in each call. It is cheap enough to make for every request,
    /// for example to pass on a `traceparent`.
    ///
    /// # Errors
    /// The name is malformed or reserved, or the value is not printable ASCII.
    pub fn with_header(&self, name: &str, value: &str) -> Result<Self, InvalidHeader> {
        let invalid = |why: &'static str| InvalidHeader { name: name.to_owned(), why };
        let key: AsciiMetadataKey = name.parse().map_err(|_| invalid("this is not the name of a text header"))?;
        if RESERVED.contains(&key.as_str()) || key.as_str().starts_with("grpc-") {
            return Err(invalid("the client sets it itself"));
        }
        let value = value.parse::<AsciiMetadataValue>().ok().filter(|_| value.is_ascii());
        let value = value.ok_or_else(|| invalid("its value must be printable ASCII"))?;
        let mut client = self.clone();
        Arc::make_mut(&mut client.headers).insert(key, value);
        Ok(client)
    }
}
