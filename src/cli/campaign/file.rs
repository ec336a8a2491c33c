//! Files with campaigns: JSON in any layout, or a table. Which one it is, the content says.

use std::{collections::HashSet, path::Path};

use andante_files::{json::Document, value};

use super::sheet;
use crate::{
    failure::{Failure, NOT_FOUND},
    json::{self, Given},
    output::Output,
    spec_args::{read_bounded, tidy},
    wording::FileNames,
};

/// Largest file with names: millions of them.
const NAMES_BYTES_MAX: u64 = 64 << 20;

/// The campaigns of a file, or of standard input for `-`, and what the file calls their settings.
pub(crate) fn read(path: &Path, bytes_max: u64) -> anyhow::Result<(Vec<Given>, FileNames)> {
    let mut campaigns = Vec::new();
    each(path, bytes_max, |campaign| campaigns.push(campaign)).map(|names| (campaigns, names))
}

/// Like [`read`], but hands over each campaign at once, even if a later one is wrong. Only the text stays in memory.
pub(super) fn each(path: &Path, bytes_max: u64, take: impl FnMut(Given)) -> anyhow::Result<FileNames> {
    let text = read_bounded(path, bytes_max)?;
    let tidied = |campaign: Result<Given, String>| {
        let mut campaign = campaign?;
        tidy(&mut campaign.spec).map_err(|why| format!("line {}, {why}", campaign.line))?;
        Ok(campaign)
    };
    let read = if is_table(&text) {
        sheet::campaigns(text).and_then(|(campaigns, names)| json::each(campaigns.map(tidied), take).map(|()| names))
    } else {
        let document = Document::new(&text);
        let read = json::campaigns(&document).and_then(|campaigns| json::each(campaigns.map(tidied), take));
        read.map(|()| json::setting_names())
    };
    Ok(read.map_err(|why| wrong(path, &why))?)
}

/// Says that a file has only so many campaigns of a list: whoever copies a cluster with it would lose the others.
pub(super) fn warn_of_cut(campaigns: usize, output: Output) {
    output.note(format_args!(
        "warning: the file is incomplete, because `campaign list` stopped at its limit of {campaigns}. Use `campaign \
         export` to get all campaigns"
    ));
}

/// The names of campaigns in a file: one a line, or those of a file with campaigns. Each once, at least one.
pub(super) fn names(path: &Path, output: Output) -> anyhow::Result<Vec<String>> {
    let text = read_bounded(path, NAMES_BYTES_MAX)?;
    let read = if !is_table(&text) {
        json::read_campaigns(&text).map(|campaigns| {
            if campaigns.iter().any(|campaign| campaign.is_cut) {
                warn_of_cut(campaigns.len(), output);
            }
            campaigns.into_iter().map(|campaign| campaign.spec.name).collect()
        })
    } else if text.contains([',', ';', '\t']) {
        sheet::names(text)
    } else {
        let lines = text.lines().enumerate().filter(|(i, line)| *i > 0 || !sheet::is_header_of_names(line));
        Ok(lines.map(|(_, line)| value::clean(line)).collect())
    };
    let mut names: Vec<String> = read.map_err(|why| wrong(path, &why))?;
    let mut seen = HashSet::new();
    names.retain(|name| !name.is_empty() && seen.insert(name.clone()));
    if names.is_empty() {
        return Err(Failure::new(NOT_FOUND, format!("{} contains no campaign names", path.display())).into());
    }
    Ok(names)
}

fn wrong(path: &Path, why: &str) -> Failure {
    Failure::usage(format!("{}: {why}", path.display()))
}

/// An empty file is one of JSON lines: without any campaign.
fn is_table(text: &str) -> bool {
    !matches!(text.trim_start().chars().next(), Some('{' | '[') | None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(name: &str, text: &str) -> (tempfile::TempDir, std::path::PathBuf) {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join(name);
        std::fs::write(&path, text).expect("writes");
        (dir, path)
    }

    #[test]
    fn the_content_says_what_a_file_is() {
        for text in ["name,markets\nc,se;no\n", "{\"name\": \"c\", \"markets\": [\"SE\", \"NO\"]}"] {
            let (_dir, path) = file("campaigns.txt", text);
            let (campaigns, _) = read(&path, 1_000).expect("reads");
            assert_eq!(campaigns[0].spec.markets, ["SE", "NO"], "{text}");
        }
        let (_dir, path) = file("campaigns.txt", "name,markets\nc,all\nd,all; se\n");
        let error = read(&path, 1_000).expect_err("contradicts itself").to_string();
        assert!(error.contains("line 3, markets: `all` and \"SE\" contradict each other"), "{error}");
        let (_dir, path) = file("empty.csv", "\n");
        assert!(read(&path, 1_000).expect("reads").0.is_empty());
    }

    #[test]
    fn names_are_read_from_whatever_holds_them() {
        for text in [
            "a\nb\n",
            "\u{feff}a\r\n b \r\n\r\na\r\n",
            "name\na\nb\n",
            "Campaign,Budget\na,what?\nb,\n",
            "{\"name\": \"a\"}\n{\"name\": \"b\"}\n",
        ] {
            let (_dir, path) = file("names", text);
            assert_eq!(names(&path, Output::new(true)).expect("reads"), ["a", "b"], "{text}");
        }
        let (_dir, path) = file("names", "\n");
        assert_eq!(Failure::from(names(&path, Output::new(true)).expect_err("there are none")).exit, NOT_FOUND);
        // The cells of a table without names may be those of other campaigns.
        let (_dir, path) = file("names", "a,b\nc,d\n");
        assert!(names(&path, Output::new(true)).is_err());
    }
}
