//! Headers that the caller adds to its calls.

use std::sync::Arc;

use tonic::{
    Status,
    metadata::{AsciiMetadataKey, AsciiMetadataValue},
};

use super::{Client, home::CLUSTER};

/// The client or gRPC sets these headers, and all that begin with `grpc-`.
const RESERVED: [&str; 5] = ["authorization", CLUSTER, "content-type", "te", "user-agent"];
/// No node accepts more. A node answers far larger headers by closing the connection, which other calls share.
const HEADER_BYTES_MAX: usize = 16 << 10;
/// HTTP/2 counts this much for each header, beside its name and value.
const OVERHEAD_BYTES: usize = 32;

/// A header cannot be sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the header {name:?} is invalid: {why}")]
pub struct InvalidHeader {
    name: String,
    why: &'static str,
}

impl Client {
    /// The same client and connections, with one more header in each call. It is cheap enough to make for every request,
    /// for example to pass on a `traceparent`. A call is refused if these headers have more than 16 KiB together.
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

    /// Refuses added headers that are too large to send.
    pub(super) fn check_headers(&self) -> Result<(), Status> {
        let headers: &http::HeaderMap = (*self.headers).as_ref();
        let bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + OVERHEAD_BYTES).sum();
        if bytes > HEADER_BYTES_MAX {
            let problem = format!("the added headers must have at most {HEADER_BYTES_MAX} bytes, but have {bytes}");
            return Err(Status::invalid_argument(problem));
        }
        Ok(())
    }
}
