//! The directory's list of surfaces. A token names its surface by the position in this list, from 1.

use std::sync::Arc;

use andante_cluster::directory::Directory;
use parking_lot::Mutex;
use prost::Message as _;

use crate::records::SurfaceList;

/// The name of the directory's setting.
pub(crate) const SETTING: &str = "surfaces";

/// The names of the surfaces, in the order of their numbers.
pub(crate) fn names(directory: &Directory) -> Vec<String> {
    let stored = directory.settings.get(SETTING).map(|setting| SurfaceList::decode(&*setting.value));
    stored.and_then(Result::ok).unwrap_or_default().names
}

/// Keeps the result of [`names`] until the setting changes.
#[derive(Default)]
pub(crate) struct CachedNames(Mutex<(u64, Arc<[String]>)>);

impl CachedNames {
    pub(crate) fn get(&self, directory: &Directory) -> Arc<[String]> {
        let revision = directory.settings.get(SETTING).map_or(0, |setting| setting.revision);
        let mut cached = self.0.lock();
        if cached.0 != revision {
            *cached = (revision, names(directory).into());
        }
        cached.1.clone()
    }
}
