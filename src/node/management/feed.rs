//! Reads the feed of one shard in the form of the API, applies the commands of its readers, and collects decisions.

mod rows;

use std::sync::Arc;

use andante_api::v1;
use andante_base::surface_list;
use andante_campaign::{
    book::{Backlog, feed_rows_in},
    proto::{self, FeedCommand, Refusal},
};
use andante_cluster::{
    NodeId, ShardId,
    host::{OverflowPart, ProposeError},
};
use andante_macros::boxed;
use andante_router::{
    decision_log::DecisionLog,
    peer::v1::{FeedPart, ReadCampaignsResponse, ReadFeed, TakeDecisions},
    topology::Topology,
};
use futures::FutureExt as _;
use prost::Message as _;
use tokio::time::Instant;

use super::{
    Read, ReadError, WriteError,
    shard_client::{RETRY, RETRY_AFTER_MS, ShardClient, pause, unavailable},
};

/// The size of the stored rows of one part. In the form of the API, they are about twice as large.
const PART_BYTES: usize = 48 << 10;

/// A part of one shard's feed.
pub struct FeedShard {
    /// The readers and the backlog of this shard alone.
    pub status: v1::GetFeedStatusResponse,
    /// The response without its rows, if the reader exists.
    pub place: Option<v1::ReadFeedResponse>,
    /// An encoded response that has only the rows. They reach the reader without being decoded again.
    pub rows: Vec<u8>,
    /// The position of the shard's next row.
    pub next_position: u64,
}

impl FeedShard {
    pub(super) fn into_wire(self) -> FeedPart {
        let Self { status, place, rows, next_position } = self;
        FeedPart {
            status: status.encode_to_vec(),
            place: place.map(|place| place.encode_to_vec()),
            rows,
            next_position,
        }
    }

    fn from_wire(FeedPart { status, place, rows, next_position }: FeedPart) -> Option<Self> {
        let place = place.map(|place| v1::ReadFeedResponse::decode(&place[..])).transpose().ok()?;
        Some(Self { status: v1::GetFeedStatusResponse::decode(&status[..]).ok()?, place, rows, next_position })
    }
}

/// A reader's id as the API shows it.
pub fn reader_id(id: u64) -> String {
    format!("{id:016x}")
}

/// Reads the feed and the decision log, and applies the commands of their readers.
pub struct Feed {
    pub(super) topology: Arc<Topology>,
    pub(super) shards: ShardClient,
    pub(super) decision_log: Arc<DecisionLog>,
}

impl Feed {
    /// Reads a part of a shard's feed, as of a moment after the call began.
    #[boxed]
    pub async fn feed(&self, query: &ReadFeed, deadline: Instant) -> Result<FeedShard, ReadError> {
        let here = Box::pin(self.feed_here(query, deadline).map(Some));
        let remote = |response: ReadCampaignsResponse| FeedShard::from_wire(response.feed?).map(Ok);
        let part = self.shards.read_part(query.shard, Read::Feed(query.clone()), here, remote, deadline);
        part.await?.map_err(|why| unavailable(format!("shard {}: {why}", query.shard)))
    }

    /// A part of the feed from the local replica, which the caller has confirmed. The error says why the next rows cannot
    /// be read now.
    pub(super) async fn feed_here(&self, query: &ReadFeed, deadline: Instant) -> Result<FeedShard, String> {
        let shard = self.topology.shards.get(ShardId(query.shard)).ok_or("there is no such shard")?;
        let (backlog, mut page) = {
            let book = shard.book();
            (book.backlog(), book.feed_page(&query.reader, query.position, PART_BYTES))
        };
        if let Some(page) = &mut page
            && page.from < backlog.first_position
        {
            let dropped = page.from..backlog.first_position;
            match self.topology.host.read_overflow(shard.id, dropped, PART_BYTES, deadline).await? {
                OverflowPart::Chunks(chunks) => page.fill_with(&chunks),
                OverflowPart::LostUntil(position) => page.lose_until(position),
            }
        }
        let now_ms = self.topology.clock.now_ms();
        let next_position = backlog.next_position;
        let read = page.zip(<[u8; 32]>::try_from(&query.listener_key[..]).ok()).map(|(page, listener_key)| {
            let cursor =
                v1::FeedCursor { shard: query.shard, position: page.until, reader_id: reader_id(page.reader.id) };
            let place = v1::ReadFeedResponse {
                rows: Vec::new(),
                cursor: Some(cursor),
                from_position: page.from,
                caught_up: page.until >= next_position,
            };
            let surfaces = surface_list::names(&self.topology.host.directory().borrow());
            (place, rows::encode(shard, &page, &surfaces, &listener_key, now_ms))
        });
        let (place, rows) = read.unzip();
        let status = self.status_here(shard.id, backlog);
        Ok(FeedShard { status, place, rows: rows.unwrap_or_default(), next_position })
    }

    /// The readers and the backlog of a local replica. A reader's lag includes its rows on disk.
    pub fn status_here(&self, shard: ShardId, backlog: Backlog) -> v1::GetFeedStatusResponse {
        let host = &self.topology.host;
        let now_ms = self.topology.clock.now_ms();
        let mut readers = Vec::new();
        for (reader, mut lag_rows, mut oldest_ms) in backlog.readers {
            let position = reader.position;
            let mut dropped_rows = 0;
            if position < backlog.first_position {
                dropped_rows = host.lost_overflow(shard, position).iter().map(feed_rows_in).sum();
                lag_rows += feed_rows_in(&(position..backlog.first_position)).saturating_sub(dropped_rows);
                oldest_ms = host.overflow_made_ms(shard, position).or(oldest_ms);
            }
            readers.push(v1::FeedReader {
                all_outcomes: reader.all_outcomes,
                exported: reader.exported,
                omits_listeners: reader.omits_listeners,
                created_ms: reader.created_ms,
                lag_rows,
                lag_ms: oldest_ms.map_or(0, |oldest_ms| now_ms.saturating_sub(oldest_ms)),
                dropped_rows,
                id: reader_id(reader.id),
                cursors: vec![v1::FeedCursor { shard: shard.0, position, reader_id: reader_id(reader.id) }],
                name: reader.name,
            });
        }
        v1::GetFeedStatusResponse {
            readers,
            backlog_bytes: backlog.bytes,
            limit_bytes: backlog.limit_bytes,
            currency: String::new(),
        }
    }

    /// Applies a command to a shard's feed. Every such command can be repeated, so it is sent until its result is
    /// known.
    pub async fn change_feed(
        &self,
        shard: u32,
        command: FeedCommand,
        deadline: Instant,
    ) -> Result<proto::Reply, WriteError> {
        let command =
            FeedCommand { now_ms: self.topology.clock.now_ms(), splits_owners: true, feeds_accounts: true, ..command };
        let command =
            bytes::Bytes::from(proto::Command { kind: Some(proto::command::Kind::Feed(command)) }.encode_to_vec());
        let mut backoff = RETRY;
        let mut is_in_doubt = false;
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
    #[boxed]
    pub async fn decisions(
        &self,
        node: NodeId,
        take: &TakeDecisions,
        deadline: Instant,
    ) -> Option<v1::WatchDecisionsResponse> {
        if node == self.topology.me {
            return self.decision_log.take(take);
        }
        let response = self.topology.links.read(node, Read::Decisions(take.clone()).to_wire(), deadline).await.ok()?;
        v1::WatchDecisionsResponse::decode(&response.decisions?[..]).ok()
    }
}
