//! Access control: access tokens with roles, and the server's certificate for clients.
//!
//! - [`AccessToken`]: the text that a caller sends, `andante_<id>_<secret>`. The cluster stores only a hash of the
//!   secret.
//! - [`AccessTable`]: the directory's tokens, parsed. The score path reads it without a lock.
//! - [`Access`]: follows the directory, creates and revokes tokens.
//! - [`Role`], [`Roles`]: what a token allows. Operators may do everything.
//! - [`SignOn`], [`Person`]: a visitor of the console whom a proxy vouches for, and who needs no token.
//! - [`ServerTls`]: the server's certificate, from the cluster's authority or from files, replaced while the server
//!   runs.

mod callers;
mod certificate;
mod first;
mod join;
mod parts;
mod person;
mod role;
mod sign_on;
mod store;
mod table;
mod token;

/// Records in the directory (`andante.access.v1`).
mod proto {
    #![allow(missing_docs, unreachable_pub, unused_qualifications, clippy::all)]
    include!("access/generated/andante.access.v1.rs");
}

pub use certificate::{CertificateSource, ServerTls};
pub use first::OPERATOR_TOKEN_FILE;
pub use parts::token_settings;
pub use person::{PERSON_PREFIX, Person};
pub use role::{Role, Roles};
pub use sign_on::{SignOn, SignOnConfig, SignOnError};
pub use store::{Access, AccessError, NewToken, TOKEN_NAME_BYTES_MAX};
pub use table::{AccessTable, Denied, Grant, TokenInfo};
pub use token::{AccessToken, PREFIX as TOKEN_PREFIX, TokenParseError};
pub use token::{parse_id, show_id};
