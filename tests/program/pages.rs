//! The pages of the manual: README.md, and every Markdown file beside the code and in `deploy/`.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::LazyLock,
};

/// One page.
#[derive(Debug)]
pub(crate) struct Page {
    /// From the repository's root.
    pub(crate) path: String,
    /// Its text.
    pub(crate) text: String,
}

/// All pages.
pub(crate) static PAGES: LazyLock<Vec<Page>> = LazyLock::new(|| {
    let mut found = vec![repository("README.md")];
    [".github", "chaos", "cluster", "deploy", "src", "tests"]
        .iter()
        .for_each(|folder| find(&repository(folder), &mut found));
    found.sort();
    let page = |path: &PathBuf| Page {
        path: path.strip_prefix(repository("")).expect("is below the root").display().to_string(),
        text: fs::read_to_string(path).expect("reads"),
    };
    found.iter().map(page).collect()
});

/// The path of a file of the repository on this machine.
pub(crate) fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

fn find(folder: &Path, found: &mut Vec<PathBuf>) {
    for path in fs::read_dir(folder).expect("lists").map(|entry| entry.expect("an entry").path()) {
        if path.is_dir() {
            find(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
}
