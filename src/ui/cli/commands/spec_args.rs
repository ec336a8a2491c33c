//! A campaign's settings from flags, a file, or both.

use std::path::{Path, PathBuf};

use andante_api::v1::{BaseVersion, BillableKind, CampaignSpec, CampaignState};
use andante_formats::value;
use andante_ui_shared::{
    campaign::{
        file::{self, tidy},
        sheet::{Findings, Reading, read_time},
    },
    failure::Failure,
    json::Given,
    time, typed,
    wording::FileNames,
};

/// Largest file of one campaign's settings: 500 tracks need some 40 KB.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Settings. Without a flag, the file's value counts, then the default (create) or the current value (update).
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct SpecArgs {
    /// Read the settings from a JSON, CSV or Excel file, as written by `campaign get --json` or `campaign export`. Use
    /// `-` for standard input.
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// A name for people, such as "Spring Single". Reports show it beside the name. Default for a new campaign: none.
    #[arg(long, value_name = "TEXT", value_parser = typed::text)]
    display_name: Option<String>,
    /// Who pays for the campaign, such as a record label. Required for a new campaign, unless your access token is
    /// bound to one owner.
    #[arg(long, value_parser = typed::text)]
    owner: Option<String>,
    /// Tags for finding and grouping campaigns, such as genre=folk,lang=sv. Default for a new campaign: none.
    #[arg(long = "tag", value_name = "KEY=VALUE,...")]
    pub(super) labels: Vec<String>,
    /// The ids of the tracks to promote, at most 500. Required for a new campaign.
    #[arg(long = "track", value_name = "ID,...")]
    tracks: Vec<String>,
    /// The surfaces to promote on, such as radio,autoplay,mix. Default for a new campaign: all.
    #[arg(long = "surface", value_name = "SURFACE,...")]
    pub(super) surfaces: Vec<String>,
    /// The countries to promote in, as two-letter codes such as SE,GB. Default for a new campaign: all.
    #[arg(long = "market", value_name = "MARKET,...")]
    pub(super) markets: Vec<String>,
    /// When the campaign starts. Write a time such as 2027-03-01T08:00:00Z or 2027-03-01T08:00[Europe/Stockholm], an
    /// offset from now such as +2h, or milliseconds since 1970. A plain date such as 2027-03-01 needs --time-zone for a
    /// new campaign, and otherwise is in the campaign's zone. Default for a new campaign: now.
    #[arg(long, value_name = "TIME", value_parser = flight_time, allow_hyphen_values = true)]
    start: Option<String>,
    /// When the campaign stops, in the same format as --start and at most 366 days later. A plain date is the
    /// last day. Required for a new campaign.
    #[arg(long, value_name = "TIME", value_parser = flight_time, allow_hyphen_values = true)]
    end: Option<String>,
    /// The total budget, such as 500.00. Required for a new campaign, unless it has --goal-plays.
    #[arg(long, value_name = "AMOUNT", value_parser = typed::money, conflicts_with = "budget_micros")]
    budget: Option<u64>,
    /// The budget in millionths of the currency, instead of --budget. For example, 5000000 means 5.00.
    #[arg(long, value_name = "MICROS", value_parser = typed::budget_micros)]
    budget_micros: Option<u64>,
    /// The price of one billed stream or impression, such as 0.02. Required for a new campaign, unless it has
    /// --goal-plays.
    #[arg(long, value_name = "AMOUNT", value_parser = typed::money, conflicts_with = "price_micros")]
    price: Option<u64>,
    /// The price in millionths of the currency, instead of --price. For example, 20000 means 0.02.
    #[arg(long, value_name = "MICROS", value_parser = typed::price_micros)]
    price_micros: Option<u64>,
    /// The most that the placements of one day may cost, such as 50.00, or `none`. Default for a new campaign: none.
    #[arg(long, value_name = "AMOUNT", value_parser = typed::daily_cap)]
    daily_cap: Option<u64>,
    /// The time zone of the campaign's days, for its daily cap and for reports, such as Europe/Stockholm. Default for a
    /// new campaign: UTC.
    #[arg(long, value_name = "ZONE", value_parser = typed::time_zone)]
    time_zone: Option<String>,
    /// The number of plays to deliver, instead of a budget and a price. Such a campaign bills no money. Default for a
    /// new campaign: none.
    #[arg(long, value_name = "N", value_parser = value::whole)]
    goal_plays: Option<u64>,
    /// The most plays on one day, for a campaign with --goal-plays. Default for a new campaign: 0, which means no cap.
    #[arg(long, value_name = "N", value_parser = value::whole)]
    daily_cap_plays: Option<u64>,
    /// What the owner pays for. This cannot be changed later. Default for a new campaign: stream.
    #[arg(long, value_enum, ignore_case = true)]
    billable: Option<BillableKind>,
    /// How long a play must last to count as a stream. Default for a new campaign: 30s.
    #[arg(long = "min-stream", value_name = "TIME", value_parser = typed::milliseconds)]
    min_stream_ms: Option<u64>,
    /// How long a placement can be billed after it is handed out, from 10s to 1h. Default for a new campaign: 45m.
    #[arg(long = "hold", value_name = "TIME", value_parser = typed::milliseconds)]
    hold_ms: Option<u64>,
    /// How long after the hold time a play can still be billed or reversed, such as 7d, at most 35d, or `none`. A late
    /// play bills only if money is left. Default for a new campaign: the cluster's setting.
    #[arg(long = "late-window", value_name = "TIME", value_parser = typed::late_window)]
    late_window_ms: Option<u64>,
    /// Do not promote a candidate whose relevance is below this number. Default for a new campaign: 0.
    #[arg(long, value_name = "NUMBER", value_parser = value::decimal)]
    relevance_floor: Option<f64>,
    /// Do not promote a candidate whose relevance is below this multiple of the ranker's typical relevance. At 1, about
    /// the better half passes. Default for a new campaign: 0.
    #[arg(long, value_name = "NUMBER", value_parser = value::decimal)]
    relative_floor: Option<f64>,
    /// The highest promotion score that the campaign may give a track, at most 10. Default for a new campaign: 1.
    #[arg(long, value_name = "NUMBER", value_parser = value::decimal)]
    boost_cap: Option<f64>,
    /// The most placements that one listener gets within the frequency window, or `none`. Default for a new campaign:
    /// the cluster's setting frequency_cap.
    #[arg(long, value_name = "N", value_parser = typed::count_or_none)]
    frequency_cap: Option<u32>,
    /// The period that --frequency-cap applies to, from 1m to 7d. Default for a new campaign: 1d.
    #[arg(long = "frequency-window", value_name = "TIME")]
    #[arg(value_parser = typed::milliseconds)]
    frequency_window_ms: Option<u64>,
    /// The share of placements that you expect to be billed, above 0 and at most 1. Pacing uses it until it has
    /// measured the real share. Default for a new campaign: 0.5.
    #[arg(long, value_name = "SHARE", value_parser = value::decimal)]
    expected_billable_share: Option<f64>,
}

/// What flags and file give.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    /// Its name is that of the file.
    pub(crate) spec: CampaignSpec,
    /// The settings that are given, sorted; never the name.
    pub(crate) fields: Vec<String>,
    /// The state that the file gives.
    pub(super) state: Option<CampaignState>,
    /// What the file calls the settings that it gives.
    pub(super) file_names: FileNames,
    /// The version that the file was exported from.
    pub(super) base: Option<BaseVersion>,
    /// Whether the file shows that the campaign has spent something.
    pub(super) has_spent: bool,
    /// What was skipped or interpreted in the file.
    pub(super) findings: Findings,
    /// A start and an end that need a time zone. They are not in `spec` yet.
    pub(super) local: LocalTimes,
}

/// Checks the form of a start or an end. Its value may depend on a time zone that is known only later.
fn flight_time(text: &str) -> Result<String, String> {
    read_time(text, Ok("UTC"), false, time::command_ms()).map(|_| text.to_owned())
}

/// A start and an end as they were typed, without a time zone.
#[derive(Debug, Clone, Default)]
pub(super) struct LocalTimes([Option<String>; 2]);

impl LocalTimes {
    pub(super) fn is_empty(&self) -> bool {
        self.0 == [None, None]
    }

    /// Sets the times in a zone. An error in place of the zone says how to give one.
    pub(super) fn apply(&self, zone: Result<&str, &str>, spec: &mut CampaignSpec) -> Result<(), Failure> {
        let times = [("--start", false, &mut spec.start_ms), ("--end", true, &mut spec.end_ms)];
        for (text, (flag, is_end, at_ms)) in self.0.iter().zip(times) {
            let Some(text) = text else { continue };
            let read = read_time(text, zone, is_end, time::command_ms());
            *at_ms = read.map_err(|why| Failure::usage(format!("{flag}: {why}")))?;
        }
        Ok(())
    }
}

/// The settings and the names of the fields that a line such as `create NAME --budget 5` gives. The console's tests read
/// the commands that its pages show with this function.
///
/// # Errors
/// The line or a file that it names is invalid.
pub fn settings_of(words: &[&str]) -> anyhow::Result<(CampaignSpec, Vec<String>)> {
    #[derive(clap::Parser)]
    struct Verb {
        name: String,
        #[command(flatten)]
        spec: SpecArgs,
    }
    let verb: Verb = clap::Parser::try_parse_from(words)?;
    let settings = verb.spec.read()?;
    Ok((CampaignSpec { name: verb.name, ..settings.spec }, settings.fields))
}

impl SpecArgs {
    /// The settings of a new campaign.
    pub(crate) fn read(self) -> anyhow::Result<Settings> {
        let mut settings = self.read_for_update()?;
        let zone = settings.spec.time_zone.clone();
        let zone = Some(zone.as_str()).filter(|zone| !zone.is_empty());
        let zone = zone.ok_or("Add --time-zone, such as --time-zone Europe/Stockholm");
        std::mem::take(&mut settings.local).apply(zone, &mut settings.spec)?;
        Ok(settings)
    }

    /// The settings for existing campaigns, each of which may have another time zone.
    pub(super) fn read_for_update(self) -> anyhow::Result<Settings> {
        let absolute = |text: &String, is_end| read_time(text, Err(""), is_end, time::command_ms()).ok();
        let [start_ms, end_ms] = [(&self.start, false), (&self.end, true)]
            .map(|(text, is_end)| text.as_ref().map(|text| absolute(text, is_end)));
        let local =
            LocalTimes([self.start.filter(|_| start_ms == Some(None)), self.end.filter(|_| end_ms == Some(None))]);
        let Settings { mut spec, mut fields, state, file_names, mut base, has_spent, findings, .. } = match &self.file {
            Some(path) => read_file(path, &Reading { time_zone: self.time_zone.clone(), ..Reading::default() })?,
            None => Settings::default(),
        };
        macro_rules! flags {
            ($($field:ident = $value:expr;)*) => {
                $(if let Some(value) = $value {
                    spec.$field = value;
                    fields.push(stringify!($field).to_owned());
                    base.iter_mut().for_each(|base| base.overrides.push(stringify!($field).to_owned()));
                })*
            };
        }
        flags! {
            owner = self.owner;
            display_name = self.display_name;
            daily_cap_micros = self.daily_cap;
            time_zone = self.time_zone;
            goal_plays = self.goal_plays;
            daily_cap_plays = self.daily_cap_plays;
            labels = typed::labels("--tag", &self.labels)?;
            track_ids = typed::list("--track", &self.tracks)?;
            surfaces = typed::list("--surface", &self.surfaces)?;
            markets = typed::list("--market", &self.markets)?;
            start_ms = start_ms.map(Option::unwrap_or_default);
            end_ms = end_ms.map(Option::unwrap_or_default);
            budget_micros = self.budget.or(self.budget_micros);
            price_micros = self.price.or(self.price_micros);
            billable = self.billable.map(BillableKind::into);
            min_stream_ms = self.min_stream_ms;
            hold_ms = self.hold_ms;
            late_window_ms = self.late_window_ms.map(Some);
            relevance_floor = self.relevance_floor;
            relative_floor = self.relative_floor;
            boost_cap = self.boost_cap;
            frequency_cap = self.frequency_cap.map(Some);
            frequency_window_ms = self.frequency_window_ms;
            expected_billable_share = self.expected_billable_share;
        }
        tidy(&mut spec).map_err(|(field, why)| Failure::usage(format!("{field}: {why}")))?;
        fields.retain(|field| field != "name");
        fields.sort();
        fields.dedup();
        Ok(Settings { spec, fields, state, file_names, base, has_spent, findings, local })
    }
}

fn read_file(path: &Path, reading: &Reading) -> anyhow::Result<Settings> {
    let mut campaigns = Vec::new();
    let findings = file::each(path, FILE_BYTES_MAX, reading, |campaign| campaigns.push(campaign))?;
    let mut file_names = findings.file_names.clone();
    let count = campaigns.len();
    match campaigns.pop().filter(|_| count == 1) {
        Some(Given { refusal: Some(why), .. }) => Err(Failure::usage(format!("{}: {why}", path.display())).into()),
        Some(given) => {
            file_names.retain(|(field, _)| given.fields.contains(field));
            let has_spent = given.spent()[0] > 0;
            Ok(Settings {
                spec: given.spec,
                fields: given.fields,
                state: given.state,
                file_names,
                base: given.base,
                has_spent,
                findings,
                local: LocalTimes::default(),
            })
        }
        None => Err(Failure::usage(format!(
            "{} has {count} campaigns, but --file needs exactly one. Use `andante campaign import` for several",
            path.display()
        ))
        .into()),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use clap::Parser as _;
    use serde_json::json;

    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Cli {
        #[command(flatten)]
        spec: SpecArgs,
    }

    /// The settings as JSON, and the names of the given ones; or why they are refused.
    fn read(args: &[&str]) -> Result<(serde_json::Value, Vec<String>), String> {
        let cli = Cli::try_parse_from([&["cli"][..], args].concat()).map_err(|error| error.to_string())?;
        let settings = cli.spec.read().map_err(|error| error.to_string())?;
        Ok((serde_json::to_value(settings.spec).expect("writes"), settings.fields))
    }

    #[test]
    fn options_mean_what_people_type() {
        let table: &[(&[&str], &str, serde_json::Value)] = &[
            (&["--track", "a, b"], "track_ids", json!(["a", "b"])),
            (&["--track", "a", "--track=b"], "track_ids", json!(["a", "b"])),
            (&["--track", "a,a,"], "track_ids", json!(["a"])),
            (&["--market", "SE, no"], "markets", json!(["SE", "NO"])),
            (&["--market", "all"], "markets", json!([])),
            (&["--surface", "Radio;mix"], "surfaces", json!(["radio", "mix"])),
            (&["--surface", "ALL"], "surfaces", json!([])),
            (&["--tag", "genre=folk,lang=sv"], "labels", json!({"genre": "folk", "lang": "sv"})),
            (&["--tag", "genre = folk"], "labels", json!({"genre": "folk"})),
            (&["--tag", "none"], "labels", json!({})),
            (&["--owner", " Cafe\u{301} Records\u{a0}"], "owner", json!("Caf\u{e9} Records")),
            (&["--budget", "5.00"], "budget_micros", json!(5_000_000)),
            (&["--budget", "5"], "budget_micros", json!(5_000_000)),
            (&["--budget", "5,00"], "budget_micros", json!(5_000_000)),
            (&["--budget", "1,000.50"], "budget_micros", json!(1_000_500_000)),
            (&["--budget-micros", "5000000"], "budget_micros", json!(5_000_000)),
            (&["--budget-micros", "5000000.0"], "budget_micros", json!(5_000_000)),
            (&["--price", "0.02"], "price_micros", json!(20_000)),
            (&["--price-micros", "20000"], "price_micros", json!(20_000)),
            (&["--start", "0"], "start_ms", json!(0)),
            (&["--end", "2027-11-07T00:00:00[America/New_York]"], "end_ms", json!(1_825_560_000_000u64)),
            (&["--end", "1803859200000"], "end_ms", json!(1_803_859_200_000u64)),
            (&["--billable", "IMPRESSION"], "billable", json!("IMPRESSION")),
            (&["--min-stream", "30s"], "min_stream_ms", json!(30_000)),
            (&["--hold", "45m"], "hold_ms", json!(2_700_000)),
            (&["--late-window", "7d"], "late_window_ms", json!(604_800_000)),
            (&["--late-window", "none"], "late_window_ms", json!(0)),
            (&["--relevance-floor", "0,5"], "relevance_floor", json!(0.5)),
            (&["--frequency-cap", "2"], "frequency_cap", json!(2)),
            (&["--expected-billable-share", "0.6"], "expected_billable_share", json!(0.6)),
        ];
        for (args, field, expected) in table {
            let (spec, fields) = read(args).unwrap_or_else(|error| panic!("{args:?}: {error}"));
            assert_eq!((&spec[field], fields), (expected, vec![(*field).to_owned()]), "{args:?}");
        }
        let (spec, _) = read(&["--start", "-1h", "--end", "+1h"]).expect("an offset into the past");
        let [start, end] = ["start_ms", "end_ms"].map(|field| spec[field].as_u64().expect("a number"));
        // Each is counted from the moment when it is read.
        assert!((7_200_000..7_260_000).contains(&(end - start)), "{start} to {end}");
    }

    #[test]
    fn what_is_not_clear_is_refused_with_what_to_write() {
        let table: &[(&[&str], &str)] = &[
            (&["--budget-micros", "5.00"], "In micros it is 5000000. You can also write --budget 5.00"),
            (&["--price-micros", "0,02"], "In micros it is 20000. You can also write --price 0,02"),
            (&["--budget", "5,000"], "could mean 5 or 5000"),
            (&["--budget", "5", "--budget-micros", "5000000"], "cannot be used with"),
            (&["--price", "1", "--price-micros", "1000000"], "cannot be used with"),
            (&["--tag", "note=this, that"], "\"that\" has no value"),
            (&["--tag", "a=1,a=2"], "a is given twice"),
            (&["--tag", "genre:folk"], "write genre=folk"),
            (&["--market", "all,US"], "`all` and \"US\" contradict each other"),
            (&["--surface", "radio", "--surface", "All"], "`all` and \"radio\" contradict each other"),
            (&["--budget", "+50"], "Write the new total without a sign"),
            (&["--price-micros", "+50"], "Write the new total without a sign"),
            (&["--track", ","], "--track is empty"),
            (&["--market", ""], "--market is empty"),
            (&["--end", "1803859200"], "In milliseconds it is 1803859200000"),
            (&["--end", "2026-05-01 08:00"], "has no time zone"),
            (&["--end", "2026-05-01"], "--end: \"2026-05-01\" has no time zone. Add --time-zone"),
            (&["--end", "01/05/2026", "--time-zone", "UTC"], "could mean 2026-05-01 or 2026-01-05"),
            (&["--end", "tomorrow"], "is not a time like"),
            (&["--hold", "long"], "long"),
            (&["--frequency-cap", "5000000000"], "too large"),
            (&["--billable", "click"], "impression, stream"),
        ];
        for (args, expected) in table {
            let error = read(args).expect_err("is not clear");
            assert!(error.contains(expected), "{args:?}: {error}");
        }
    }

    fn file(text: &str) -> tempfile::NamedTempFile {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file
    }

    #[test]
    fn flags_win_over_the_file_and_what_either_gives_is_named() {
        let file = file(r#"{"name": "c", "budget_micros": 5, "price_micros": 1}"#);
        let path = file.path().to_str().expect("text");
        let (spec, fields) = read(&["--file", path, "--budget-micros", "7", "--track", "a"]).expect("reads");
        assert_eq!([&spec["name"], &spec["budget_micros"], &spec["price_micros"]], [&json!("c"), &json!(7), &json!(1)]);
        assert_eq!(fields, ["budget_micros", "price_micros", "track_ids"]);
    }

    #[test]
    fn a_file_of_settings_has_one_campaign() {
        let file = file("{\"name\": \"a\"}\n{\"name\": \"b\"}\n");
        let error = read(&["--file", file.path().to_str().expect("text")]).expect_err("there are two");
        assert!(error.contains("has 2 campaigns") && error.contains("campaign import"), "{error}");
    }

    #[test]
    fn a_bad_file_is_named_with_the_line() {
        let file = file("{\n\"budget\": \"much\"}");
        let path = file.path().to_str().expect("text");
        let error = read(&["--file", path]).expect_err("is wrong");
        assert!(error.starts_with(path) && error.contains("line 2"), "{error}");
    }
}
