//! Permanent campaigns, which exist during the whole run: each client creates its share of them.

use std::{sync::Arc, time::Duration};

use andante_api::v1;
use andante_campaign::token::campaign_key;
use andante_cluster::{BUCKETS, bucket_of};
use tonic::Code;

use crate::world::client::Client;

/// What all deliveries cost, micros.
pub const PRICE_MICROS: u64 = 1_000;
/// The shortest stream that bills: the shortest hold time leaves time to report it.
pub const MIN_STREAM_MS: u64 = 5_000;
/// Tracks of a campaign.
pub const TRACKS: u64 = 3;
/// The owner of most campaigns.
pub(super) const OWNER: &str = "label";
/// The owner whose opt-in is played. Its tracks are named like those of a campaign of this name.
pub(super) const OPTED_IN: &str = "indie";
/// The campaigns of the returning listeners.
pub const ALBUM: &str = "album";
/// The campaign that gets the places that the album leaves.
pub const RUNNER_UP: &str = "runner-up";
/// The album's frequency cap and its window. It has more tracks than that, and no clock fault ends the window.
pub const ALBUM_CAP: (u32, u64) = (2, 86_400_000);
/// No listener reaches the runner-up's frequency cap.
const RUNNER_UP_CAP: (u32, u64) = (1_000, 60_000);
/// The strictest frequency cap with the shortest window.
const STRICT_CAP: (u32, u64) = (1, 60_000);
/// The default frequency cap.
const RECOMMENDED_CAP: (u32, u64) = (3, 86_400_000);
/// One permanent campaign in so many has the strict cap.
const CAPPED_ONE_IN: u32 = 4;
/// The daily cap of as many other permanent campaigns.
const DAILY_CAP_MICROS: u64 = 12 * PRICE_MICROS;
/// The time zone of the campaigns with a daily cap. It is this far behind UTC during a run.
pub const TIME_ZONE: (&str, u64) = ("America/Los_Angeles", 8 * 3_600_000);
const DEADLINE: Duration = Duration::from_secs(3);
const RETRY_MS: u64 = 500;

const PREFIX: &str = "campaign-";
/// The prefix of the campaigns that clients create and delete all the time.
pub(super) const TEMPORARY: &str = "edited-";

/// The name of a permanent campaign.
pub fn name(number: u32) -> String {
    format!("{PREFIX}{number}")
}

/// A track of a campaign.
pub fn track(campaign: &str, number: u64) -> String {
    format!("{campaign}-track-{}", number % TRACKS)
}

/// All tracks of a campaign.
pub(super) fn tracks(campaign: &str) -> impl Iterator<Item = String> {
    (0..TRACKS).map(|number| track(campaign, number))
}

/// The campaign that has this track.
pub fn of_track(track: &str) -> Option<&str> {
    track.rsplit_once("-track-").map(|(campaign, _)| campaign)
}

/// Whether a campaign of this name is permanent.
pub fn is_permanent(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// The placements per listener that a campaign allows, and their window in milliseconds.
pub fn frequency_cap(is_recommended: bool, name: &str) -> Option<(u32, u64)> {
    match name {
        ALBUM => Some(ALBUM_CAP),
        RUNNER_UP => Some(RUNNER_UP_CAP),
        _ if has_strict_cap(name) => Some(STRICT_CAP),
        _ => (is_recommended && is_permanent(name)).then_some(RECOMMENDED_CAP),
    }
}

pub(super) fn has_strict_cap(name: &str) -> bool {
    number(name).is_some_and(|number| number % CAPPED_ONE_IN == 1)
}

/// The late window of a campaign. Half of the permanent campaigns have one, including some with each kind of cap. So
/// does one of the temporary campaigns that clients score.
pub(super) fn late_window_ms(client: &Client, name: &str) -> u64 {
    if has_late_window(name) { client.plan.load.late_window_ms } else { 0 }
}

pub(super) fn has_late_window(name: &str) -> bool {
    number(name).map_or(name.strip_prefix(TEMPORARY) == Some("1"), |number| matches!(number % 6, 2 | 3 | 5))
}

fn number(name: &str) -> Option<u32> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

/// The shard of a campaign: neighbouring buckets go to one.
pub fn shard_of(campaign: &str, shards: u32) -> u32 {
    u32::from(bucket_of(campaign_key(campaign))) * shards / u32::from(BUCKETS)
}

/// The settings of a campaign.
pub fn spec(client: &Client, name: &str, deliveries: u64) -> v1::CampaignSpec {
    let (frequency_cap, frequency_window_ms) = frequency_cap(client.plan.load.recommended, name).unwrap_or_default();
    let has_daily_cap = number(name).is_some_and(|number| number % CAPPED_ONE_IN == 2);
    v1::CampaignSpec {
        daily_cap_micros: if has_daily_cap { DAILY_CAP_MICROS } else { 0 },
        time_zone: if has_daily_cap { TIME_ZONE.0.to_owned() } else { String::new() },
        frequency_cap: Some(frequency_cap),
        frequency_window_ms,
        name: name.to_owned(),
        owner: OWNER.to_owned(),
        track_ids: tracks(name).collect(),
        end_ms: client.flight_end_ms(),
        budget_micros: deliveries * PRICE_MICROS,
        price_micros: PRICE_MICROS,
        billable: v1::BillableKind::Stream.into(),
        min_stream_ms: MIN_STREAM_MS,
        hold_ms: client.plan.load.hold_ms,
        late_window_ms: Some(late_window_ms(client, name)),
        expected_billable_share: 0.8,
        ..Default::default()
    }
}

/// Deliveries that the budget of a new campaign pays for. In one of five cases they are few.
pub(super) fn deliveries(client: &Client) -> u64 {
    if client.dice.one_in(5) { client.dice.within(3..=40) } else { client.plan.load.deliveries }
}

/// Creates this client's share of the campaigns, until all exist.
pub(super) async fn create(client: Arc<Client>) {
    let load = &client.plan.load;
    for number in (0..load.campaigns).filter(|number| *number as usize % load.clients as usize == client.position) {
        create_one(&client, spec(&client, &name(number), deliveries(&client))).await;
        client.count("campaigns");
    }
}

/// Repeats the creation of a campaign until it exists.
pub(super) async fn create_one(client: &Client, spec: v1::CampaignSpec) {
    let request = v1::CreateCampaignRequest { request_id: format!("create-{}", spec.name), spec: Some(spec) };
    loop {
        let answer = client.call(DEADLINE, &request);
        match answer.await {
            Ok(_) => return,
            Err(status) if status.code() == Code::AlreadyExists => return,
            Err(status) => {
                client.failures.lock().insert("an earlier creation".into(), status.message().to_owned());
                client.pause(RETRY_MS).await;
            }
        }
    }
}
