//! Reads and writes the campaigns that carry opt-ins. Their names begin alike, so a shard reads only those.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_actor::shard::Shard;
use andante_base::work::{self, checkpoint};
use andante_campaign::{
    book::opt_in_parts::owner_key,
    goal::Goal,
    opt_in_part_names::opt_in_part_prefix,
    proto::{Author, OptInFence, Refusal, SetOptInParts, Update, command::Kind},
    token::track_key,
};
use andante_cluster::ShardId;
use andante_router::{
    peer::v1::{ComingTrack, OptInPartView, OptInPartsPage, ReadOptInParts},
    topology::Topology,
};
use futures::{StreamExt as _, TryStreamExt as _, future::join_all};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::Instant;

use super::{Read, ReadError, SHARDS_AT_ONCE, WriteError, shard_client::ShardClient};
use crate::selection::Selection;

/// The names that one part covers at most. They are looked up in one piece, under the lock of the book.
const PART_NAMES: usize = 256;
/// A part ends after the opt-in part with which it reaches this size, so that it fits into a message.
const PART_BYTES: usize = 512 << 10;
/// Roughly what an opt-in part's records take beside its log.
const OPT_IN_PART_BYTES: u64 = 1 << 10;
/// One command has opt-in parts with at most this many bytes, unless it has only one. It has fewer while slates wait.
const COMMAND_BYTES: usize = 64 << 10;
const YIELDING_COMMAND_BYTES: usize = 4 << 10;

/// Why some writes of opt-in parts were not applied. A new plan can overcome each of these reasons.
#[derive(Debug, Default)]
pub struct Unwritten {
    /// Whether a later change of the selection has begun.
    pub is_overtaken: bool,
    /// Whether an opt-in part has changed since it was read.
    pub is_stale: bool,
    /// The names of new opt-in parts that are taken.
    pub taken: Vec<String>,
}

/// Reads and writes the campaigns that carry opt-ins.
pub struct OptInParts {
    pub(super) topology: Arc<Topology>,
    pub(super) shards: ShardClient,
}

impl OptInParts {
    /// An owner's selection. Each shard's part is linearizable.
    pub async fn selection(&self, owner: &str, now_ms: u64, deadline: Instant) -> Result<Selection, ReadError> {
        let read = Mutex::new((Vec::new(), 0));
        let take = |part: OptInPartsPage| {
            let mut read = read.lock();
            read.0.extend(part.opt_in_parts);
            read.1 += part.recorded_bytes;
        };
        self.for_each_page_of_opt_in_parts(owner, &take, deadline).await?;
        let (views, recorded_bytes) = read.into_inner();
        Ok(Selection::new(owner, views, recorded_bytes, now_ms).await)
    }

    /// Passes the present opt-in parts of an owner to `take`.
    pub async fn for_each_page_of_opt_in_parts(
        &self,
        owner: &str,
        take: &(dyn Fn(OptInPartsPage) + Sync),
        deadline: Instant,
    ) -> Result<(), ReadError> {
        let read = |shard| async move {
            let mut next = Some(ReadOptInParts { shard, owner: owner.to_owned(), ..ReadOptInParts::default() });
            while let Some(query) = next {
                let mut part = self.opt_in_parts(&query, deadline).await?;
                next = part.next.take();
                take(part);
            }
            Ok(())
        };
        ShardClient::fan_out(0..self.shards.shard_count(), SHARDS_AT_ONCE, read).try_collect().await
    }

    /// Which of the tracks with these hashes are opted in only from the next month on. Each shard has a result of its own.
    pub(crate) async fn coming(&self, tracks: &[u64], deadline: Instant) -> Vec<Result<Vec<ComingTrack>, ReadError>> {
        let read = |shard| async move {
            let query = ReadOptInParts { shard, coming_tracks: tracks.to_vec(), ..ReadOptInParts::default() };
            self.opt_in_parts(&query, deadline).await.map(|part| part.coming)
        };
        ShardClient::fan_out(0..self.shards.shard_count(), SHARDS_AT_ONCE, read).collect().await
    }

    /// One part of a shard's opt-in parts.
    pub async fn opt_in_parts(&self, query: &ReadOptInParts, deadline: Instant) -> Result<OptInPartsPage, ReadError> {
        let read = Read::OptInParts(query.clone());
        let here = Box::pin(self.opt_in_parts_here(query));
        self.shards.read_part(query.shard, read, here, |response| response.opt_in_parts, deadline).await
    }

    /// A part from the local replica. It is `None` if that replica has just been removed.
    pub(super) async fn opt_in_parts_here(&self, query: &ReadOptInParts) -> Option<OptInPartsPage> {
        checkpoint().await;
        let shard = self.topology.shards.get(ShardId(query.shard))?;
        if !query.coming_tracks.is_empty() {
            let part =
                OptInPartsPage { coming: coming_in(shard, &query.coming_tracks).await, ..OptInPartsPage::default() };
            return self.topology.host.has_replica(shard.id).then_some(part);
        }
        let prefix = opt_in_part_prefix(&query.owner);
        let after = query.after.as_str().max(&prefix);
        let (histories, until) = {
            let book = shard.book();
            let (later, until) = book.histories_after(&[], after, PART_NAMES);
            ([book.histories_of(after), later].concat(), until.filter(|name| name.starts_with(&prefix)))
        };
        let next = |after: &str, after_incarnation| ReadOptInParts {
            after: after.to_owned(),
            after_incarnation,
            ..query.clone()
        };
        let mut part = OptInPartsPage { next: until.map(|name| next(&name, u32::MAX)), ..OptInPartsPage::default() };
        if query.logs_at_ms.is_some() && query.after.is_empty() {
            part.lost = shard.book().journal_of(&[]).lost;
        }
        let mut bytes = 0;
        for stored in histories.iter().take_while(|stored| stored.name.starts_with(&prefix)) {
            checkpoint().await;
            let campaign = stored.campaign();
            let is_read = *stored.name == *after && campaign.incarnation <= query.after_incarnation;
            let spec = campaign.spec.as_ref().filter(|spec| spec.goal() == Goal::OptIn && !is_read);
            let Some(spec) = spec.filter(|spec| query.owner.is_empty() || spec.owner == query.owner) else { continue };
            let log_bytes = stored.opt_in_log_bytes() as u64;
            part.recorded_bytes += log_bytes + OPT_IN_PART_BYTES;
            if campaign.deleted_ms > 0 && query.logs_at_ms.is_none() {
                continue;
            }
            let incarnation = campaign.incarnation;
            let known_tracks = (spec.tracks.len() + stored.former_tracks()) as u64;
            let log = query.logs_at_ms.map(|now_ms| stored.opt_in_log(now_ms));
            let view = OptInPartView { campaign: Some(campaign), log_bytes, known_tracks, log };
            bytes += view.encoded_len();
            part.opt_in_parts.push(view);
            if bytes >= PART_BYTES {
                part.next = Some(next(&stored.name, incarnation));
                break;
            }
        }
        self.topology.host.has_replica(shard.id).then_some(part)
    }

    /// Raises an owner's fence in every shard, so that no write of an earlier change can be applied any more. The result
    /// is false if a shard has a higher fence. `stamp` then becomes high enough for the next attempt.
    pub async fn fence_opt_in(&self, owner: &str, stamp: &mut u64, deadline: Instant) -> Result<bool, WriteError> {
        let fence = OptInFence { owner: owner_key(owner), stamp: *stamp };
        // A write with an id is retried while its result is unknown. The retry is refused if the first try was applied.
        let raise = |shard| self.shards.propose(ShardId(shard), Kind::FenceOptIn(fence), "fence", deadline);
        for reply in join_all((0..self.shards.shard_count()).map(raise)).await {
            let reply = reply?;
            match reply.refusal() {
                Refusal::Fenced => *stamp = reply.fence.saturating_add(1).max(*stamp),
                _ => drop(WriteError::unless_applied(reply)?),
            }
        }
        Ok(*stamp == fence.stamp)
    }

    /// Writes opt-in parts under the fence with this stamp. After an error, any of them may have been written.
    pub async fn set_opt_in_parts(
        &self,
        owner: &str,
        (stamp, not_before_ms): (u64, u64),
        writes: Vec<Update>,
        author: Option<&Author>,
        deadline: Instant,
    ) -> Result<Unwritten, WriteError> {
        let name = |write: &Update| write.spec.as_ref().map(|spec| spec.name.clone()).unwrap_or_default();
        let mut by_shard: BTreeMap<ShardId, Vec<Update>> = BTreeMap::new();
        for write in writes {
            checkpoint().await;
            by_shard.entry(self.shards.shard_of(&name(&write))).or_default().push(write);
        }
        let fence = Some(OptInFence { owner: owner_key(owner), stamp });
        let unwritten = Mutex::new(Unwritten::default());
        let write_shard = |(shard, mut rest): (ShardId, Vec<Update>)| {
            let unwritten = &unwritten;
            async move {
                while !rest.is_empty() {
                    checkpoint().await;
                    let opt_in_parts = take_command(&mut rest);
                    let names: Vec<String> = opt_in_parts.iter().map(name).collect();
                    let set = SetOptInParts {
                        fence,
                        opt_in_parts,
                        author: author.cloned(),
                        now_ms: self.topology.clock.agreed_ms().max(not_before_ms),
                    };
                    let reply = self.shards.propose(shard, Kind::SetOptInParts(set), "opt-in parts", deadline).await?;
                    if reply.refusal() == Refusal::Fenced {
                        unwritten.lock().is_overtaken = true;
                        break;
                    }
                    for refused in WriteError::unless_applied(reply)?.not_created {
                        match refused.refusal() {
                            Refusal::StaleRevision | Refusal::WrongState => unwritten.lock().is_stale = true,
                            Refusal::AlreadyExists | Refusal::NameCollision => {
                                unwritten.lock().taken.extend(names.get(refused.position as usize).cloned());
                            }
                            _ => return Err(WriteError::Full { reason: refused.detail }),
                        }
                    }
                }
                Ok(())
            }
        };
        // One shard's failure does not keep a withdrawal from the others.
        let results: Vec<Result<(), WriteError>> =
            ShardClient::fan_out(by_shard, SHARDS_AT_ONCE, write_shard).collect().await;
        results.into_iter().collect::<Result<(), _>>().map(|()| unwritten.into_inner())
    }
}

async fn coming_in(shard: &Shard, tracks: &[u64]) -> Vec<ComingTrack> {
    let wanted = BTreeSet::from_iter(tracks.iter().copied());
    let waiting = Vec::from_iter(shard.book().waiting_opt_in_parts());
    let mut coming = Vec::new();
    for key in waiting {
        checkpoint().await;
        let Some(stored) = shard.book().stored(key) else { continue };
        let opt_in_part = stored.state();
        for id in opt_in_part.spec.present_and_coming_tracks().skip(opt_in_part.spec.tracks.len()) {
            let track = track_key(id);
            if wanted.contains(&track) && opt_in_part.restriction_of(id).is_none() {
                coming.push(ComingTrack { track, owner: opt_in_part.spec.owner.clone() });
            }
        }
    }
    coming
}

/// Takes the writes of one command from the end of a list.
fn take_command(writes: &mut Vec<Update>) -> Vec<Update> {
    let bytes_max = if work::is_yielding() { YIELDING_COMMAND_BYTES } else { COMMAND_BYTES };
    let mut bytes = 0;
    let fits = |write: &&Update| {
        bytes += write.encoded_len();
        bytes <= bytes_max
    };
    let count = writes.iter().rev().take_while(fits).count().max(1);
    writes.split_off(writes.len() - count)
}
