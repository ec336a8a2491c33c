//! Encodes stored rows of the feed in the form of the API, which has names in place of hashes and numbers.
//!
//! A busy shard has a row for each play. All rows of a page therefore pass through one value, whose texts keep their
//! memory.

use std::{collections::BTreeMap, sync::Arc};

use andante_actor::shard::Shard;
use andante_api::{
    placement_id,
    v1::{self, FeedRowKind},
};
use andante_base::{calendar, records::SurfaceList};
use andante_campaign::{
    book::{CampaignState, FeedPage, StoredHistory},
    proto::{self, FeedEvent, Kind},
    token::{TRACK_MASK, campaign_key, id_in_feed, pseudonym, track_key},
};
use prost::Message as _;

/// The tag of `ReadFeedResponse.rows`, which comes before each row.
const ROW_TAG: u8 = 0x0a;
/// The usual size of an encoded row.
const ROW_BYTES: usize = 250;

/// Returns an encoded `ReadFeedResponse` that has only the rows of the page, after a gap if rows were lost.
pub(super) fn encode(
    shard: &Shard,
    page: &FeedPage,
    surfaces: &SurfaceList,
    listener_key: &[u8; 32],
    now_ms: u64,
) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(page.until.saturating_sub(page.first) as usize * ROW_BYTES);
    let mut append = |row: &v1::FeedRow| {
        encoded.push(ROW_TAG);
        row.encode_length_delimited(&mut encoded).expect("a vector grows");
    };
    let mut row = v1::FeedRow::default();
    if page.first > page.from {
        (row.shard, row.position, row.until_position) = (shard.id.0, page.from, page.first);
        (row.kind, row.at_ms) = (FeedRowKind::Gap.into(), now_ms);
        append(&row);
    }
    let listener_key = (!page.reader.omits_listeners).then_some(listener_key);
    let mut names = Names { shard, surfaces, listener_key, tracks: BTreeMap::new(), days: BTreeMap::new() };
    page.for_each_row(|position, stored| {
        row.clear();
        (row.shard, row.position) = (shard.id.0, position);
        fill(&mut row, stored);
        if let Some(outcome) = &stored.outcome {
            names.fill_token(&mut row, stored, outcome);
        }
        append(&row);
    });
    encoded
}

/// Sets the fields that every kind of row can have.
fn fill(row: &mut v1::FeedRow, stored: &proto::FeedRow) {
    let money = |amount: u64| if stored.counts_plays { 0 } else { amount };
    let event = stored.event();
    let amount_micros = if stored.counts_plays { 0 } else { stored.due_micros() };
    let (kind, plays) = match event {
        FeedEvent::Opening | FeedEvent::Restored if !stored.what.is_empty() => (FeedRowKind::Account, 0),
        FeedEvent::Adjusted => (FeedRowKind::Adjustment, 0),
        FeedEvent::Opening | FeedEvent::Restored if stored.campaign.is_empty() => (FeedRowKind::Adjustment, 0),
        FeedEvent::Opening | FeedEvent::Restored => (FeedRowKind::Opening, stored.plays.cast_signed()),
        FeedEvent::Billed | FeedEvent::BilledLate => (FeedRowKind::Billing, 1),
        FeedEvent::Reversed => (FeedRowKind::Reversal, -1),
        FeedEvent::Unfunded => (FeedRowKind::Unfunded, 0),
        FeedEvent::Recorded => (FeedRowKind::Outcome, 0),
        FeedEvent::Created | FeedEvent::Updated | FeedEvent::Deleted => (FeedRowKind::Change, 0),
        FeedEvent::Account => (FeedRowKind::Account, 0),
        FeedEvent::Rights => (FeedRowKind::Rights, 0),
        FeedEvent::Unspecified => (FeedRowKind::Unspecified, 0),
    };
    if kind == FeedRowKind::Adjustment {
        row.day = calendar::date(stored.day).to_string();
    }
    (row.kind, row.amount_micros, row.plays) = (kind.into(), amount_micros, plays);
    (row.at_ms, row.incarnation, row.counts_plays) = (stored.at_ms, stored.incarnation, stored.counts_plays);
    row.settled_micros = money(stored.settled_micros);
    row.credited_micros = money(stored.credited_micros);
    row.price_micros = money(stored.price_micros);
    row.late = matches!(event, FeedEvent::BilledLate | FeedEvent::Unfunded);
    row.event.push_str(event_name(event, stored.outcome.map(|outcome| outcome.kind())));
    row.event.push_str(&stored.what);
    row.entry_id.push_str(&stored.entry_id);
    row.track_id.push_str(&stored.track_id);
    row.campaign.push_str(&stored.campaign);
    row.owner.push_str(&stored.owner);
    row.reason.push_str(&stored.reason);
    row.author.push_str(&stored.author);
    let change = |proto::FieldChange { field, before, after, .. }| v1::FieldChange { field, before, after };
    row.changes.extend(stored.changes.iter().cloned().map(change));
    if let Some(proto::Description { labels, display_name, time_zone }) = &stored.description {
        row.labels.extend(labels.clone());
        row.display_name.push_str(display_name);
        row.time_zone.push_str(if time_zone.is_empty() { "UTC" } else { time_zone });
    }
}

/// The names for the hashes and numbers in the tokens of one page.
struct Names<'a> {
    shard: &'a Shard,
    surfaces: &'a SurfaceList,
    /// It is `None` if the reader omits listeners.
    listener_key: Option<&'a [u8; 32]>,
    /// By the campaign's key and incarnation.
    tracks: BTreeMap<(u64, u32), Tracks>,
    days: BTreeMap<u32, String>,
}

impl Names<'_> {
    /// Sets the fields of a row that come from its token.
    fn fill_token(&mut self, row: &mut v1::FeedRow, stored: &proto::FeedRow, outcome: &proto::Outcome) {
        (row.allowance, row.sequence, row.arm) = (outcome.number, outcome.sequence, outcome.arm);
        (row.stream_ms, row.hold_out) = (outcome.stream_ms, outcome.hold_out);
        row.issued_ms = u64::from(outcome.issued_s) * 1_000;
        if let Some(key) = self.listener_key.filter(|_| !outcome.lacks_listener()) {
            row.listener.push_str(&pseudonym(key, outcome.listener));
        }
        let campaign = campaign_key(&stored.campaign);
        placement_id::append(&mut row.placement_id, &id_in_feed(campaign, stored.incarnation, outcome));
        row.day.push_str(self.days.entry(stored.day).or_insert_with(|| calendar::date(stored.day).to_string()));
        let letters = (outcome.market as u16).to_be_bytes().into_iter().filter(|letter| *letter != 0);
        row.market.extend(letters.map(char::from));
        row.surface.push_str(self.surfaces.name_at(outcome.surface, stored.at_ms).unwrap_or_default());
        let tracks = self.tracks.entry((campaign, stored.incarnation)).or_insert_with(|| {
            let history = self.shard.book().history_of(&stored.campaign, stored.incarnation);
            Tracks::new(history)
        });
        row.track_id.push_str(tracks.name(outcome.track).unwrap_or_default());
    }
}

/// The tracks of one campaign by their hashes.
struct Tracks {
    state: Option<Arc<CampaignState>>,
    /// The hash and the position of each track that the campaign has now, in the order of the hashes.
    present: Vec<(u64, usize)>,
    /// A history can be large, so it is decoded only for a track that the campaign no longer has.
    unread: Option<StoredHistory>,
    from_history: BTreeMap<u64, String>,
}

impl Tracks {
    fn new(history: Option<StoredHistory>) -> Self {
        let state = history.as_ref().and_then(StoredHistory::state);
        let tracks = state.iter().flat_map(|state| &state.spec.tracks);
        let mut present: Vec<(u64, usize)> = tracks.map(|track| track_key(track) & TRACK_MASK).zip(0..).collect();
        present.sort_unstable();
        Self { state, present, unread: history, from_history: BTreeMap::new() }
    }

    fn name(&mut self, hash: u64) -> Option<&str> {
        if let Ok(found) = self.present.binary_search_by_key(&hash, |(hash, _)| *hash) {
            return Some(&self.state.as_ref()?.spec.tracks[self.present[found].1]);
        }
        if let Some(stored) = self.unread.take() {
            self.from_history = stored.read().0.tracks().into_iter().map(|(hash, id)| (hash, id.to_owned())).collect();
        }
        self.from_history.get(&hash).map(String::as_str)
    }
}

fn event_name(event: FeedEvent, kind: Option<Kind>) -> &'static str {
    match (event, kind) {
        (FeedEvent::Created, _) => "created",
        (FeedEvent::Updated, _) => "updated",
        (FeedEvent::Deleted, _) => "deleted",
        (_, Some(Kind::Impression)) => "impression",
        (_, Some(Kind::Stream)) => "stream",
        (_, Some(Kind::ShortStream)) => "short_stream",
        (_, Some(Kind::Skip)) => "skip",
        (_, Some(Kind::Save)) => "save",
        (_, Some(Kind::NotUsed)) => "released",
        (_, Some(Kind::Claimed | Kind::Unspecified) | None) => "",
    }
}
