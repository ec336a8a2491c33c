//! The modules of a crate do not import each other in a circle, at any depth.
//!
//! An import counts for the two modules at which the paths of the importer and of the imported item part. An import of
//! `a::y::Item` in `a::x::inner` therefore leads from `a::x` to `a::y`. A module may import from its parents and children.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use super::{root, sources, used_paths, without_tests_and_comments};

/// The crates in which two modules may import each other. No crate may have a larger circle.
const WITH_PAIRS: &[&str] = &["src/campaign", "src/tools", "tests/bench"];

/// For each module, the modules that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

#[test]
fn no_modules_of_a_crate_import_each_other_in_a_circle() {
    let mut found = Vec::new();
    let mut importers = 0;
    for folder in source_folders() {
        let name = folder.strip_prefix(root()).expect("below the root").to_str().expect("a name in UTF-8");
        let size_max = if WITH_PAIRS.contains(&name) { 2 } else { 1 };
        let imports = imports_in(&folder);
        importers += imports.len();
        for circle in circles(&imports) {
            if circle.len() > size_max {
                found.push(format!("{name}: {circle:?}"));
            }
        }
    }
    assert!(importers > 300, "the sources moved");
    assert!(
        found.is_empty(),
        "these modules import each other. Move what they share below them:\n{}",
        found.join("\n")
    );
}

#[test]
fn a_circle_has_only_the_modules_that_lead_back_to_each_other() {
    let mut imports = Imports::new();
    for (from, to) in [("top", "a"), ("a", "b"), ("b", "c"), ("c", "a"), ("c", "x"), ("x", "y"), ("y", "x"), ("y", "z")]
    {
        imports.entry(from.to_owned()).or_default().insert(to.to_owned());
    }
    assert_eq!(circles(&imports), BTreeSet::from([BTreeSet::from(["a", "b", "c"]), BTreeSet::from(["x", "y"])]));
}

/// The folder with the sources of each member of the workspace.
fn source_folders() -> Vec<PathBuf> {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("a manifest");
    let (_, members) = manifest.split_once("\nmembers = [").expect("the workspace lists its members");
    let (members, _) = members.split_once(']').expect("the list ends");
    let mut folders = Vec::new();
    for member in members.split_whitespace() {
        let folder = root().join(member.trim_matches(['"', ',']));
        let src = folder.join("src");
        folders.push(if src.is_dir() { src } else { folder });
    }
    folders
}

fn imports_in(folder: &Path) -> Imports {
    let mut files = Vec::new();
    sources(folder, &mut files);
    let mut imports = Imports::new();
    for file in files {
        let name = file.strip_prefix(folder).expect("below the folder").with_extension("");
        let module: Vec<&str> = name.iter().filter_map(|part| part.to_str()).collect();
        let code = without_tests_and_comments(&fs::read_to_string(&file).expect("a source is readable"));
        for used in used_paths(&module, &code) {
            if let Some(at) = module.iter().zip(&used).position(|(own, used)| own != used) {
                imports.entry(module[..=at].join("::")).or_default().insert(used[..=at].join("::"));
            }
        }
    }
    imports
}

/// The groups of modules in which each module imports all others, directly or indirectly.
fn circles(imports: &Imports) -> BTreeSet<BTreeSet<&str>> {
    let mut circles = BTreeSet::new();
    for module in imports.keys() {
        let mut circle = reachable_from(module, imports);
        circle.retain(|other| reachable_from(other, imports).contains(module.as_str()));
        if !circle.is_empty() {
            circles.insert(circle);
        }
    }
    circles
}

/// The modules that a module imports, directly or indirectly.
fn reachable_from<'a>(module: &'a str, imports: &'a Imports) -> BTreeSet<&'a str> {
    let mut reached = BTreeSet::new();
    let mut pending = vec![module];
    while let Some(next) = pending.pop() {
        for imported in imports.get(next).into_iter().flatten() {
            if reached.insert(imported.as_str()) {
                pending.push(imported);
            }
        }
    }
    reached
}
