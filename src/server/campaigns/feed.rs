//! Reads the feed of one shard in the form of the API, applies the commands of its readers, and collects decisions.

use std::collections::BTreeMap;

use andante_api::v1::{self, FeedRowKind};
use andante_campaign::{
    book::{Backlog, FeedPage},
    proto::{self, FeedCommand, FeedEvent, Kind, Refusal},
    token::pseudonym,
};
use andante_cluster::{NodeId, ShardId, host::ProposeError};
use prost::Message as _;
use tokio::time::Instant;

use super::{
    Campaigns, Read, ReadError, WriteError,
    reads::{RETRY, pause, unavailable},
};
use crate::{
    calendar,
    peer::v1::{FeedPart, ReadCampaignsResponse, ReadFeed, TakeDecisions},
    shard::Shard,
    surface_list,
};

/// The stored rows of one part. Converted, they take eight times as much memory, which still fits a processor's cache.
const PART_BYTES: usize = 48 << 10;
/// Clients may retry after this time if a shard has no leader.
const RETRY_AFTER_MS: u64 = 200;

/// A part of one shard's feed.
pub(crate) struct FeedShard {
    /// The readers and the backlog of this shard alone.
    pub(crate) status: v1::GetFeedStatusResponse,
    /// The rows, if the reader exists.
    pub(crate) rows: Option<v1::ReadFeedResponse>,
    /// The position of the shard's next row.
    pub(crate) next_position: u64,
}

impl FeedShard {
    pub(super) fn to_wire(&self) -> FeedPart {
        let rows = self.rows.as_ref().map(|rows| rows.encode_to_vec());
        FeedPart { status: self.status.encode_to_vec(), rows, next_position: self.next_position }
    }

    fn from_wire(FeedPart { status, rows, next_position }: FeedPart) -> Option<Self> {
        let rows = rows.map(|rows| v1::ReadFeedResponse::decode(&rows[..])).transpose().ok()?;
        Some(Self { status: v1::GetFeedStatusResponse::decode(&status[..]).ok()?, rows, next_position })
    }
}

/// A reader's id as the API shows it.
pub(crate) fn reader_id(id: u64) -> String {
    format!("{id:016x}")
}

impl Campaigns {
    /// Reads a part of a shard's feed, as of a moment after the call began.
    pub(crate) async fn feed(&self, query: &ReadFeed, deadline: Instant) -> Result<FeedShard, ReadError> {
        let (shard, read) = (ShardId(query.shard), Read::Feed(query.clone()));
        let remote = |response: ReadCampaignsResponse| FeedShard::from_wire(response.feed?);
        let part = Box::pin(self.read_one(shard, &read, deadline, || self.feed_here(query), remote)).await?;
        part.ok_or_else(|| unavailable(format!("shard {shard} was moved during the read")))
    }

    /// A part of the feed from the local replica. It is `None` if that replica has just been removed.
    pub(super) fn feed_here(&self, query: &ReadFeed) -> Option<FeedShard> {
        let (shard, now_ms) = (self.topology.shards.get(ShardId(query.shard))?, self.topology.clock.now_ms());
        let (backlog, page) = {
            let book = shard.book();
            (book.backlog(), book.feed_page(&query.reader, query.position, PART_BYTES))
        };
        let next_position = backlog.next_position;
        let rows = page.zip(<[u8; 32]>::try_from(&query.listener_key[..]).ok()).map(|(page, listener_key)| {
            let surfaces = surface_list::names(&self.topology.host.directory().borrow());
            let mut names = Names { shard, surfaces, listener_key, tracks: BTreeMap::new() };
            names.response(&page, next_position, now_ms)
        });
        let status = status(query.shard, backlog, now_ms);
        self.topology.host.has_replica(shard.id).then_some(FeedShard { status, rows, next_position })
    }

    /// Applies a command to a shard's feed. Every such command can be repeated, so it is sent until its result is
    /// known.
    pub(crate) async fn change_feed(
        &self,
        shard: u32,
        command: FeedCommand,
        deadline: Instant,
    ) -> Result<proto::Reply, WriteError> {
        let command = FeedCommand { now_ms: self.topology.clock.now_ms(), ..command };
        let command =
            bytes::Bytes::from(proto::Command { kind: Some(proto::command::Kind::Feed(command)) }.encode_to_vec());
        let (mut backoff, mut is_in_doubt) = (RETRY, false);
        loop {
            match Box::pin(self.topology.host.submit(ShardId(shard), command.clone(), deadline)).await {
                Ok(applied) => {
                    let reply = proto::Reply::decode(applied.reply).map_err(|_| WriteError::Unknown)?;
                    return match reply.refusal() {
                        Refusal::Unspecified => Ok(reply),
                        refusal => Err(WriteError::Refused {
                            refusal,
                            detail: reply.detail,
                            lowest_budget_micros: 0,
                            campaign: None,
                        }),
                    };
                }
                Err(error) => {
                    is_in_doubt |= matches!(error, ProposeError::Unknown(_));
                    if !pause(&mut backoff, deadline).await {
                        let reason = format!("shard {shard}: {error}");
                        let not_applied = WriteError::Unavailable { reason, retry_after_ms: RETRY_AFTER_MS };
                        return Err(if is_in_doubt { WriteError::Unknown } else { not_applied });
                    }
                }
            }
        }
    }

    /// Takes the decisions that a node has recorded for a reader. The result is `None` if the node does not answer, or
    /// already records for too many readers.
    pub(crate) async fn decisions(
        &self,
        node: NodeId,
        take: &TakeDecisions,
        deadline: Instant,
    ) -> Option<v1::WatchDecisionsResponse> {
        if node == self.topology.me {
            return self.topology.decisions.take(take);
        }
        let response = self.topology.links.read(node, Read::Decisions(take.clone()).to_wire(), deadline).await.ok()?;
        v1::WatchDecisionsResponse::decode(&response.decisions?[..]).ok()
    }
}

fn status(shard: u32, backlog: Backlog, now_ms: u64) -> v1::GetFeedStatusResponse {
    let reader = |(reader, lag_rows, oldest_ms): (proto::FeedReader, u64, Option<u64>)| v1::FeedReader {
        all_outcomes: reader.all_outcomes,
        created_ms: reader.created_ms,
        lag_rows,
        lag_ms: oldest_ms.map_or(0, |oldest_ms| now_ms.saturating_sub(oldest_ms)),
        dropped_rows: reader.dropped_rows,
        id: reader_id(reader.id),
        cursors: vec![v1::FeedCursor { shard, position: reader.position, reader_id: reader_id(reader.id) }],
        name: reader.name,
    };
    v1::GetFeedStatusResponse {
        readers: backlog.readers.into_iter().map(reader).collect(),
        backlog_bytes: backlog.bytes,
        limit_bytes: backlog.limit_bytes,
        currency: String::new(),
    }
}

/// Turns the hashes and numbers of stored rows into names.
struct Names<'a> {
    shard: &'a Shard,
    surfaces: Vec<String>,
    listener_key: [u8; 32],
    /// The tracks by hash of each campaign so far, by its incarnation.
    tracks: BTreeMap<u32, BTreeMap<u64, String>>,
}

impl Names<'_> {
    fn response(&mut self, page: &FeedPage, next_position: u64, now_ms: u64) -> v1::ReadFeedResponse {
        let shard = self.shard.id.0;
        let gap = (page.first > page.from).then(|| v1::FeedRow {
            shard,
            position: page.from,
            kind: FeedRowKind::Gap.into(),
            at_ms: now_ms,
            until_position: page.first,
            ..Default::default()
        });
        let mut rows = Vec::with_capacity(page.until.saturating_sub(page.first) as usize + 1);
        rows.extend(gap);
        rows.extend(page.rows().map(|(position, row)| v1::FeedRow { shard, position, ..self.row(row) }));
        v1::ReadFeedResponse {
            rows,
            cursor: Some(v1::FeedCursor { shard, position: page.until, reader_id: reader_id(page.reader.id) }),
            from_position: page.from,
            caught_up: page.until >= next_position,
        }
    }

    fn row(&mut self, row: proto::FeedRow) -> v1::FeedRow {
        let money = |amount: u64| if row.counts_plays { 0 } else { amount };
        let (price, event) = (money(row.price_micros).cast_signed(), row.event());
        let (kind, amount_micros, plays) = match event {
            FeedEvent::Opening | FeedEvent::Restored => {
                let due = money(row.settled_micros.saturating_sub(row.credited_micros));
                (FeedRowKind::Opening, due.cast_signed(), row.plays.cast_signed())
            }
            FeedEvent::Billed | FeedEvent::BilledLate => (FeedRowKind::Billing, price, 1),
            FeedEvent::Reversed => (FeedRowKind::Reversal, -price, -1),
            FeedEvent::Unfunded => (FeedRowKind::Unfunded, 0, 0),
            FeedEvent::Recorded => (FeedRowKind::Outcome, 0, 0),
            FeedEvent::Created | FeedEvent::Updated | FeedEvent::Deleted => (FeedRowKind::Change, 0, 0),
            FeedEvent::Unspecified => (FeedRowKind::Unspecified, 0, 0),
        };
        let token = row.outcome.map(|outcome| self.token(&row, &outcome)).unwrap_or_default();
        let change = |proto::FieldChange { field, before, after, .. }| v1::FieldChange { field, before, after };
        v1::FeedRow {
            kind: kind.into(),
            at_ms: row.at_ms,
            incarnation: row.incarnation,
            counts_plays: row.counts_plays,
            amount_micros,
            settled_micros: money(row.settled_micros),
            credited_micros: money(row.credited_micros),
            plays,
            price_micros: money(row.price_micros),
            event: event_name(event, row.outcome.map(|outcome| outcome.kind())).into(),
            late: matches!(event, FeedEvent::BilledLate | FeedEvent::Unfunded),
            campaign: row.campaign,
            owner: row.owner,
            reason: row.reason,
            author: row.author,
            changes: row.changes.into_iter().map(change).collect(),
            ..token
        }
    }

    /// The fields of a row that come from its token.
    fn token(&mut self, row: &proto::FeedRow, outcome: &proto::Outcome) -> v1::FeedRow {
        let tracks = self.tracks.entry(row.incarnation).or_insert_with(|| {
            let stored = self.shard.book().history_of(&row.campaign, row.incarnation);
            let history = stored.map(|stored| stored.read().0);
            history.iter().flat_map(|history| history.tracks()).map(|(hash, id)| (hash, id.to_owned())).collect()
        });
        let surface = (outcome.surface as usize).checked_sub(1).and_then(|at| self.surfaces.get(at));
        v1::FeedRow {
            allowance: outcome.number,
            sequence: outcome.sequence,
            listener: pseudonym(&self.listener_key, outcome.listener),
            track_id: tracks.get(&outcome.track).cloned().unwrap_or_default(),
            surface: surface.cloned().unwrap_or_default(),
            market: (outcome.market as u16)
                .to_be_bytes()
                .into_iter()
                .filter(|letter| *letter != 0)
                .map(char::from)
                .collect(),
            arm: outcome.arm,
            issued_ms: u64::from(outcome.issued_s) * 1_000,
            day: calendar::date(row.day).to_string(),
            stream_ms: outcome.stream_ms,
            hold_out: outcome.hold_out,
            ..Default::default()
        }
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
