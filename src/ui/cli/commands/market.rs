//! `andante simulate`: many campaigns on the pacing code, without a cluster.

mod replay;
mod requests;

use std::{
    io::{Write, stdout},
    path::PathBuf,
    process::ExitCode,
    sync::Arc,
};

use andante_formats::value;
use andante_tools::market::{
    self, Allocation, Contents, DAY_MS, FLIGHT_MAX_MS, FLIGHT_MIN_MS, KnownWeek, Options, Report, Reports, Resilience,
    Shocks, Situation,
};
use andante_ui_shared::{
    campaign::sheet::Reading,
    failure::Failure,
    look::{self, percent},
    output::Output,
    typed,
};
use comfy_table::CellAlignment;
use serde::Serialize;

const MAPPING_HELP: &str = "Say what the columns with other names hold. They may be in the requests or in the campaigns' sheet, \
                            such as \"user_id=listener,score=relevance,Spend=budget\"";

/// Options of `andante simulate`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante simulate --cost-limit 1%
  andante simulate --days 7 --nodes 5 --requests 300000
  andante simulate --replay requests.csv --campaign-file campaigns.csv --report replay.html")]
// A report has limits of its own.
#[command(group = clap::ArgGroup::new("has_limit").args(["cost_limit", "report"]).multiple(true))]
#[command(mut_arg("mapped", |option| option.value_parser(requests::mapping).help(MAPPING_HELP).long_help(None)))]
pub(crate) struct Args {
    /// Number of campaigns, from 2 to 2,000.
    #[arg(long, value_name = "N", default_value_t = 240, value_parser = clap::value_parser!(u64).range(2..=2_000))]
    campaigns: u64,
    /// The plays that the smallest and the largest budget pay for, such as 10-100. Default: from 10 to half of
    /// what a campaign's tracks can get.
    #[arg(long, value_name = "MIN-MAX", value_parser = plays)]
    plays: Option<[u64; 2]>,
    /// Length of the campaigns in days, from 1 to 31.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=31))]
    days: u64,
    /// Length of the campaigns instead of --days, from 10s to 31d. Traffic is even in a flight shorter than a day.
    #[arg(long, value_name = "TIME", conflicts_with = "days", value_parser = typed::milliseconds_within::<FLIGHT_MIN_MS, FLIGHT_MAX_MS>)]
    flight: Option<u64>,
    /// Divide the hold time and the delays of outcomes by this number, from 1 to 270. With 144, a flight of ten minutes
    /// stands for a day.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=270))]
    speed: u64,
    /// Total number of score requests, from 1,000 to 10,000,000. More requests also mean larger budgets.
    #[arg(long, value_name = "N", default_value_t = 150_000, value_parser = clap::value_parser!(u64).range(1_000..=10_000_000))]
    requests: u64,
    /// Which weekly pattern of traffic the campaigns expect when they start.
    #[arg(long, value_enum, default_value = "learned")]
    known_week: KnownWeek,
    /// Multiply all relevance by this factor in the second half, as a retrained model might. From 0.000001 to 1,000,000.
    #[arg(long, value_name = "X", default_value_t = 1.0, value_parser = value::decimal)]
    rescale: f64,
    /// Number of nodes, from 1 to 64. The requests are spread evenly over them.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=64))]
    nodes: u64,
    /// How the callers report their placements.
    #[arg(long, value_enum, default_value = "mixed")]
    reports: Reports,
    /// The share of the tracks that listeners skip nine times in ten, from 0 to 1. They then skip the others once in ten.
    #[arg(long, value_name = "SHARE", default_value_t = 0.0, value_parser = value::decimal)]
    disliked: f64,
    /// Let half of the campaigns halve their price in the middle of the flight.
    #[arg(long)]
    edits: bool,
    /// Give the promoted tracks no relevance in the first request, and send a hundred requests with extreme relevances.
    #[arg(long)]
    odd_input: bool,
    /// The length of the callers' slates, from 1 to 100.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100))]
    slate_length: u32,
    /// Limit the listener cost of each surface to this share, such as 1%.
    #[arg(long, value_name = "SHARE", value_parser = typed::share)]
    cost_limit: Option<f64>,
    /// Limit the displaced share of each surface to this share, as the cluster setting of this name does. Default: 25%.
    #[arg(long, value_name = "SHARE", requires = "has_limit", value_parser = typed::share)]
    displaced_share_limit: Option<f64>,
    /// Opt in this share of the artists, such as 25%. An artist has five tracks.
    #[arg(long, value_name = "SHARE", requires = "has_limit", value_parser = typed::share)]
    opt_ins: Option<f64>,
    /// Let campaigns displace each other's tracks, as the cluster setting protect_rivals=false does.
    #[arg(long)]
    unprotected: bool,
    /// Let labels or rankers depart from the ideal in this way.
    #[arg(long, value_enum)]
    situation: Option<Situation>,
    /// Draw shocks from the seed: batches, outages, crashes, and reports that stall, get lost or come in any order. The
    /// budgets then need at most a quarter of their opportunities.
    #[arg(long, conflicts_with_all = ["replay", "late", "report_after", "speed", "flight"])]
    shocks: bool,
    /// Let the callers ask that candidates down to this rank are not promoted, from 1 to 500.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=500))]
    organic_depth: Option<u32>,
    /// The mean number of slates in a listener's visit, from 1 to 5. After each slate, the visit ends with a chance of
    /// one in N, and at the latest after five slates. No track is played twice in a visit.
    #[arg(long, value_name = "N", default_value_t = 1.0, value_parser = value::decimal)]
    slates: f64,
    /// Multiply all budgets by this factor, from 0.0001 to 1,000.
    #[arg(long, value_name = "X", default_value_t = 1.0, value_parser = value::decimal)]
    demand: f64,
    /// Give each campaign a daily cap of this many times its budget for an average day, from 0.1 to 31.
    #[arg(long, value_name = "X", conflicts_with = "campaign_file", value_parser = value::decimal)]
    daily_cap: Option<f64>,
    /// The share of the plays that are reported late, after two days on average. The campaigns get the longest late window.
    #[arg(long, value_name = "SHARE", default_value_t = 0.0, value_parser = typed::share)]
    late: f64,
    /// Report each outcome this long after its placement, up to 7d. From the hold time of 45m on, the campaigns get the
    /// longest late window. Default: most come within five minutes.
    #[arg(long, value_name = "TIME", value_parser = typed::milliseconds_within::<0, { 7 * DAY_MS }>)]
    report_after: Option<u64>,
    /// Multiply the relevances of a tenth of the listeners by this factor, from 0.001 to 1,000.
    #[arg(long, value_name = "X", default_value_t = 1.0, value_parser = value::decimal)]
    listener_scale: f64,
    /// Play the ranked requests of this file or folder instead of generated ones, or those of standard input for `-`. It
    /// may be CSV, JSON lines or Parquet. A row has at_ms, listener, track_id and relevance, or lists named track_ids and
    /// relevances, as in the output of `andante feed decisions`.
    #[arg(long, value_name = "FILE", value_parser = typed::path(),
        conflicts_with_all = ["days", "flight", "requests", "rescale", "reports", "disliked", "edits", "odd_input"])]
    replay: Option<PathBuf>,
    /// Replay with the campaigns of this file, which `andante campaign import` could read. Each plays the part of its
    /// flight that the requests cover, with that part of its budget. Default: campaigns are drawn from the tracks of the requests.
    #[arg(long, value_name = "FILE", value_parser = typed::path(), requires = "replay", conflicts_with_all = ["campaigns", "plays"])]
    campaign_file: Option<PathBuf>,
    /// Take the first candidates of each request as your own slate, in the order of the file. By default, a slate has the
    /// most relevant ones.
    #[arg(long, requires = "replay", conflicts_with = "situation")]
    own_slate: bool,
    /// Replay with the default settings at several limits on listener cost, and write the results to this HTML file.
    #[arg(long, value_name = "FILE", requires = "replay")]
    report: Option<PathBuf>,
    #[command(flatten)]
    reading: Reading,
    /// Seed from which tracks, listeners and outcomes are generated.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Print the result as JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

/// The JSON of a simulation. Only a replay has the last two keys.
#[derive(Serialize)]
struct Printed<'a> {
    #[serde(flatten)]
    report: &'a Report,
    #[serde(skip_serializing_if = "Option::is_none")]
    read: Option<&'a Contents>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    assumptions: Vec<String>,
}

fn plays(text: &str) -> Result<[u64; 2], String> {
    const PLAYS_MAX: u32 = 10_000_000;
    let (fewest, most) = text.split_once('-').unwrap_or((text, text));
    let fewest = typed::count(fewest.trim())?;
    let most = typed::count(most.trim())?;
    if !(1..=most).contains(&fewest) || most > PLAYS_MAX {
        return Err(format!("must be two rising numbers from 1 to {PLAYS_MAX}, such as 10-100"));
    }
    Ok([fewest.into(), most.into()])
}

/// Runs it.
pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    anyhow::ensure!((1e-6..=1e6).contains(&args.rescale), "--rescale must be 0.000001 to 1000000");
    anyhow::ensure!((0.0..=1.0).contains(&args.disliked), "--disliked must be from 0 to 1");
    for (option, value, [least, most]) in [
        ("--cost-limit", args.cost_limit, [0.0001, 1.0]),
        ("--displaced-share-limit", args.displaced_share_limit, [0.01, 1.0]),
        ("--opt-ins", args.opt_ins, [0.0, 1.0]),
        ("--slates", Some(args.slates), [1.0, 5.0]),
        ("--demand", Some(args.demand), [0.0001, 1_000.0]),
        ("--daily-cap", args.daily_cap, [0.1, 31.0]),
        ("--late", Some(args.late), [0.0, 1.0]),
        ("--listener-scale", Some(args.listener_scale), [0.001, 1_000.0]),
    ] {
        if let Some(value) = value.filter(|value| !(least..=most).contains(value)) {
            return Err(Failure::usage(format!("{option} must be from {least} to {most}, but is {value}")).into());
        }
    }
    let output = Output::new(args.json);
    let (recording, notes) = args.replay.as_deref().map(|path| replay::read(path, &args)).transpose()?.unzip();
    let notes = notes.unwrap_or_default();
    let options = Options {
        campaigns: args.campaigns as usize,
        plays: args.plays,
        flight_ms: args.flight.unwrap_or(args.days * DAY_MS),
        speed: args.speed,
        requests: args.requests,
        known_week: args.known_week,
        rescale: args.rescale,
        nodes: args.nodes as usize,
        reports: args.reports,
        disliked: args.disliked,
        edits: args.edits,
        odd_input: args.odd_input,
        slate_length: args.slate_length,
        own_slates: args.own_slate,
        organic_depth: args.organic_depth.unwrap_or(0),
        slates: args.slates,
        cost_limit: args.cost_limit,
        opt_ins: args.opt_ins.unwrap_or(0.0),
        protects_rivals: !args.unprotected,
        situation: args.situation,
        shocks: args.shocks.then(|| Shocks::draw(args.seed, args.days * DAY_MS)),
        displaced_share_limit: args.displaced_share_limit.unwrap_or(Options::default().displaced_share_limit),
        demand: args.demand,
        daily_cap: args.daily_cap,
        late: args.late,
        report_after_ms: args.report_after,
        listener_scale: args.listener_scale,
        recording: recording.map(Arc::new),
        seed: args.seed,
        ..Options::default()
    };
    if let Some(path) = &args.report {
        return replay::report(options, notes, path, output).await;
    }
    notes.iter().for_each(|note| output.note(format_args!("note: {note}")));
    let recording = options.recording.clone();
    let report = replay::with_progress(options, 1, output, market::run).await?;
    if args.json {
        let read = recording.as_ref().map(|recording| recording.contents());
        let moved = recording.as_ref().and_then(|recording| recording.moved_note());
        let assumptions = moved.into_iter().chain(notes).collect();
        writeln!(stdout(), "{}", serde_json::to_string(&Printed { report: &report, read, assumptions })?)?;
    } else {
        print(&report, &args)?;
    }
    Ok(if report.overspend_micros == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print(report: &Report, args: &Args) -> std::io::Result<()> {
    let mut out = stdout().lock();
    let mut sizes =
        look::table(["plays", "campaigns", "utilisation", "5th percentile", "median", "value in hindsight"]);
    for class in &report.sizes {
        let [lowest, median, all] = class.utilisation;
        sizes.add_row([
            format!("{} to {}", class.plays[0], class.plays[1]),
            class.campaigns.to_string(),
            percent::<1>(all),
            percent::<1>(lowest),
            percent::<1>(median),
            percent::<1>(class.value_ratio),
        ]);
    }
    let mut progress = look::table(["flight over", "planned", "billed", "campaigns on plan", "stranded", "reported"]);
    for at in &report.progress {
        progress.add_row(
            [at.flight, at.planned, at.billed, at.on_plan, at.stranded, at.stranded_reported].map(percent::<1>),
        );
    }
    let mut classes = look::table(["popularity", "campaigns", "delivered", "net gain"]);
    for class in &report.allocation.popularity {
        let name = class.popularity.name().to_owned();
        classes.add_row([name, class.campaigns.to_string(), percent::<1>(class.delivered), class.net_gain.to_string()]);
    }
    for mut table in [sizes, progress, classes] {
        table.column_iter_mut().for_each(|column| column.set_cell_alignment(CellAlignment::Right));
        writeln!(out, "{table}")?;
    }
    if args.campaign_file.is_some() {
        print_campaigns(&mut out, &report.allocation)?;
    }
    writeln!(out, "requests      {}, with {} billed placements", report.requests, report.billed)?;
    let [lowest, median, all] = report.utilisation.map(percent::<1>);
    writeln!(out, "utilisation   {all}; 5th percentile {lowest}, median {median}")?;
    if args.disliked > 0.0 {
        let [lowest, _, all] = report.liked_utilisation.map(percent::<1>);
        writeln!(out, "liked         the campaigns with mostly liked tracks used {all}; 5th percentile {lowest}")?;
    }
    writeln!(out, "skips         {} of {} placements", report.skips, report.placements)?;
    if args.edits {
        writeln!(out, "old price     {} placements later than two seconds after an edit", report.at_old_price)?;
    }
    writeln!(out, "overspent     {} micros", report.overspend_micros)?;
    if args.nodes > 1 {
        let exchange = report.exchange;
        let reports = exchange.reports;
        let calls = exchange.calls_for_tokens;
        writeln!(
            out,
            "exchange      {reports} reports and {calls} calls for tokens, for {} opportunities",
            exchange.opportunities
        )?;
    }
    if let Some(used) = report.daily_cap_used {
        writeln!(out, "daily caps    a campaign spent at most {} of its cap in a day", percent::<1>(used))?;
    }
    print_allocation(&mut out, &report.allocation, args)?;
    if let Some(cost) = report.measured_cost.filter(|_| args.situation.is_some()) {
        writeln!(out, "measured      the nodes put the listener cost at {}", percent::<2>(cost))?;
    }
    if let Some(of) = &report.opt_ins {
        let cost = percent::<2>(of.listener_cost);
        writeln!(out, "opt-ins       {} artists got {} plays for a listener cost of {cost}", of.artists, of.plays)?;
    }
    for hour in [6, 12, 18] {
        if let Some(until) = report.hours.get(hour - 1) {
            let [spend, traffic] = [until.spend, until.traffic].map(percent::<0>);
            writeln!(out, "by {hour:>2}:00      {spend} of the spend, {traffic} of the traffic")?;
        }
    }
    if report.hours.len() > 1 {
        let gap = report.hour_gap * 100.0;
        writeln!(out, "by the hour   spend is at most {gap:.1} percentage points from the traffic")?;
    }
    for lost in &report.lost {
        writeln!(out, "lost          {}: {}", lost.count, lost.reason)?;
    }
    if let Some(resilience) = &report.resilience {
        print_resilience(&mut out, resilience, report.allocation.campaigns.len())?;
    }
    Ok(())
}

fn print_campaigns(out: &mut impl Write, allocation: &Allocation) -> std::io::Result<()> {
    const SHOWN: usize = 50;
    let mut table = look::table(["campaign", "billed", "delivered", "net gain"]);
    for of in allocation.campaigns.iter().take(SHOWN) {
        table.add_row([of.name.clone(), of.billed.to_string(), percent::<1>(of.delivered), of.net_gain.to_string()]);
    }
    writeln!(out, "{table}")?;
    if allocation.campaigns.len() > SHOWN {
        writeln!(out, "These are the first {SHOWN} campaigns. --report and --json list all of them.")?;
    }
    Ok(())
}

fn print_resilience(out: &mut impl Write, resilience: &Resilience, campaigns: usize) -> std::io::Result<()> {
    for shock in resilience.shocks.describe() {
        writeln!(out, "shock         {shock}")?;
    }
    if let Some(pace) = resilience.pace_without_reports {
        writeln!(out, "silence       while reports were missing, campaigns played {pace:.2} times their plan")?;
    }
    writeln!(out, "lead          plays were at most {} of the budgets ahead of plan", percent::<1>(resilience.lead))?;
    let [low, high] = resilience.projected.map(percent::<1>);
    let delivered = percent::<1>(resilience.delivered);
    writeln!(out, "projection    {low} to {high} after nine tenths of the flight, and {delivered} were delivered")?;
    let sound = resilience.sound_campaigns;
    writeln!(
        out,
        "verdict       {sound} of {campaigns} campaigns delivered 90 %, with at most 10 % of their plays unfunded"
    )
}

fn print_allocation(out: &mut impl Write, allocation: &Allocation, args: &Args) -> std::io::Result<()> {
    let Allocation { campaigns, net_gain, losing_campaigns, .. } = allocation;
    let (late, unfunded) = campaigns.iter().fold((0, 0), |sum, of| (sum.0 + of.billed_late, sum.1 + of.unfunded));
    if args.late > 0.0 || late + unfunded > 0 {
        writeln!(out, "late plays    {late} billed, {unfunded} unfunded")?;
    }
    write!(out, "listener cost {} of the slates' relevance", percent::<2>(allocation.listener_cost))?;
    if let Some((optimum, ratio)) = allocation.optimum_cost.zip(allocation.cost_ratio) {
        write!(out, ", which is {ratio:.2} times the optimum of {}", percent::<2>(optimum))?;
    }
    writeln!(out)?;
    for of in allocation.surfaces.iter().filter(|_| allocation.surfaces.len() > 1) {
        writeln!(out, "              {} on {:?}", percent::<2>(of.listener_cost), of.surface)?;
    }
    for (model, cost) in (1..).zip(&allocation.models).filter(|_| allocation.models.len() > 1) {
        writeln!(out, "              {} with ranking model {model}", percent::<2>(*cost))?;
    }
    writeln!(out, "other artists lost {} of their streams", percent::<1>(allocation.outsiders_loss))?;
    writeln!(
        out,
        "net gain      {net_gain} plays, which is {} of the billed ones",
        percent::<1>(allocation.net_gain_share)
    )?;
    if let Some(share) = allocation.booking_gain_share {
        writeln!(
            out,
            "booking gain  {} of the paid plays, against not booking while the others do",
            percent::<1>(share)
        )?;
    }
    writeln!(
        out,
        "anyway        {} of the paid plays would have come without promotion",
        percent::<1>(allocation.anyway_share)
    )?;
    writeln!(
        out,
        "losers        {losing_campaigns} of {} campaigns have fewer plays than without promotion",
        campaigns.len()
    )?;
    let scaled = (args.listener_scale != 1.0).then_some(("the tenth on another scale", allocation.scaled));
    let groups = [("the ten most promoted", allocation.most_promoted), ("the heaviest tenth", allocation.heaviest)];
    for (group, share) in groups.into_iter().chain(scaled) {
        let [placements, requests] = [share.placements, share.requests].map(percent::<1>);
        writeln!(out, "listeners     {group} had {placements} of the placements and {requests} of the requests")?;
    }
    Ok(())
}
