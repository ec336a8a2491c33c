//! Lists and opens the files of a directory or a bucket. All of it blocks, so it runs on the reader's thread.

use std::{
    collections::{HashSet, VecDeque},
    fs::{self, File, Metadata},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use andante_file_store::{Bucket, StoreError, Target, failed};
use futures::TryStreamExt as _;
use object_store::{GetOptions, ObjectMeta, ObjectStoreExt as _, path::Path as Key};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use crate::read::content::Content;

/// Each request to a bucket fetches this much.
const BUCKET_BLOCK_BYTES: u64 = 4 << 20;
/// The endings of files that are still being copied, or that only describe other files.
const TEMPORARY: [&str; 13] = [
    ".tmp",
    ".temp",
    ".part",
    ".partial",
    ".filepart",
    ".crdownload",
    ".inprogress",
    "._copying_",
    ".swp",
    "~",
    ".crc",
    ".lock",
    "_$folder$",
];

/// What distinguishes the contents that a name has had.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Version {
    /// The inode, or the object's ETag.
    pub(crate) id: String,
    pub(crate) size: u64,
    pub(crate) modified_ms: u64,
    /// When the file was last written or moved. Unlike `modified_ms`, a copy or a move does not keep it.
    pub(crate) arrived_ms: u64,
}

impl From<&Metadata> for Version {
    fn from(file: &Metadata) -> Self {
        let ms = |s: i64, ns: i64| u64::try_from(s.saturating_mul(1_000).saturating_add(ns / 1_000_000)).unwrap_or(0);
        let modified_ms = ms(file.mtime(), file.mtime_nsec());
        let arrived_ms = ms(file.ctime(), file.ctime_nsec());
        Self { id: file.ino().to_string(), size: file.len(), modified_ms, arrived_ms: arrived_ms.max(1) }
    }
}

impl From<ObjectMeta> for Version {
    fn from(object: ObjectMeta) -> Self {
        let modified_ms = u64::try_from(object.last_modified.timestamp_millis()).unwrap_or(0).max(1);
        Self { id: object.e_tag.unwrap_or_default(), size: object.size, modified_ms, arrived_ms: modified_ms }
    }
}

/// What a listing finds. Names are relative to the source.
pub(crate) enum Found {
    File(String, Version),
    /// Its name does not match the patterns.
    OtherName(String, Version),
    /// It is temporary, or not a regular file.
    Temporary,
    /// It may have plays, but cannot be opened for this reason.
    Unreadable(String, String),
}

/// The folders of one listing.
struct Walk<'a> {
    found: &'a mut dyn FnMut(Found),
    /// The device and the inode of each folder that needs no further visit.
    visited: HashSet<(u64, u64)>,
    /// The linked folders with their names. They come last, so that a folder keeps its own name if it has one.
    links: VecDeque<(PathBuf, String)>,
}

/// A place with files.
pub(crate) struct Shelf {
    pub(crate) target: Target,
    /// The only file, if the user has named one. The target is its directory.
    pub(crate) only: Option<PathBuf>,
    /// Patterns for the names of the files. Without any, all files are read.
    pub(crate) patterns: Vec<String>,
    /// The paths that the run itself writes.
    pub(crate) own: Vec<PathBuf>,
    pub(crate) runtime: Handle,
}

impl Shelf {
    /// Whether a file can still grow while it is visible.
    pub(crate) fn has_growing_files(&self) -> bool {
        matches!(self.target, Target::Directory(_)) && self.only.is_none()
    }

    /// Calls `found` for each file. After an error, some files may be missing.
    pub(crate) fn list(&self, found: &mut dyn FnMut(Found)) -> Result<(), StoreError> {
        match (&self.target, &self.only) {
            (_, Some(path)) => {
                let file = path.metadata().map_err(io_error(path))?;
                found(Found::File(path.display().to_string(), Version::from(&file)));
                Ok(())
            }
            (Target::Directory(root), None) => {
                // A link leads neither to the state nor to a folder that contains the whole source.
                let real = root.canonicalize().map_err(io_error(root))?;
                let barred = real.ancestors().skip(1).chain(self.own.iter().map(PathBuf::as_path));
                let visited = barred.filter_map(|path| path.metadata().ok()).map(|it| (it.dev(), it.ino())).collect();
                let mut walk = Walk { found, visited, links: [(root.clone(), String::new())].into() };
                let mut result = Ok(());
                while let Some((folder, prefix)) = walk.links.pop_front() {
                    result = result.and(self.walk(&folder, &prefix, &mut walk));
                }
                result
            }
            (Target::Bucket(bucket), None) => self.runtime.block_on(self.list_objects(bucket, found)),
        }
    }

    /// Continues after a folder that cannot be read, and returns the first error.
    fn walk(&self, folder: &Path, prefix: &str, walk: &mut Walk<'_>) -> Result<(), StoreError> {
        let entries = match folder.metadata().and_then(|about| Ok((about, fs::read_dir(folder)?))) {
            Ok((about, _)) if !walk.visited.insert((about.dev(), about.ino())) => return Ok(()),
            Ok((_, entries)) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound && !prefix.is_empty() => return Ok(()),
            Err(error) if error.kind() == ErrorKind::PermissionDenied && !prefix.is_empty() => {
                (walk.found)(Found::Unreadable(prefix.to_owned(), error.to_string()));
                return Ok(());
            }
            Err(error) => return Err(io_error(folder)(error)),
        };
        let mut result = Ok(());
        for entry in entries {
            let entry = entry.map_err(io_error(folder))?;
            let path = entry.path();
            let own_name = entry.file_name();
            if self.is_own(&path) {
                continue;
            }
            let own = own_name.to_string_lossy();
            let is_link = entry.file_type().is_ok_and(|kind| kind.is_symlink());
            let name = format!("{prefix}{own}");
            let found = match path.metadata() {
                _ if is_hidden(&own) => Found::Temporary,
                _ if own_name.to_str().is_none() => {
                    Found::Unreadable(name, "its name is not UTF-8, so rename it".into())
                }
                Ok(file) if file.is_file() => self.file(name, Version::from(&file)),
                Ok(other) if !other.is_dir() => Found::Temporary,
                Ok(_) if is_link => {
                    walk.links.push_back((path, name + "/"));
                    continue;
                }
                Ok(_) => {
                    result = result.and(self.walk(&path, &(name + "/"), walk));
                    continue;
                }
                Err(error) if is_link => Found::Unreadable(name, format!("it is a link that leads nowhere ({error})")),
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(error) => {
                    result = result.and(Err(io_error(&path)(error)));
                    continue;
                }
            };
            (walk.found)(found);
        }
        result
    }

    /// Rotation appends a dot or a hyphen and a number to the name of the rejects.
    fn is_own(&self, path: &Path) -> bool {
        let path = path.as_os_str().as_encoded_bytes();
        self.own
            .iter()
            .filter_map(|own| path.strip_prefix(own.as_os_str().as_encoded_bytes()))
            .any(|rest| matches!(rest, [] | [b'.' | b'-', b'0'..=b'9', ..]))
    }

    fn file(&self, name: String, version: Version) -> Found {
        let own = name.rsplit('/').next().unwrap_or_default();
        let is_wanted = self.patterns.is_empty() || self.patterns.iter().any(|pattern| matches(pattern, own));
        if is_wanted { Found::File(name, version) } else { Found::OtherName(name, version) }
    }

    async fn list_objects(&self, bucket: &Bucket, found: &mut dyn FnMut(Found)) -> Result<(), StoreError> {
        let relative =
            |key: &str| key.strip_prefix(bucket.prefix.as_ref()).unwrap_or(key).trim_start_matches('/').to_owned();
        let object_of = |name: String, version| match name.split('/').any(is_hidden) {
            true => Found::Temporary,
            false => self.file(name, version),
        };
        let mut objects = bucket.store.list(Some(&bucket.prefix));
        let mut is_empty = true;
        while let Some(object) = objects.try_next().await.map_err(failed("listing", &bucket.url))? {
            is_empty = false;
            found(object_of(relative(object.location.as_ref()), object.into()));
        }
        for key in bucket.odd_keys.take() {
            let why =
                "its key has an empty part, a control character or a space at its end. Copy it to an ordinary key";
            found(match object_of(relative(&key), Version::default()) {
                Found::File(name, _) => Found::Unreadable(name, why.to_owned()),
                other => other,
            });
        }
        // The prefix may be the key of a single object.
        if is_empty
            && !bucket.prefix.as_ref().is_empty()
            && let Ok(object) = bucket.store.head(&bucket.prefix).await
        {
            found(Found::File(String::new(), object.into()));
        }
        Ok(())
    }

    /// The name of a file in messages and rejects.
    pub(crate) fn shown(&self, name: &str) -> String {
        match &self.target {
            _ if self.only.is_some() => name.to_owned(),
            Target::Directory(root) => root.join(name).display().to_string(),
            Target::Bucket(bucket) => format!("{}/{name}", bucket.url).trim_end_matches('/').to_owned(),
        }
    }

    /// Opens a file that was listed, unless it is gone. A file on a disk may have a newer version by now.
    pub(crate) fn open(&self, name: &str, listed: Version) -> Result<Option<(Content, Version)>, StoreError> {
        let bucket = match &self.target {
            Target::Bucket(bucket) => bucket,
            Target::Directory(root) => {
                let path = self.only.clone().unwrap_or_else(|| root.join(name));
                let file = match File::open(&path) {
                    Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                    file => file.map_err(io_error(&path))?,
                };
                let version = Version::from(&file.metadata().map_err(io_error(&path))?);
                return Ok(Some((Content::of_file(file, &path, version.size), version)));
            }
        };
        let key =
            Key::parse(format!("{}/{name}", bucket.prefix)).map_err(|error| StoreError::Invalid(error.to_string()))?;
        let store = Arc::clone(&bucket.store);
        let runtime = self.runtime.clone();
        let shown = self.shown(name);
        let expected = listed.clone();
        let fetch = move |range: std::ops::Range<u64>| {
            let replaced = || StoreError::Unavailable {
                what: format!("reading {shown}"),
                why: "it was replaced or removed meanwhile".to_owned(),
            };
            let options = GetOptions { range: Some(range.clone().into()), ..GetOptions::default() };
            let fetched = runtime.block_on(async {
                let object = store.get_opts(&key, options).await?;
                Ok((Version::from(object.meta.clone()), object.bytes().await?))
            });
            match fetched {
                Ok((now, bytes))
                    if is_same_object(&now, &expected) && bytes.len() as u64 == range.end - range.start =>
                {
                    Ok(bytes)
                }
                Ok(_) | Err(object_store::Error::NotFound { .. }) => Err(replaced()),
                Err(error) => Err(failed("reading", &shown)(error)),
            }
        };
        Ok(Some((Content::new(listed.size, BUCKET_BLOCK_BYTES, Box::new(fetch)), listed)))
    }
}

/// Some services quote an ETag in a header but not in a listing, and some list none.
fn is_same_object(now: &Version, listed: &Version) -> bool {
    now.size == listed.size && (listed.id.is_empty() || now.id.trim_matches('"') == listed.id.trim_matches('"'))
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> StoreError + '_ {
    |source| StoreError::Io { path: path.to_owned(), source }
}

/// Whether a file or a folder is not part of the log, such as `_SUCCESS`, `_temporary` or `.plays.csv.x8Zq`. A partition
/// such as `_day=1` is.
fn is_hidden(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let is_dotted = name.starts_with('.') && name != "." && name != "..";
    is_dotted
        || name.starts_with('_') && !name.contains('=')
        || name == "lost+found"
        || TEMPORARY.iter().any(|end| lower.ends_with(end))
}

/// In a pattern, `*` stands for any text.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = name.strip_prefix(first).and_then(|name| name.strip_suffix(last));
    between.and_then(|name| middle.split('*').try_fold(name, |name, part| Some(name.split_once(part)?.1))).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_text() {
        for (pattern, expected) in [
            ("*", true),
            ("*.gz", true),
            ("plays*", true),
            ("p*-1*.csv*", true),
            ("plays-12.csv.gz", true),
            ("plays", false),
            ("*.csv", false),
            ("p*csv*12*", false),
            ("plays-12.csv*csv.gz", false),
        ] {
            assert_eq!(matches(pattern, "plays-12.csv.gz"), expected, "{pattern}");
        }
    }
}
