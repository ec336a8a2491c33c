//! Reversals: authenticates each token or placement id, and writes one command to the log of each shard. They are rare,
//! so they are not batched with other calls.

use std::collections::BTreeMap;

use andante_actor::shard::Settled;
use andante_api::{
    placement_id,
    v1::{self, ReversalResult, ReversalStatus},
};
use andante_base::{commands, surface_list};
use andante_campaign::{
    proto::{self, OutcomeStatus},
    token::{IdError, TokenError, seal_of},
};
use andante_cluster::{ShardId, host::ProposeError};
use futures::future::join_all;
use prost::Message as _;
use tokio::time::Instant;

use super::report::{Group, outcome_of};
use crate::router::Router;

impl Router {
    /// Reverses the plays of a valid request. Returns one result for each token or placement id, in order.
    pub async fn reverse(&self, request: &v1::ReverseRequest, author: &str, deadline: Instant) -> Vec<ReversalResult> {
        let mut results = vec![ReversalResult::default(); request.tokens.len() + request.placement_ids.len()];
        let mut groups: BTreeMap<ShardId, Group> = BTreeMap::new();
        let tokens = request.tokens.iter().map(|token| self.play_of_token(token));
        for (position, play) in tokens.chain(request.placement_ids.iter().map(|id| self.play_of_id(id))).enumerate() {
            match play {
                Ok(play) => {
                    let group = groups.entry(self.topology.host.shard_of(play.campaign)).or_default();
                    group.positions.push(position);
                    group.outcomes.push(play);
                }
                Err(refusal) => results[position] = refusal,
            }
        }
        let surfaces = surface_list::names(&self.topology.host.directory().borrow());
        let calls = groups.into_iter().map(|(shard, Group { positions, outcomes })| {
            let tokens = Some(commands::settle(outcomes, self.topology.clock.now_ms(), &surfaces));
            let reverse = proto::Reverse { tokens, reason: request.reason.clone(), author: author.into() };
            async move { (self.reverse_in(shard, reverse, positions.len(), deadline).await, positions) }
        });
        for (answers, positions) in join_all(calls.collect::<Vec<_>>()).await {
            positions.into_iter().zip(answers).for_each(|(position, answer)| results[position] = answer);
        }
        for result in &results {
            self.topology.metrics.reversal(result.status());
        }
        results
    }

    fn play_of_token(&self, token: &[u8]) -> Result<proto::Outcome, ReversalResult> {
        match self.keys.load().open(token) {
            Ok(fields) => Ok(outcome_of(&fields, seal_of(token))),
            Err(error @ TokenError::KeyAhead) => Err(result(ReversalStatus::Unavailable, error)),
            Err(error) => Err(result(ReversalStatus::InvalidToken, error)),
        }
    }

    fn play_of_id(&self, id: &str) -> Result<proto::Outcome, ReversalResult> {
        let malformed = || result(ReversalStatus::InvalidToken, "this is not a placement id, or it is incomplete");
        match self.keys.load().open_id(&placement_id::parse(id).ok_or_else(malformed)?) {
            Ok((fields, seal)) => Ok(outcome_of(&fields, seal)),
            Err(error @ IdError::KeyAhead) => Err(result(ReversalStatus::Unavailable, error)),
            Err(error) => Err(result(ReversalStatus::InvalidToken, error)),
        }
    }

    async fn reverse_in(
        &self,
        shard: ShardId,
        reverse: proto::Reverse,
        count: usize,
        deadline: Instant,
    ) -> Vec<ReversalResult> {
        let command = proto::Command { kind: Some(proto::command::Kind::Reverse(reverse)) }.encode_to_vec();
        let unknown =
            || result(ReversalStatus::Unknown, "the reversal may or may not have been applied; send it again");
        let failure = match Box::pin(self.topology.host.submit(shard, command.into(), deadline)).await {
            Ok(applied) => match proto::Reply::decode(applied.reply) {
                Ok(reply) if reply.refusal() != proto::Refusal::Unspecified => {
                    result(ReversalStatus::Unavailable, reply.detail)
                }
                Ok(reply) => match Settled::decode(reply.outcomes, reply.billed_micros) {
                    Some(settled) if settled.len() == count => {
                        return settled.into_iter().map(applied_result).collect();
                    }
                    _ => unknown(),
                },
                Err(_) => unknown(),
            },
            Err(ProposeError::Unknown(_)) => unknown(),
            Err(error) => result(ReversalStatus::Unavailable, error),
        };
        vec![failure; count]
    }
}

fn result(status: ReversalStatus, detail: impl ToString) -> ReversalResult {
    ReversalResult { status: status.into(), detail: detail.to_string(), credited_micros: 0 }
}

fn applied_result(Settled { status, billed_micros }: Settled) -> ReversalResult {
    match status {
        OutcomeStatus::Reversed => {
            ReversalResult { credited_micros: billed_micros, ..result(ReversalStatus::Reversed, "") }
        }
        OutcomeStatus::Duplicate => result(ReversalStatus::Duplicate, "the play had already been reversed"),
        OutcomeStatus::Released => result(ReversalStatus::NotBilled, "the token had not billed, and now it never will"),
        OutcomeStatus::Lost => {
            result(ReversalStatus::NotBilled, "a restore or a recovery has lost the token, so no label pays for it")
        }
        OutcomeStatus::ClosedUnknown => result(
            ReversalStatus::Forgotten,
            "the token is no longer remembered. Plays can be reversed only within their campaign's late window",
        ),
        OutcomeStatus::UnknownCampaign => result(ReversalStatus::UnknownCampaign, "the campaign has been deleted"),
        _ => result(ReversalStatus::InvalidToken, "the campaign has never issued this token"),
    }
}
