//! Files with campaigns: JSON in any layout, or a table. Which one it is, the content says.

use std::{collections::HashSet, path::Path};

use andante_api::{
    settings::{Kind, SETTINGS},
    v1::CampaignSpec,
};
use andante_client::Client;
use andante_files::{
    json::Document,
    sheet::{Choice, Sheet},
};
use andante_formats::value;

use super::sheet::{self, Findings, Reading};
use crate::{
    failure::{Failure, NOT_FOUND},
    input::unread,
    isrcs,
    json::{self, Given},
    look::first_of,
    output::Output,
    time,
};

/// The most further lines that an error lists.
const LINES_NAMED: usize = 20;
/// Largest file with names: millions of them.
const NAMES_BYTES_MAX: u64 = 64 << 20;
/// The most lines of an error. It may quote a cell with any number of line breaks.
const ERROR_LINES_MAX: usize = 40;

/// Hands over each campaign of a file, or of standard input for `-`, even if a later one is wrong. Only the text stays
/// in memory.
pub fn each(path: &Path, bytes_max: u64, reading: &Reading, take: impl FnMut(Given)) -> anyhow::Result<Findings> {
    let sheet = andante_files::sheet::read(path, bytes_max, &reading.choice()).map_err(unread)?;
    each_of(sheet, path, reading, time::command_ms(), usize::MAX, take)
}

/// Like [`each`], for a file that has been read. `path` only names it in errors, and may be empty. Offsets count from
/// `now_ms`. Reading stops after `records_max` records.
pub fn each_of(
    sheet: Sheet,
    path: &Path,
    reading: &Reading,
    now_ms: u64,
    records_max: usize,
    take: impl FnMut(Given),
) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let note = sheet.note.clone();
    note.iter().for_each(|note| findings.note("file", 0, || note.clone()));
    let tidied = |campaign: Result<Given, String>| {
        let mut campaign = campaign?;
        tidy(&mut campaign.spec).map_err(|(field, why)| format!("line {}, {field}: {why}", campaign.line))?;
        if campaign.spec.time_zone.is_empty() && !campaign.fields.iter().any(|field| field == "time_zone") {
            campaign.spec.time_zone = reading.time_zone.clone().unwrap_or_default();
        }
        Ok(campaign)
    };
    let read = if is_table(&sheet.text) {
        sheet::campaigns(sheet, reading, now_ms, &mut findings)
            .and_then(|campaigns| json::each(campaigns.take(records_max).map(tidied), take))
    } else {
        findings.file_names = json::setting_names();
        let document = Document::new(&sheet.text);
        json::campaigns(&document, moment(reading.time_zone.as_deref(), now_ms))
            .and_then(|campaigns| json::each(campaigns.take(records_max).map(tidied), take))
    };
    // The cause may be the sheet that was chosen.
    read.map_err(|why| wrong(path, &note.iter().fold(why, |why, note| format!("{why}\nnote: {note}"))))?;
    Ok(findings)
}

/// Reads a start or an end in JSON. A time without a zone is in the campaign's own zone, or else in this one.
fn moment(zone: Option<&str>, now_ms: u64) -> impl Fn(Option<&str>, &str, &str) -> Result<u64, String> {
    move |own, field, text| {
        let zone = own.or(zone).ok_or("Add the key time_zone, or use --time-zone");
        sheet::read_time(text, zone, field == "end_ms", now_ms)
    }
}

/// Makes equal what means the same: markets have capitals, surfaces have none, and no restriction is `all`.
///
/// # Errors
/// A field with the reason, if `all` stands beside other entries. The campaign would promote where nobody wants it.
pub fn tidy(spec: &mut CampaignSpec) -> Result<(), (&'static str, String)> {
    spec.markets.iter_mut().for_each(|market| market.make_ascii_uppercase());
    spec.surfaces.iter_mut().for_each(|surface| surface.make_ascii_lowercase());
    for setting in SETTINGS {
        let Kind::Targets(list) = setting.kind else { continue };
        let field = setting.field;
        let list = list.of_mut(spec);
        if !list.iter().any(|entry| entry.eq_ignore_ascii_case("all")) {
            continue;
        }
        if let Some(other) = list.iter().find(|entry| !entry.eq_ignore_ascii_case("all")) {
            let why = format!("`all` and {other:?} contradict each other. Write either `all` or a list of {field}");
            return Err((field, why));
        }
        list.clear();
    }
    Ok(())
}

/// Returns what was skipped or interpreted in a file, after checking that its ids fit their ISRCs and that its amounts
/// are in the cluster's currency.
pub async fn notes(client: &Client, findings: &Findings) -> anyhow::Result<Vec<String>> {
    if let Some(((line, why), others)) = isrcs::conflicts(client, &findings.isrcs).await?.split_first() {
        let mut message = format!("line {line}: {why}");
        if !others.is_empty() {
            let lines: Vec<String> = others.iter().map(|(line, _)| line.to_string()).collect();
            message += &format!(". These lines have the same fault: {}", first_of(&lines, LINES_NAMED));
        }
        return Err(Failure::usage(message).into());
    }
    let mut notes = findings.notes();
    let Some(sign) = &findings.currency else { return Ok(notes) };
    match client.server_info().await?.currency.as_str() {
        "" => {
            notes.push(format!("the amounts are in {sign}. The cluster has no named currency, so this was not checked"))
        }
        currency if sheet::may_be_same(sign, currency) => {
            notes.push(format!("the amounts in {sign} were read as {currency}"))
        }
        currency => {
            let why = format!(
                "the file's amounts are in {sign}, but the cluster's currency is {currency}. Convert them first"
            );
            return Err(Failure::usage(why).into());
        }
    }
    Ok(notes)
}

/// Says that a file has only so many campaigns of a list: whoever copies a cluster with it would lose the others.
pub fn warn_of_cut(campaigns: usize, output: Output) {
    output.note(format_args!("warning: {}", why_cut(campaigns)));
}

/// The warning of [`warn_of_cut`].
pub fn why_cut(campaigns: usize) -> String {
    format!(
        "the file is incomplete, because `campaign list` stopped at its limit of {campaigns}. Use `campaign export` \
         to get all campaigns"
    )
}

/// The names of campaigns in a file: one a line, or those of a file with campaigns. Each once, at least one.
pub fn names(path: &Path, output: Output) -> anyhow::Result<Vec<String>> {
    let sheet = andante_files::sheet::read(path, NAMES_BYTES_MAX, &Choice::default()).map_err(unread)?;
    let text = &sheet.text;
    let read = if !is_table(text) {
        // Only the names matter, so any zone will do.
        let document = Document::new(text);
        json::campaigns(&document, moment(Some("UTC"), time::command_ms())).and_then(json::all).map(|campaigns| {
            if campaigns.iter().any(|campaign| campaign.is_cut) {
                warn_of_cut(campaigns.len(), output);
            }
            campaigns.into_iter().map(|campaign| campaign.spec.name).collect()
        })
    } else if text.contains([',', ';', '\t', '"']) {
        sheet::names(sheet)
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
    let lines: Vec<_> = why.lines().take(ERROR_LINES_MAX).map(crate::look::shortened).collect();
    let place = if path.as_os_str().is_empty() { String::new() } else { format!("{}: ", path.display()) };
    Failure::usage(place + &lines.join("\n"))
}

/// An empty file is one of JSON lines: without any campaign.
fn is_table(text: &str) -> bool {
    !matches!(text.trim_start().chars().next(), Some('{' | '[') | None)
}

#[cfg(test)]
mod tests {
    use andante_testkit::texts::VALUE;
    use proptest::prelude::*;

    use super::*;

    fn file(name: &str, text: &str) -> (tempfile::TempDir, std::path::PathBuf) {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join(name);
        std::fs::write(&path, text).expect("writes");
        (dir, path)
    }

    fn read(path: &Path) -> anyhow::Result<Vec<Given>> {
        let mut campaigns = Vec::new();
        each(path, 1_000, &Reading::default(), |campaign| campaigns.push(campaign)).map(|_| campaigns)
    }

    #[test]
    fn the_content_says_what_a_file_is() {
        for text in ["name,markets\nc,se;no\n", "{\"name\": \"c\", \"markets\": [\"SE\", \"NO\"]}"] {
            let (_dir, path) = file("campaigns.txt", text);
            let campaigns = read(&path).expect("reads");
            assert_eq!(campaigns[0].spec.markets, ["SE", "NO"], "{text}");
        }
        let (_dir, path) = file("campaigns.txt", "name,markets\nc,all\nd,all; se\n");
        let error = read(&path).expect_err("contradicts itself").to_string();
        assert!(error.contains("line 3, markets: `all` and \"SE\" contradict each other"), "{error}");
        let (_dir, path) = file("empty.csv", "\n");
        assert!(read(&path).expect("reads").is_empty());
    }

    #[test]
    fn offsets_count_from_the_time_that_the_caller_gives() {
        for text in ["name,end\nc,+1s\n", r#"{"name": "c", "end_ms": "+1s"}"#] {
            let sheet = Sheet::from(text.to_owned());
            let mut ends_ms = Vec::new();
            each_of(sheet, Path::new("f"), &Reading::default(), 5_000, 1, |given| ends_ms.push(given.spec.end_ms))
                .expect("reads");
            assert_eq!(ends_ms, [6_000], "{text}");
        }
    }

    #[test]
    fn a_plain_date_in_json_is_in_the_campaigns_zone_or_else_in_that_of_the_option() {
        let flight = |own: &str, time_zone: Option<&str>| {
            let text = format!(r#"{{"start_ms": "2027-03-01", "end_ms": "2027-03-01", "time_zone": "{own}"}}"#);
            let reading = Reading { time_zone: time_zone.map(str::to_owned), ..Reading::default() };
            let mut shown = None;
            let show = |given: Given| shown = Some([given.spec.start_ms, given.spec.end_ms].map(time::show).join(" "));
            let read = each_of(Sheet::from(text), Path::new("f"), &reading, 5_000, 1, show);
            read.map_or_else(|error| error.to_string(), |_| shown.unwrap_or_default())
        };
        assert_eq!(flight("Asia/Tokyo", Some("UTC")), "2027-02-28T15:00:00Z 2027-03-01T15:00:00Z");
        assert_eq!(flight("", Some("UTC")), "2027-03-01T00:00:00Z 2027-03-02T00:00:00Z");
        assert!(flight("", None).ends_with("has no time zone. Add the key time_zone, or use --time-zone"));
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

    fn of_text(text: &str) -> Result<Vec<Given>, String> {
        let sheet = Sheet::from(text.to_owned());
        let mut campaigns = Vec::new();
        let read = each_of(sheet, Path::new("f"), &Reading::default(), 5_000, usize::MAX, |one| campaigns.push(one));
        read.map(|_| campaigns).map_err(|error| error.to_string())
    }

    /// Recursion would overflow the stack here, and quadratic work would take many minutes.
    #[test]
    fn long_repetitions_are_read_in_one_pass() {
        let apostrophes = "'".repeat(200_000);
        let owner = |cell: &str| of_text(&format!("name,owner\na,{cell}")).expect("reads").remove(0).spec.owner;
        assert!(owner(&format!("{apostrophes}x")) == format!("{apostrophes}x"));
        assert!(owner(&format!("'{apostrophes}=x")) == format!("{apostrophes}=x"));

        let error = of_text(&format!("name,end{}\n", "utc".repeat(100_000))).expect_err("the column is unknown");
        assert!(error.starts_with("f: the column \"endutcutc"), "{error}");

        let labels: String = (0..120_000).map(|number| format!("k{number};")).collect();
        assert_eq!(of_text(&format!("name,labels\na,{labels}")).expect("reads")[0].spec.labels.len(), 120_000);
    }

    #[test]
    fn an_error_stays_short_whatever_it_quotes() {
        let name = format!("\"a{}b\"", "\n".repeat(10_000));
        let error = of_text(&format!("{name},{name}\n")).expect_err("the column comes twice");
        assert!(error.contains("the header names") && error.lines().count() <= ERROR_LINES_MAX, "{}", error.len());
    }

    proptest! {
        #[test]
        fn any_value_of_any_setting_is_read_or_refused_with_its_line(value in VALUE) {
            for (field, _) in json::setting_names().iter().filter(|(field, _)| field != "name") {
                let table = format!("name,{field}\na,\"{value}\"");
                let json = format!("\n{}", serde_json::json!({field: value}));
                for error in [table, json].iter().filter_map(|text| of_text(text).err()) {
                    prop_assert!(error.starts_with("f: line 2, "), "{error}");
                }
            }
        }
    }
}
