//! Answers the reads of other nodes.

use andante_cluster::ShardId;
use andante_macros::boxed;
use andante_router::peer::v1;
use futures::future::join_all;
use prost::Message as _;
use tokio::time::Instant;

use super::{ListQuery, Management, Read, peer_read::view_to_wire, projection};

impl Management {
    /// Another node's read, from the shards that this node leads.
    #[boxed]
    pub async fn read_for_peer(&self, read: &Read, deadline: Instant) -> v1::ReadCampaignsResponse {
        let mut response = v1::ReadCampaignsResponse::default();
        let shards = match read {
            Read::Campaign(name) | Read::Pacing(name) | Read::Checklist(name) | Read::LowestBudget(name) => {
                &[self.shards.shard_of(name)][..]
            }
            Read::Changes(changes) => &[self.shards.shard_of(&changes.name)][..],
            Read::EarlierReply(request) => &[self.shards.shard_of(&request.name)][..],
            Read::OptInParts(opt_in_parts) => &[ShardId(opt_in_parts.shard)][..],
            Read::Report(report) => &[ShardId(report.shard)][..],
            Read::Feed(feed) => &[ShardId(feed.shard)][..],
            Read::Register(tracks) => &[ShardId(tracks.shard)][..],
            Read::Accounts(accounts) => &[ShardId(accounts.shard)][..],
            Read::Decisions(take) => {
                response.decisions = self.feed.decision_log.take(take).map(|taken| taken.encode_to_vec());
                return response;
            }
            Read::Counts(asked) => {
                let counts = Box::pin(self.forecasts.counters.read(&asked.tracks, asked.candidates as usize)).await;
                response.counts = counts.map(|counts| counts.encode_to_vec());
                return response;
            }
            Read::List(list) => &Vec::from_iter(list.shards.iter().copied().map(ShardId))[..],
        };
        let mut confirmed = Vec::new();
        for result in join_all(shards.iter().map(|shard| self.shards.confirm(*shard, deadline))).await {
            match result {
                Ok(replica) => confirmed.push(replica),
                Err(unanswered) => response.silent.push(unanswered),
            }
        }
        let read_replica = confirmed.first().filter(|_| !matches!(read, Read::List(_)));
        let views = match read {
            _ if confirmed.is_empty() => Vec::new(),
            Read::Campaign(name) => {
                self.campaigns.deleted_here(name).into_iter().chain(self.campaigns.campaign_here(name)).collect()
            }
            Read::Pacing(name) => {
                let pacing = self.campaigns.pacing_here(name);
                response.pacing = pacing.as_ref().map(|pacing| v1::Pacing {
                    now_ms: pacing.now_ms,
                    planned_micros: pacing.planned_micros,
                    mu: pacing.mu,
                    billable_share: pacing.billable_share,
                    claimed_share: Some(pacing.claimed_share),
                    stranded_micros: pacing.stranded_micros,
                });
                pacing.into_iter().map(|pacing| pacing.view).collect()
            }
            Read::Checklist(name) => {
                self.diagnoses.refresh(name, deadline).await;
                if let Some((checklist, delivery)) = self.diagnoses.checklist_here(name) {
                    response.checklist = Some(checklist.encode_to_vec());
                    response.recent_delivery = delivery.map(projection::to_wire);
                }
                Vec::new()
            }
            Read::LowestBudget(name) => {
                response.lowest_budget_micros = self.campaigns.lowest_budget_here(name);
                Vec::new()
            }
            Read::OptInParts(opt_in_parts) => {
                response.opt_in_parts = self.opt_in_parts.opt_in_parts_here(opt_in_parts).await;
                Vec::new()
            }
            Read::EarlierReply(request) => {
                response.earlier_reply = self.campaigns.earlier_reply_here(request);
                Vec::new()
            }
            Read::Changes(changes) => {
                response.changes = self.reports.changes_here(changes);
                Vec::new()
            }
            Read::Report(report) => {
                response.report = self.reports.report_here(report).await;
                Vec::new()
            }
            Read::Feed(feed) => {
                match Box::pin(self.feed.feed_here(feed, deadline)).await {
                    Ok(part) => response.feed = Some(part.into_wire()),
                    Err(why) => response.silent.push(self.topology.unanswered(ShardId(feed.shard), why)),
                }
                Vec::new()
            }
            Read::Register(tracks) => {
                response.register = self.register.register_here(tracks).await;
                Vec::new()
            }
            Read::Accounts(accounts) => {
                response.accounts = self.accounts.accounts_here(accounts).await;
                Vec::new()
            }
            Read::Decisions(_) | Read::Counts(_) => Vec::new(),
            Read::List(list) => {
                let query = ListQuery::from_wire(list.clone());
                let part = self.campaigns.list_here(&confirmed, &query).await;
                let gone = confirmed.iter().map(|replica| replica.shard).filter(|shard| !part.shards.contains(shard));
                response.silent.extend(gone.map(|shard| self.topology.unanswered(shard, String::new())));
                (response.total, response.totals) = (part.total, part.totals.encode_to_vec());
                response.ranks = part.entries.iter().map(|entry| entry.position.rank).collect();
                part.entries.into_iter().map(|entry| entry.view).collect()
            }
        };
        // A replica that was removed after its confirmation is empty.
        let removed = read_replica.filter(|replica| !self.topology.host.still_has(replica));
        response.silent.extend(removed.map(|replica| self.topology.unanswered(replica.shard, String::new())));
        response.campaigns = views.into_iter().map(view_to_wire).collect();
        response
    }
}
