//! The outcomes of placements. Clients report them in time, late, twice, in any order, or never.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{self, OutcomeKind};
use futures::future::join_all;

use super::{
    campaigns, edits, forger, offline,
    reports::{LONG_MS, SHORT_MS, event, long_stream, report},
    reversals,
};
use crate::world::client::{Client, Stage};

/// Clients keep one in `KEPT_ONE_IN` tokens of temporary campaigns. They report it `KEPT_TRIES` times, with this
/// mean pause.
const KEPT_ONE_IN: u64 = 12;
const KEPT_TRIES: u32 = 25;
const KEPT_MS: u64 = 2_500;
/// For one in this many tokens, the client first reports a changed copy.
const CHANGED_ONE_IN: u64 = 40;

/// Reports the outcome of a placement, or loses its token.
pub(super) async fn follow_up(client: &Arc<Client>, placement: &v1::Placement) {
    let dice = &client.dice;
    let load = &client.plan.load;
    let token = &placement.token;
    if edits::is_fully_observed(&placement.campaign) && dice.one_in(KEPT_ONE_IN) {
        return keep(client, token).await;
    }
    if dice.chance(load.reversed) {
        tokio::spawn(reversals::reverse(client.clone(), placement.clone()));
    }
    if campaigns::late_window_ms(client, &placement.campaign) > 0 && dice.chance(load.offline) {
        tokio::spawn(offline::play(client.clone(), placement.clone(), offline::delay_ms(client, placement)));
        return;
    }
    if dice.chance(load.lost) {
        return;
    }
    if dice.one_in(CHANGED_ONE_IN) {
        forger::report_changed(client, token).await;
    }
    if dice.chance(load.late) {
        // Around the expiry, as the client's clock sees it, or long after.
        let around_ms = placement.expires_ms.saturating_sub(client.now_ms()).min(load.hold_ms);
        let wait_ms =
            if dice.one_in(3) { around_ms + dice.within(5_000..=90_000) } else { around_ms.saturating_sub(500) };
        tokio::time::sleep(Duration::from_millis(wait_ms + dice.within(0..=1_000))).await;
    } else {
        client.pause(700).await;
    }
    if dice.chance(load.not_used) {
        report(client, &event(token, OutcomeKind::NotUsed, 0)).await;
        // Some clients then report a stream as well: a released token stays released.
        if dice.one_in(4) {
            report(client, &long_stream(token)).await;
        }
    } else if dice.one_in(2) {
        play_with_last_report(client, token).await;
    } else {
        play(client, token).await;
    }
}

/// Reports a play in order, and never says that it is over.
async fn play(client: &Arc<Client>, token: &[u8]) {
    let dice = &client.dice;
    report(client, &event(token, OutcomeKind::Impression, 0)).await;
    match dice.within(0..=9) {
        0 => drop(report(client, &event(token, OutcomeKind::Skip, 0)).await),
        1 => drop(report(client, &event(token, OutcomeKind::Stream, SHORT_MS)).await),
        _ => {
            let billed = report(client, &long_stream(token)).await;
            if dice.one_in(8) {
                report(client, &event(token, OutcomeKind::Save, 0)).await;
            }
            if billed && dice.one_in(6) {
                let delay_ms = dice.within(if dice.one_in(2) { 250..=1_750 } else { 15_000..=105_000 });
                tokio::spawn(offline::repeat(client.clone(), long_stream(token), delay_ms));
            }
        }
    }
}

/// Sends the last report of a play and up to two earlier ones, in random order or all at once.
async fn play_with_last_report(client: &Client, token: &[u8]) {
    use OutcomeKind::{Impression, Save, Skip, Stream};
    let dice = &client.dice;
    let total_ms = match dice.within(0..=7) {
        0 => 0,
        1 => SHORT_MS,
        _ => LONG_MS,
    };
    let earlier = [(Impression, 0), (Save, 0), (Stream, total_ms.min(SHORT_MS)), (Stream, total_ms)];
    let earlier = dice.several(&earlier, *dice.pick(&[0, 0, 1, 2]));
    let mut events: Vec<_> = earlier.into_iter().map(|(kind, stream_ms)| event(token, kind, stream_ms)).collect();
    let kind = *dice.pick(&[Stream, Stream, Stream, Skip, Skip, Impression, Save]);
    events.insert(dice.below(events.len() + 1), v1::OutcomeEvent { last: true, ..event(token, kind, total_ms) });
    if dice.one_in(4) {
        join_all(events.iter().map(|event| report(client, event))).await;
    } else {
        for event in &events {
            report(client, event).await;
        }
    }
    // Some clients contradict their last report. A finished play must not bill even then.
    if total_ms < LONG_MS && dice.one_in(3) {
        report(client, &long_stream(token)).await;
    }
}

/// Keeps a token of a temporary campaign, and reports it repeatedly: it must not bill a later campaign.
async fn keep(client: &Client, token: &[u8]) {
    for _ in 0..KEPT_TRIES {
        if client.stage.now() >= Stage::Quiet {
            return;
        }
        report(client, &long_stream(token)).await;
        client.pause(KEPT_MS).await;
    }
}
