//! The places where backups and exported files are kept: a directory, or a bucket of Amazon S3, a compatible store or
//! Google Cloud Storage.
//!
//! A [`Target`] is such a place. This crate connects to it and stores single files in it. It knows nothing about their
//! content.

mod bucket;
mod credentials;
mod error;
mod folders;
mod listing;
mod objects;
mod service;
mod target;

pub use bucket::{Bucket, failed};
pub use error::StoreError;
pub use listing::OddKeys;
pub use service::BucketOptions;
pub use target::{Target, normalize};
