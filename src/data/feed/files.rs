//! Reads and writes files that must be there, and decodes them away from the runtime's threads.

use andante_file_store::Target;
use bytes::Bytes;
use tokio::task::spawn_blocking;

use crate::ExportError;

/// The largest file that is read into memory. It is well above the size of a merged file.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Stores a file unless it exists, and returns whether it is new. The files at `anchors` must exist.
pub(crate) async fn add(target: &Target, path: &str, content: Bytes, anchors: &[&str]) -> Result<bool, ExportError> {
    target.add_file(path, content, anchors).await?.ok_or_else(|| ExportError::Vanished(anchors.join(" or ")))
}

pub(crate) async fn read_whole(target: &Target, path: &str) -> Result<Bytes, ExportError> {
    match target.read_end(path, FILE_BYTES_MAX).await? {
        None => Err(ExportError::Vanished(path.to_owned())),
        Some(file) if file.len() as u64 == FILE_BYTES_MAX => {
            Err(ExportError::damaged(path)(format!("it has {} MiB or more", FILE_BYTES_MAX >> 20)))
        }
        Some(file) => Ok(file),
    }
}

pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    spawn_blocking(work).await.expect("the task does not panic")
}
