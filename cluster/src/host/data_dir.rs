//! A node's data directory: its folders, its lock and its identity file.

use std::{
    fs::{self, File, Permissions, TryLockError},
    io::{self, Write},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use prost::Message;

use crate::{NodeId, host::error::StartError, proto::NodeIdentity, raft::codec::damaged};

/// The newest format of the data directory that programs of a feature level read. They write it once the directory knows
/// their level. Older programs refuse it, because they would misread its logs and records.
///
/// - 1: a single node.
/// - 2: a node that joined a cluster or announced level 2 to the directory: its logs may contain newer commands.
/// - From 3 on: a node that announced that level: its logs and records may contain what came with it.
pub(crate) fn format_of(feature_level: u32) -> u32 {
    feature_level.max(1)
}

pub(crate) const LOG_DIR: &str = "log";
pub(crate) const STATE_DIR: &str = "state";
pub(crate) const SNAPSHOT_DIR: &str = "snapshots";
pub(crate) const OVERFLOW_DIR: &str = "overflow";

const LOCK_FILE: &str = "LOCK";
const IDENTITY_FILE: &str = "identity";
const IDENTITY_TEMPORARY: &str = "identity.new";

/// A data directory, locked for this process until this is dropped.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    /// Unlocked by closing it.
    _lock: File,
}

impl DataDir {
    /// Creates the directory where needed and locks it.
    pub(crate) fn lock(path: &Path) -> Result<Self, StartError> {
        let failed = |source| StartError::Io { what: "data directory", source };
        fs::create_dir_all(path).map_err(failed)?;
        // The data includes the cluster's keys. The volume of a pod belongs to root, who alone can change its mode.
        // Its entries are private all the same, so there is nothing to advise.
        if let Some(error) = make_private(path).err().filter(|error| error.kind() != io::ErrorKind::PermissionDenied) {
            tracing::warn!(%error, "other users may be able to read the data directory. Run `chmod go= {}`", path.display());
        }
        // Otherwise a power loss could remove the whole directory.
        if let Some(parent) = path.canonicalize().map_err(failed)?.parent() {
            File::open(parent).and_then(|parent| parent.sync_all()).map_err(failed)?;
        }
        let lock = File::options().create(true).truncate(false).write(true).open(path.join(LOCK_FILE));
        let lock = lock.map_err(failed)?;
        match andante_storage::lock_file(&lock) {
            Ok(()) => Ok(Self { path: path.to_owned(), _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(StartError::Locked { path: path.to_owned() }),
            Err(TryLockError::Error(e)) => Err(failed(e)),
        }
    }

    /// The directory of a part of the data.
    pub(crate) fn part(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Moves a part that can't be trusted aside for inspection; does nothing if there is no such directory.
    pub(crate) fn quarantine(&self, name: &str, boot_id: u64) -> io::Result<()> {
        let from = self.part(name);
        let to = self.part(&format!("{name}.damaged-{boot_id}"));
        match fs::rename(&from, &to) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(e) => Err(e),
            Ok(()) => {
                tracing::error!(moved_to = %to.display(), "data was moved into quarantine, and the node continues without it");
                File::open(&self.path)?.sync_all()
            }
        }
    }

    /// Reads the identity file; `None` before the first start. Refuses formats that programs of this level can't read.
    pub(crate) fn read_identity(&self, feature_level: u32) -> Result<Option<NodeIdentity>, StartError> {
        let failed = |source| StartError::Io { what: "identity file", source };
        let bytes = match fs::read(self.path.join(IDENTITY_FILE)) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(failed(e)),
        };
        let identity = decode(&bytes).map_err(failed)?;
        let known = format_of(feature_level);
        if identity.format_version > known {
            return Err(StartError::FormatTooNew { found: identity.format_version, known });
        }
        Ok(Some(identity))
    }

    /// Writes the identity file, durably and in one step.
    pub(crate) fn write_identity(&self, identity: &NodeIdentity) -> Result<(), StartError> {
        write_identity(&self.path, identity).map_err(|source| StartError::Io { what: "identity file", source })
    }
}

/// Takes all rights to a directory, and to the entries directly in it, away from other users. The entries are covered
/// too in case the directory's own mode cannot be changed.
fn make_private(dir: &Path) -> io::Result<()> {
    let restrict = |path: &Path| {
        let mode = fs::metadata(path)?.permissions().mode();
        if mode & 0o077 == 0 { Ok(()) } else { fs::set_permissions(path, Permissions::from_mode(mode & !0o077)) }
    };
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // An entry may belong to another user, as `lost+found` does. A link may point to anything.
        if !entry.file_type()?.is_symlink() {
            let _ = restrict(&entry.path());
        }
    }
    restrict(dir)
}

/// Writes the identity file of a directory, durably and in one step.
pub(crate) fn write_identity(dir: &Path, identity: &NodeIdentity) -> io::Result<()> {
    let temporary = dir.join(IDENTITY_TEMPORARY);
    let mut file = File::create(&temporary)?;
    file.write_all(&encode(identity))?;
    file.sync_all()?;
    fs::rename(&temporary, dir.join(IDENTITY_FILE))?;
    File::open(dir)?.sync_all()
}

/// The identity of a node that was never started.
pub(crate) fn new_identity(
    node_id: NodeId,
    cluster_id: [u8; 16],
    shard_count: u32,
    feature_level: u32,
) -> NodeIdentity {
    NodeIdentity {
        format_version: format_of(feature_level),
        node_id,
        boot_id: 0,
        cluster_id: cluster_id.to_vec().into(),
        shard_count,
        formed: false,
        joined: false,
        join_nonce: Bytes::new(),
        gives_up_data: false,
        serve_only: false,
    }
}

/// The identity of a node that has not joined its cluster yet. The join marks it with its level.
pub(crate) fn joining_identity(join_nonce: [u8; 16]) -> NodeIdentity {
    let join_nonce = Bytes::copy_from_slice(&join_nonce);
    NodeIdentity { joined: true, join_nonce, ..new_identity(0, [0; 16], 0, 0) }
}

/// A CRC (4 bytes, little-endian), then the message.
fn encode(identity: &NodeIdentity) -> Vec<u8> {
    let message = identity.encode_to_vec();
    [&crc32fast::hash(&message).to_le_bytes()[..], &message].concat()
}

fn decode(bytes: &[u8]) -> io::Result<NodeIdentity> {
    let (crc, message) = bytes.split_first_chunk::<4>().ok_or_else(|| damaged("the identity file is cut off"))?;
    if crc32fast::hash(message) != u32::from_le_bytes(*crc) {
        return Err(damaged("the identity file's checksum is wrong"));
    }
    NodeIdentity::decode(message).map_err(|e| damaged(format_args!("the identity file does not decode: {e}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_programs_are_kept_away_from_newer_data() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let data = DataDir::lock(dir.path()).expect("locks");
        for (written_by, opened_by, opens) in
            [(1, 1, true), (1, 2, true), (2, 1, false), (2, 2, true), (2, 9, true), (3, 2, false), (3, 3, true)]
        {
            data.write_identity(&new_identity(1, [3; 16], 16, written_by)).expect("writes");
            match data.read_identity(opened_by) {
                Ok(found) => assert!(found.is_some() && opens, "{written_by} {opened_by}"),
                Err(StartError::FormatTooNew { found, known }) => {
                    assert!(!opens && found == written_by && known == opened_by, "{written_by} {opened_by}");
                }
                Err(other) => panic!("{other}"),
            }
        }
    }

    #[test]
    fn every_flipped_byte_of_an_identity_is_found() {
        let identity = NodeIdentity { boot_id: 9, ..new_identity(1, [3; 16], 16, 1) };
        let bytes = encode(&identity);
        assert_eq!(decode(&bytes).expect("decodes"), identity);
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 0x10;
            assert!(decode(&flipped).is_err(), "byte {at}");
        }
        assert!(decode(&bytes[..3]).is_err());
    }
}
