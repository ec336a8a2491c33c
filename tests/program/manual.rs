//! The manual is correct where a test can check it: tables are printed from the code, links and paths lead somewhere.
//!
//! After a change of metrics, configuration keys or exit codes write the tables anew:
//! `ANDANTE_GENERATE=1 cargo test --test program manual`

use std::{collections::BTreeSet, fs, path::Path};

use andante_base::{
    config,
    feature::FEATURE_LEVEL,
    finding,
    metrics::{Description, Metrics},
    settings::{ClusterSettings, Kind},
};
use andante_cli::exit_code;

use crate::pages::{PAGES, Page, repository};

const RECOMMENDED_ALERTS: &str = include_str!("../../deploy/prometheus/recommended-alerts.yaml");
const TESTS_OF_RECOMMENDED_ALERTS: &str = include_str!("../../deploy/prometheus/recommended-alerts.test.yaml");

fn page(path: &str) -> &'static Page {
    PAGES.iter().find(|page| page.path == path).unwrap_or_else(|| panic!("there is no page {path}"))
}

fn cluster_settings() -> String {
    let time = |ms: u64| {
        let units = [(86_400_000, "d"), (60_000, "min"), (1_000, "s")];
        let (size, unit) = units.into_iter().find(|(size, _)| ms > 0 && ms.is_multiple_of(*size)).unwrap_or((1, "ms"));
        format!("{} {unit}", ms / size)
    };
    let rows = ClusterSettings::TABLE.iter().map(|setting| {
        let range = match setting.kind {
            Kind::Time(min, max) => format!("{} to {}", time(min), time(max)),
            Kind::TimeOrNever(min, max) => format!("0, or {} to {}", time(min), time(max)),
            Kind::Window(max) => format!("0 to {}", time(max)),
            Kind::Share | Kind::BySurface => "above 0, up to 1".to_owned(),
            Kind::ShareOrNone => "0 to 1".to_owned(),
            Kind::CountOrNone(max) => format!("0 to {max}"),
            Kind::Switch => "true or false".to_owned(),
            Kind::Zones => "up to 64 zones".to_owned(),
            Kind::Currency => "an ISO 4217 code".to_owned(),
        };
        let default = setting.get(&ClusterSettings::default().with_safe_defaults());
        format!("| `{}` | {default} | {range} | {}. |\n", setting.name, setting.meaning)
    });
    rows.fold("| setting | default | range | meaning |\n|---|---|---|---|\n".to_owned(), |table, row| table + &row)
}

fn node_metrics() -> String {
    let mut table = "| metric | kind | meaning |\n|---|---|---|\n".to_owned();
    for Description { name, kind, help, .. } in Metrics::new().descriptions() {
        let meaning = match ClusterSettings::TABLE.iter().find(|setting| setting.meaning == *help) {
            Some(setting) => format!("The cluster setting `{}`", setting.name),
            None => (*help).to_owned(),
        };
        table += &format!("| `{name}` | {kind} | {meaning}. |\n");
    }
    table
}

fn ingest_metrics() -> String {
    let rows = andante_ingest::METRICS.map(|(name, meaning)| format!("| `{name}` | {meaning}. |\n"));
    format!("| metric | meaning |\n|---|---|\n{}", rows.concat())
}

#[test]
fn tables_are_printed_from_the_code() {
    let tables = [
        ("src/docs/reference/configuration.md", "exit codes", exit_code::markdown()),
        ("src/docs/reference/configuration.md", "configuration", config::markdown()),
        ("src/docs/reference/metrics.md", "metrics", node_metrics()),
        ("src/docs/reference/configuration.md", "cluster settings", cluster_settings()),
        ("src/docs/reference/metrics.md", "metrics of ingest", ingest_metrics()),
    ];
    let write = std::env::var_os("ANDANTE_GENERATE").is_some();
    let mut stale = Vec::new();
    for (path, name, table) in tables {
        let begin = format!("<!-- {name}: begin -->\n");
        let end = format!("<!-- {name}: end -->");
        // A page can have two tables, so it is read again after the first one has been written.
        let text = fs::read_to_string(repository(path)).expect("reads");
        let (before, rest) = text.split_once(&begin).unwrap_or_else(|| panic!("{path} lacks {begin}"));
        let (old, after) = rest.split_once(&end).unwrap_or_else(|| panic!("{path} lacks {end}"));
        if old != table {
            stale.push(path);
            if write {
                fs::write(repository(path), [before, &begin, &table, &end, after].concat()).expect("writes");
            }
        }
    }
    assert!(write || stale.is_empty(), "out of date: {stale:?}; see the head of this file");
}

#[test]
fn every_feature_level_has_its_row() {
    let text = &page("src/docs/operate/upgrade.md").text;
    (1..=FEATURE_LEVEL).for_each(|level| assert!(text.contains(&format!("\n| {level} | ")), "level {level} lacks"));
}

/// What GitHub makes of a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim_start_matches('#').trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

#[test]
fn every_link_leads_somewhere() {
    for Page { path, text } in PAGES.iter() {
        for (link, _) in text.split("](").skip(1).filter_map(|rest| rest.split_once(')')) {
            if link.starts_with("https://") {
                continue;
            }
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let folder = Path::new(path).parent().expect("is a file");
            let target = if file.is_empty() { repository(path) } else { repository("").join(folder).join(file) };
            assert!(target.exists(), "{path}: {link} leads nowhere");
            if !heading.is_empty() {
                let text = fs::read_to_string(target).expect("reads");
                let anchors: BTreeSet<String> = text.lines().filter(|line| line.starts_with('#')).map(anchor).collect();
                assert!(anchors.contains(heading), "{path}: {link} leads to no heading");
            }
        }
    }
}

#[test]
fn the_index_leads_to_every_page_of_the_manual() {
    let index = &page("src/docs/README.md").text;
    for path in PAGES.iter().filter_map(|page| page.path.strip_prefix("src/docs/")).filter(|path| *path != "README.md")
    {
        assert!(index.contains(&format!("]({path})")), "the index lacks {path}");
    }
}

#[test]
fn every_path_that_is_named_exists() {
    let folders = ["src/", "tests/", "cluster/", "chaos/", "deploy/", ".ci/"];
    for Page { path, text } in PAGES.iter() {
        let named = text.split('`').skip(1).step_by(2).filter(|code| folders.iter().any(|f| code.starts_with(f)));
        for name in named.filter(|name| !name.contains([' ', '*', 'N', '{'])) {
            assert!(repository(name).exists(), "{path}: there is no {name}");
        }
    }
}

fn alerts(rules: &str) -> Vec<&str> {
    rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect()
}

#[test]
fn every_alert_has_a_section_and_a_test() {
    let runbook = "src/docs/operate/alerts.md";
    assert!(!alerts(RECOMMENDED_ALERTS).is_empty());
    for alert in alerts(RECOMMENDED_ALERTS) {
        let section = format!("\n### {alert}\n");
        assert!(page(runbook).text.contains(&section), "{alert} has no section in {runbook}");
        let link = format!("runbook: {runbook}#{}\n", alert.to_lowercase());
        assert!(RECOMMENDED_ALERTS.contains(&link), "{alert} does not lead to its section");
        assert!(TESTS_OF_RECOMMENDED_ALERTS.contains(&format!("- alertname: {alert}\n")), "{alert} is not tested");
    }
}

#[test]
fn eight_alerts_cover_every_finding_that_needs_action() {
    use finding::Kind::*;
    assert!(alerts(RECOMMENDED_ALERTS).len() <= 8);
    // Only the command line can find a node of another cluster.
    let notes = [
        OtherCluster,
        FunnelIncomplete,
        AuthorityReplacement,
        TwoNodes,
        UpgradeHeld,
        OlderDefaults,
        ZoneSurvived,
        Uneven,
        BalancerWaits,
    ];
    let watched: BTreeSet<&str> = RECOMMENDED_ALERTS.split(['"', '|']).collect();
    for kind in finding::Kind::ALL {
        let name = kind.name();
        assert_eq!(watched.contains(name), !notes.contains(kind), "{name}");
        let described_in =
            if notes.contains(kind) { "src/docs/reference/nodes.md" } else { "src/docs/operate/alerts.md" };
        assert!(page(described_in).text.contains(&format!("`{name}`")), "{name} is not in {described_in}");
    }
}

#[test]
fn every_metric_that_is_named_exists() {
    let metrics = Metrics::new();
    let mut known: BTreeSet<&str> = metrics.descriptions().iter().map(|metric| metric.name.as_str()).collect();
    known.extend(andante_ingest::METRICS.map(|(name, _)| name));
    let is_for_operators = |page: &&Page| {
        ["deploy/", "src/docs/operate/", "src/docs/reference/"].iter().any(|folder| page.path.starts_with(folder))
    };
    let pages = PAGES.iter().filter(is_for_operators).map(|page| page.text.as_str());
    let words =
        pages.chain([RECOMMENDED_ALERTS]).flat_map(|text| text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
    for metric in words.filter(|word| word.starts_with("andante_")) {
        let name = metric.strip_suffix("_bucket").unwrap_or(metric);
        assert!(known.contains(name), "there is no metric {metric}");
    }
}
