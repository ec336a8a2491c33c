//! `andante feed decisions`: prints the decision log.

use std::mem::take;

use andante_api::v1::{BidRecord, ClaimRecord, DecisionRecord, WatchDecisionsRequest, WatchDecisionsResponse};
use andante_client::DecisionStream;
use andante_ui_shared::{connect::Common, failure::Failure, output::Output};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{
    read::{WRITE_GRACE, print_lines},
    until_forced_to_end, values,
};

pub(super) const HELP: &str = "\
Examples:
  andante feed decisions --sample 1% > decisions.jsonl
  andante feed decisions --sample 100% | head";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The share of listeners to sample, such as 1% or 0.01. A listener is either always or never in the sample.
    #[arg(long, value_name = "SHARE", default_value = "1%", value_parser = values::share)]
    sample: f64,
    /// Commands that use the same name divide the records among them. Use another name to get all of them.
    #[arg(long, value_name = "NAME", default_value = "command-line", value_parser = values::name)]
    reader: String,
    /// Leave the field `listener` empty.
    #[arg(long)]
    omit_listeners: bool,
    #[command(flatten)]
    pub(super) common: Common,
}

pub(super) async fn run(Args { sample, reader, omit_listeners, common }: Args) -> anyhow::Result<()> {
    let stream = common.client()?.watch_decisions(WatchDecisionsRequest { reader, sample_share: sample });
    Output::new(common.json).make_private();
    let stop = CancellationToken::new();
    tokio::select! {
        biased;
        () = until_forced_to_end(&stop, WRITE_GRACE) => Ok(()),
        printed = print(stream, omit_listeners, &stop, Output::new(common.json)) => printed,
    }
}

async fn print(
    mut stream: DecisionStream,
    omit_listeners: bool,
    stop: &CancellationToken,
    output: Output,
) -> anyhow::Result<()> {
    let mut has_begun = false;
    let mut is_recording = false;
    while let Some(next) = stop.run_until_cancelled(stream.next()).await {
        match next {
            Ok(mut message) => {
                if omit_listeners {
                    message.omit_listeners();
                }
                if !is_recording {
                    output.note("The nodes are recording decisions.");
                }
                (has_begun, is_recording) = (true, true);
                if !print_lines(&lines(&message)).await? {
                    break;
                }
            }
            Err(error) if has_begun && error.transient() => {
                if take(&mut is_recording) {
                    output.note(format!("warning: {} (will be retried)", Failure::from(error)));
                }
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn lines(message: &WatchDecisionsResponse) -> Vec<Value> {
    let dropped = (message.dropped > 0).then(|| json!({"type": "dropped", "records": message.dropped}));
    let unreachable = message.unreachable.then(|| json!({"type": "unreachable"}));
    let records = message.decisions.iter().map(decision).chain(message.claims.iter().map(claim));
    let mut lines: Vec<Value> = dropped.into_iter().chain(unreachable).chain(records).collect();
    lines.iter_mut().for_each(|line| line["node_id"] = message.node_id.into());
    lines
}

fn decision(record: &DecisionRecord) -> Value {
    let DecisionRecord {
        decision_id,
        at_ms,
        request_id,
        listener,
        surface,
        market,
        model,
        arm,
        mode,
        track_ids,
        relevances,
        bids,
        bids_omitted,
    } = record;
    json!({
        "type": "decision", "decision_id": decision_id, "at_ms": at_ms, "request_id": request_id, "listener": listener,
        "surface": surface, "market": market, "model": model, "arm": arm, "mode": mode, "track_ids": track_ids,
        "relevances": relevances, "bids": bids.iter().map(bid).collect::<Value>(), "bids_omitted": bids_omitted,
    })
}

fn bid(bid: &BidRecord) -> Value {
    json!({
        "candidate": bid.candidate, "campaign": bid.campaign, "incarnation": bid.incarnation, "owner": bid.owner,
        "reason": bid.reason(), "score": bid.score, "score_without_randomness": bid.score_without_randomness,
        "relevance_needed": bid.relevance_needed, "price_micros": bid.price_micros, "offer_id": bid.offer_id,
        "allowance": bid.allowance, "sequence": bid.sequence, "placement_id": bid.placement_id,
        "cutoff": bid.cutoff, "boost_needed": bid.boost_needed, "probability": bid.probability,
    })
}

fn claim(claim: &ClaimRecord) -> Value {
    json!({
        "type": "claim", "at_ms": claim.at_ms, "offer_id": claim.offer_id, "listener": claim.listener,
        "campaign": claim.campaign, "incarnation": claim.incarnation, "track_id": claim.track_id,
        "status": claim.status(), "hold_out": claim.hold_out, "allowance": claim.allowance, "sequence": claim.sequence,
        "placement_id": claim.placement_id, "measures_lift": claim.measures_lift,
        "hold_out_share": claim.hold_out_share,
    })
}
