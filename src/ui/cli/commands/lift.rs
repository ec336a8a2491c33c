//! `andante lift`.

use std::process::ExitCode;

use andante_api::v1::{GetLiftRequest, GetLiftResponse};
use andante_ui_shared::{
    connect::Common,
    lift::Account,
    look::{self, bar, in_line},
    output::Output,
    typed,
};

/// Options of `andante lift`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante lift spring-ep
  andante lift --owner northlight")]
pub(crate) struct Args {
    /// The name of the campaign. Default: all campaigns together.
    #[arg(value_name = "CAMPAIGN", value_parser = typed::filter)]
    campaign: Option<String>,
    /// Include only the campaigns of this owner. Their results are added up, so small campaigns get an answer sooner.
    #[arg(long, value_parser = typed::filter)]
    owner: Option<String>,
    #[command(flatten)]
    pub(crate) common: Common,
}

pub(crate) async fn run(Args { campaign, owner, common }: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(common.json);
    let subject = match (&campaign, &owner) {
        (Some(campaign), _) => in_line(campaign).into_owned(),
        (None, Some(owner)) => format!("the campaigns of {}", in_line(owner)),
        (None, None) => "all campaigns".to_owned(),
    };
    let request = GetLiftRequest { campaign: campaign.unwrap_or_default(), owner: owner.clone().unwrap_or_default() };
    let client = common.client()?;
    let waiting = bar(output.is_json(), None, "{spinner} reading the campaigns {elapsed}");
    waiting.enable_steady_tick(std::time::Duration::from_millis(200));
    let lift = client.lift(request).await;
    waiting.finish_and_clear();
    output.result(&lift?, |lift| describe(lift, &subject) + &owner_hint(lift, owner.as_deref()))?;
    Ok(ExitCode::SUCCESS)
}

fn describe(lift: &GetLiftResponse, subject: &str) -> String {
    let Account { findings: mut lines, groups, remarks } = Account::new(lift, subject);
    if !groups.is_empty() {
        let mut table = look::table(["listeners", "placements", "streams", "streamed"]);
        for (name, group, share) in groups {
            table.add_row([name.to_owned(), group.placements.to_string(), group.streams.to_string(), share]);
        }
        look::align_right(&mut table, 1..4);
        lines.push(table.to_string());
    }
    lines.extend(remarks);
    lines.join("\n")
}

/// A further line for an empty result. A wrong owner gives the same result as campaigns without hold-outs.
fn owner_hint(lift: &GetLiftResponse, owner: Option<&str>) -> String {
    match owner {
        Some(owner) if lift.campaigns + lift.campaigns_left_out + lift.campaigns_biased == 0 => {
            format!("\nOnly campaigns of the owner {owner:?} were included. `andante campaign list` shows the owners.")
        }
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_api::v1::{LiftEstimate, LiftGroup};
    use andante_ui_shared::lift::HOW_TO_START;

    fn lift(estimate: Option<[f64; 3]>) -> GetLiftResponse {
        let price = |streams: f64| (streams > 0.0).then(|| 40e6 / streams);
        let estimate = estimate.map(|[low, streams, high]| LiftEstimate {
            additional_streams: streams,
            additional_streams_low: low,
            additional_streams_high: high,
            price_micros: price(streams),
            price_low_micros: price(high),
            price_high_micros: price(low),
            paid_streams: None,
        });
        GetLiftResponse {
            currency: "EUR".into(),
            campaigns: 1,
            promoted: Some(LiftGroup { placements: 4_000, streams: 2_000 }),
            held_out: Some(LiftGroup { placements: 450, streams: 150 }),
            estimate,
            ..Default::default()
        }
    }

    #[test]
    fn placements_without_any_stream_point_to_late_reports() {
        let group = Some(LiftGroup { placements: 400, streams: 0 });
        let text = describe(&GetLiftResponse { promoted: group, held_out: group, ..lift(None) }, "spring-ep");
        assert!(text.starts_with("The lift of spring-ep is unknown.") && text.contains("a late window"), "{text}");
    }

    #[test]
    fn a_clear_effect_has_its_streams_and_their_price() {
        insta::assert_snapshot!(describe(&lift(Some([470.2, 666.7, 863.1])), "spring-ep"), @"
        The promotion of spring-ep added about 667 streams (95 % interval: 470 to 864).
        The effect is clear, because the whole interval is above 0.
        One additional stream cost about 0.06 EUR (95 % interval: 0.046 to 0.085).
        ┌─────────────────────────────────────────────┐
        │ listeners   placements   streams   streamed │
        ╞═════════════════════════════════════════════╡
        │ promoted          4000      2000     50.0 % │
        │ held out           450       150     33.3 % │
        └─────────────────────────────────────────────┘
        ");
    }

    #[test]
    fn an_empty_result_names_the_owner_that_it_was_limited_to() {
        let empty = GetLiftResponse::default();
        assert!(owner_hint(&empty, Some("nortlight")).contains("of the owner \"nortlight\""));
        assert_eq!([owner_hint(&empty, None), owner_hint(&lift(None), Some("northlight"))], ["", ""]);
    }

    #[test]
    fn an_effect_that_is_uncertain_harmful_or_unknown_is_never_called_a_success() {
        let few = GetLiftResponse { held_out_needed: 60, campaigns_left_out: 2, ..lift(None) };
        let unsplit = GetLiftResponse { campaigns: 0, campaigns_left_out: 1, held_out: None, ..lift(None) };
        for (lift, expected) in [
            (lift(Some([-50.0, 100.0, 250.0])), ["The effect is not clear", "0.40 EUR (95 % interval: 0.16 or more)"]),
            (lift(Some([-300.0, -200.0, -100.0])), ["lost about 200 streams", "clearly did harm"]),
            (few, ["needs about 60 more hold-outs.", "leave out 2 campaigns"]),
            (unsplit, ["not enough data", HOW_TO_START]),
            (
                GetLiftResponse { campaigns_biased: 1, ..Default::default() },
                ["is unknown", "reached a frequency cap sooner"],
            ),
            (
                GetLiftResponse { campaigns_biased: 2, ..lift(None) },
                ["not enough data", "leave out 2 capped campaigns"],
            ),
            (GetLiftResponse::default(), ["The lift of c is unknown", HOW_TO_START]),
        ] {
            let text = describe(&lift, "c");
            assert!(expected.iter().all(|part| text.contains(part)) && !text.contains("is clear"), "{text}");
        }
    }
}
