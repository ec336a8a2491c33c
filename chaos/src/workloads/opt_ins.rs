//! In plans with opt-ins, clients change selections before, at and after the end of a month, and export them.
//!
//! All clients add and withdraw tracks of their own for one owner, so their changes overtake each other. Each client also
//! replaces the whole selection of an owner of its own. Tracks often get another artist, which moves them between shards.
//! A client repeats each change until it succeeds.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{self, SelectionAction};
use tonic::Status;

use super::operator;
use crate::{
    clock::true_now_ms,
    events::{ClientEvent, SelectionChanged},
    plan::Load,
    world::client::{Client, Stage},
};

const SHARED_OWNER: &str = "distributor";
const TRACKS: u64 = 24;
const ARTISTS: u64 = 8;
/// Both months of a run.
const PERIOD: &str = "2027-01..2027-02";
const DEADLINE: Duration = Duration::from_secs(3);
const PAUSE_MS: u64 = 2_000;
const RETRY_MS: u64 = 300;

/// The owner of each client, and then the shared one.
pub(super) fn owners(load: &Load) -> Vec<String> {
    let own = (0..load.clients).map(|position| format!("label-{position}"));
    if load.opt_ins { own.chain([SHARED_OWNER.to_owned()]).collect() } else { Vec::new() }
}

/// The tracks of the client at a position.
pub(super) fn tracks(position: usize) -> Vec<String> {
    (0..TRACKS).map(|number| format!("opted-{position}-{number}")).collect()
}

pub(super) async fn select(client: Arc<Client>) {
    if !client.plan.load.opt_ins {
        return;
    }
    let _under_way = client.begin();
    until_done(&client, "listener cost", async || client.call(DEADLINE, &operator::limit_listener_cost(0.01)).await)
        .await;
    let own = owners(&client.plan.load).swap_remove(client.position);
    tokio::join!(keep_changing(&client, SHARED_OWNER), keep_changing(&client, &own));
    let export = until_done(&client, "export", async || export(&client).await).await;
    client.monitor.client_event(&ClientEvent::OptInsExported(&export));
}

async fn until_done<T>(client: &Client, what: &str, attempt: impl AsyncFn() -> Result<T, Status>) -> T {
    loop {
        match attempt().await {
            Ok(done) => {
                client.failures.lock().remove(what);
                return done;
            }
            Err(status) => client.failures.lock().insert(what.to_owned(), status.message().to_owned()),
        };
        client.pause(RETRY_MS).await;
    }
}

async fn keep_changing(client: &Client, owner: &str) {
    while client.stage.now() < Stage::Quiet {
        change(client, owner).await;
        if client.dice.one_in(4)
            && let Ok(export) = export(client).await
        {
            client.monitor.client_event(&ClientEvent::OptInsExported(&export));
        }
        client.pause(PAUSE_MS).await;
    }
}

async fn change(client: &Client, owner: &str) {
    use SelectionAction::{Add, Remove, Replace};
    let dice = &client.dice;
    let from_next_month = client.dice.one_in(2);
    let action = *dice.pick(if owner == SHARED_OWNER { &[Add, Add, Remove] } else { &[Replace, Add, Remove] });
    let all = tracks(client.position);
    let first = dice.pick(&all);
    let named = all.iter().filter(|track| *track == first || dice.one_in(if action == Replace { 2 } else { 6 }));
    let entry = |track: &String| v1::OptInTrack {
        track: track.clone(),
        artist: format!("artist-{}", dice.within(1..=ARTISTS)),
    };
    let tracks: Vec<v1::OptInTrack> = named.map(entry).collect();
    let is_named = |track: &String| tracks.iter().any(|entry| entry.track == *track);
    let decided = all.iter().filter(|track| action == Replace || is_named(track));
    let selected: Vec<(&str, bool)> =
        decided.map(|track| (track.as_str(), action != Remove && is_named(track))).collect();
    let change = v1::SelectionChange {
        owner: owner.to_owned(),
        action: action.into(),
        from_next_month,
        track_count: Some(tracks.len() as u64),
        may_withdraw_most: true,
        ..Default::default()
    };
    let request = v1::ChangeSelectionRequest { change: Some(change), tracks };
    let called_ms = true_now_ms();
    let attempt = async || client.call(DEADLINE, &request).await;
    until_done(client, owner, attempt).await;
    let changed =
        SelectionChanged { owner, selected: &selected, from_next_month, called_ms, returned_ms: true_now_ms() };
    client.monitor.client_event(&ClientEvent::SelectionChanged(changed));
}

/// All pages of an export as one.
async fn export(client: &Client) -> Result<v1::ExportOptInsResponse, Status> {
    let mut request = v1::ExportOptInsRequest { period: PERIOD.into(), ..Default::default() };
    let mut records = Vec::new();
    loop {
        let page = client.call(DEADLINE, &request).await?;
        records.extend(page.records.iter().cloned());
        if page.next_page_token.is_empty() {
            return Ok(v1::ExportOptInsResponse { records, ..page });
        }
        request.page_token = page.next_page_token;
    }
}
