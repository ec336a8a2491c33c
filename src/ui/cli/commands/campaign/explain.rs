//! `andante campaign explain`.

use andante_api::v1::{
    CheckResult, ExplainCampaignRequest, ExplainCampaignResponse, Projection, Shortfall, TrackQuality,
};
use andante_campaign::explain::Pace;
use andante_ui_shared::{
    blocks::Blocks,
    campaign::{
        condition, floor,
        list::{Verdict, pace, verdict},
    },
    connect::Common,
    look::{self, in_line, money, percent},
    output::Output,
    titles::Titles,
    typed,
};

/// The table shows this many of the worst tracks. `--json` has all of them.
const TRACKS_SHOWN: usize = 10;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The name of the campaign.
    #[arg(value_parser = typed::text)]
    name: String,
    #[command(flatten)]
    pub(super) common: Common,
}

pub(super) async fn run(args: Args, output: Output) -> anyhow::Result<()> {
    let client = args.common.client()?;
    let explained = client.explain_campaign(ExplainCampaignRequest { name: args.name.clone() }).await?;
    let campaign = client.get_campaign(&args.name).await?;
    let mut shown = explained.clone();
    let ids = shown.tracks.iter().take(TRACKS_SHOWN).filter(|_| !output.is_json()).map(|track| track.track_id.clone());
    let ids = ids.collect();
    let titles = Titles::read(&client, ids).await;
    if !shown.tracks.is_empty() && !output.is_json() {
        let blocks = Blocks::read(&client).await;
        let owner = campaign.spec.as_ref().map_or("", |spec| &spec.owner);
        for track in &mut shown.tracks {
            track.track_id = titles.show(&track.track_id) + blocks.mark(owner, &track.track_id);
        }
    }
    output
        .result(&to_json(&explained)?, |_| describe(&shown, pace(&campaign)) + &conclusion(&shown, verdict(&campaign)))
}

/// The response, with null for a projection that is not known.
fn to_json(explained: &ExplainCampaignResponse) -> serde_json::Result<serde_json::Value> {
    let mut json = serde_json::to_value(explained)?;
    if explained.projection.as_ref().is_some_and(|projection| !projection.known) {
        for path in ["/projected_micros", "/projection/low_micros", "/projection/high_micros"] {
            json.pointer_mut(path).into_iter().for_each(|amount| *amount = serde_json::Value::Null);
        }
    }
    Ok(json)
}

fn describe(explained: &ExplainCampaignResponse, pace: Option<Pace>) -> String {
    let mut checks = look::table(["condition", "result", "finding"]);
    for check in &explained.checks {
        let result = match check.result() {
            CheckResult::Passes => "ok",
            CheckResult::Blocks => "BLOCKS",
            CheckResult::Unknown | CheckResult::Unspecified => "-",
        };
        checks.add_row([&*condition(check), result, &in_line(&check.finding)]);
    }
    let mut lines = vec![checks.to_string()];
    if !explained.tracks.is_empty() {
        lines.push(tracks(&explained.tracks));
    }
    let ExplainCampaignResponse { budget_micros, settled_micros, planned_micros, projected_micros, .. } = *explained;
    // The plan and the projection are estimates, so they get no more decimals than the exact amounts.
    let plays = |count| explained.counts_plays.then(|| look::counted(count, "play"));
    let amount = |micros| {
        plays(micros).unwrap_or_else(|| look::money_in_column(micros, look::decimals([budget_micros, settled_micros])))
    };
    lines.extend(explained.actor.as_ref().map(|actor| in_line(&andante_base::words::actor(actor)).to_string()));
    if let Some(factor) = explained.floor_factor {
        lines.push(format!("delivered  {}. An opt-in has no goal and no plan", amount(settled_micros)));
        lines.push(format!("floor      {}", floor(factor)));
    } else {
        let plan = if pace == Some(Pace::Ahead) { "which is ahead of the plan of" } else { "and the plan is at" };
        lines.push(format!("settled    {}, {plan} {}", amount(settled_micros), amount(planned_micros)));
        let budget = plays(budget_micros).unwrap_or_else(|| money(budget_micros));
        let share = percent::<0>(projected_micros as f64 / budget_micros.max(1) as f64);
        let projected = format!("projected  {} of {budget} ({share}), if nothing changes", amount(projected_micros));
        match &explained.projection {
            Some(Projection { known: true, low_micros, high_micros, basis }) => {
                let interval = format!("Probably {} to {}. ", amount(*low_micros), amount(*high_micros));
                let interval = if low_micros < high_micros { &*interval } else { "" };
                lines.extend([projected, format!("           {interval}{}", in_line(basis))]);
            }
            Some(unknown) => lines.push(format!("projected  not known yet. {}", in_line(&unknown.basis))),
            // A node of an earlier release projects only a running campaign.
            None if pace.is_some() => lines.push(projected),
            None => {}
        }
    }
    if let Some(Shortfall { reason, advice, .. }) = &explained.shortfall {
        lines.push(format!("fell short {}", in_line(reason)));
        lines.extend((!advice.is_empty()).then(|| format!("advice     {}", in_line(advice))));
    }
    lines.join("\n")
}

/// The last lines. A campaign that needs attention gets the advice for its main cause, as in the lists and the console.
fn conclusion(explained: &ExplainCampaignResponse, verdict: Verdict<'_>) -> String {
    if explained.shortfall.is_some() {
        return String::new();
    }
    let mut text = String::new();
    let mut advice = "";
    if let Some(first) = explained.checks.iter().find(|check| check.result() == CheckResult::Blocks) {
        text += &format!("\nblocked    {}: {}", condition(first), in_line(&first.finding));
        advice = &first.advice;
    }
    if let Verdict::NeedsAttention(attention) = verdict {
        if !advice.is_empty() && advice != attention.advice {
            text += &format!("\n           {}", in_line(advice));
        }
        text += &format!("\nattention  {}", in_line(&attention.reason));
        advice = &attention.advice;
    }
    if !advice.is_empty() {
        text += &format!("\nadvice     {}", in_line(advice));
    }
    match &explained.explanation[..] {
        _ if !text.is_empty() => text,
        "" => "\nverdict    nothing blocks the campaign".to_owned(),
        explanation => format!("\nverdict    {}", in_line(explanation)),
    }
}

fn tracks(tracks: &[TrackQuality]) -> String {
    let mut table = look::table(["track", "recent plays", "skipped", "usual", "quality", "held back"]);
    for track in tracks.iter().take(TRACKS_SHOWN) {
        table.add_row([
            in_line(&track.track_id).into_owned(),
            format!("{:.0}", track.plays),
            percent::<0>(track.skip_share),
            track.usual_skip_share.map_or_else(|| "-".to_owned(), percent::<0>),
            format!("{:.2}", track.quality),
            match (track.held_back, track.inherited) {
                (false, _) => "no".to_owned(),
                (true, false) => "yes".to_owned(),
                (true, true) => "yes, for skips in other campaigns".to_owned(),
            },
        ]);
    }
    match tracks.len().saturating_sub(TRACKS_SHOWN) {
        0 => table.to_string(),
        more => format!("{table}\n--json also lists the other {}", look::counted(more as u64, "track")),
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::{Attention, DeliveryCheck, DeliveryCondition};

    use super::*;

    #[test]
    fn an_unknown_projection_is_never_a_number_and_a_finished_campaign_has_none() {
        let projection = Projection { low_micros: 3, high_micros: 6, basis: "Why.".into(), known: false };
        let unknown = ExplainCampaignResponse {
            budget_micros: 10,
            projected_micros: 4,
            counts_plays: true,
            projection: Some(projection.clone()),
            ..Default::default()
        };
        let projection = Some(Projection { known: true, ..projection });
        let known = ExplainCampaignResponse { projection, ..unknown.clone() };
        let shortfall = Some(Shortfall { reason: "It was paused.".into(), ..Default::default() });
        let finished = ExplainCampaignResponse { projection: None, shortfall, ..unknown.clone() };
        for (explained, json, text) in [
            (unknown, None, "projected  not known yet. Why.\n"),
            (known, Some(4), "(40 %), if nothing changes\n           Probably 3 plays to 6 plays. Why.\n"),
            (finished, Some(4), "the plan is at 0 plays\nfell short It was paused."),
        ] {
            assert_eq!(to_json(&explained).expect("writes")["projected_micros"].as_u64(), json);
            let shown = describe(&explained, None) + &conclusion(&explained, Verdict::Unplanned);
            assert!(shown.contains(text), "{shown}");
        }
    }

    #[test]
    fn a_campaign_that_needs_attention_says_so_although_nothing_blocks_it_now() {
        let flag = Attention { reason: "It lags.".into(), advice: "Add tracks.".into(), ..Default::default() };
        let explained = ExplainCampaignResponse::default();
        assert_eq!(
            conclusion(&explained, Verdict::NeedsAttention(&flag)),
            "\nattention  It lags.\nadvice     Add tracks."
        );
        assert_eq!(conclusion(&explained, Verdict::Paced(Pace::Behind)), "\nverdict    nothing blocks the campaign");
    }

    #[test]
    fn the_first_condition_that_blocks_is_repeated_with_its_advice() {
        let check = |condition: DeliveryCondition, result: CheckResult, text: &str| DeliveryCheck {
            condition: condition.into(),
            result: result.into(),
            finding: format!("Found {text}."),
            advice: format!("Change {text}."),
            stops_tracks: false,
        };
        let track = TrackQuality { track_id: "t\n1".into(), skip_share: 0.9, held_back: true, ..Default::default() };
        let explained = ExplainCampaignResponse {
            checks: vec![
                check(DeliveryCondition::Active, CheckResult::Passes, "a"),
                check(DeliveryCondition::TrackQuality, CheckResult::Blocks, "b"),
                check(DeliveryCondition::EnoughTraffic, CheckResult::Blocks, "c"),
            ],
            budget_micros: 50_000_000,
            settled_micros: 1_240_000,
            planned_micros: 12_345_678,
            projected_micros: 5_000_000,
            tracks: vec![track; 11],
            ..Default::default()
        };
        let shown = describe(&explained, Some(Pace::Behind)) + &conclusion(&explained, Verdict::Paced(Pace::Behind));
        let end = "--json also lists the other 1 track
settled    1.24, and the plan is at 12.34
projected  5.00 of 50.00 (10 %), if nothing changes
blocked    track quality: Found b.
advice     Change b.";
        assert!(shown.ends_with(end) && shown.contains("t\\u000a1") && shown.contains("90 %"), "{shown}");
        let ahead = describe(&ExplainCampaignResponse { planned_micros: 500_000, ..explained }, Some(Pace::Ahead));
        assert!(ahead.contains("settled    1.24, which is ahead of the plan of 0.50"), "{ahead}");
        let opt_in = ExplainCampaignResponse {
            settled_micros: 7,
            counts_plays: true,
            floor_factor: Some(1.8),
            ..Default::default()
        };
        let end = "delivered  7 plays. An opt-in has no goal and no plan
floor      the artist is below the floor, so the boost is multiplied by 1.80
verdict    nothing blocks the campaign";
        assert!((describe(&opt_in, None) + &conclusion(&opt_in, Verdict::Unplanned)).ends_with(end));
    }
}
