//! The recorded histories. They lie beside the checkout and are no part of the project.

use std::{collections::BTreeMap, fs::File, io::Read};

use andante_testkit::{shared_file, skip::or_skip};
use flate2::read::GzDecoder;

/// The archive's files, by path. Returns `None` if the test must be skipped.
pub(crate) fn files() -> Option<BTreeMap<String, String>> {
    let path = or_skip("the recorded histories", shared_file("data/linearizability_histories.tar.gz"))?;
    let file = File::open(path).expect("the archive can be read");
    let mut archive = tar::Archive::new(GzDecoder::new(file));
    let entries = archive.entries().expect("a tar archive");
    let files = entries.filter_map(|entry| {
        let mut entry = entry.expect("a whole archive");
        let path = entry.path().expect("a path").to_string_lossy().into_owned();
        let mut text = String::new();
        entry.header().entry_type().is_file().then(|| entry.read_to_string(&mut text).expect("text"))?;
        Some((path, text))
    });
    Some(files.collect())
}
