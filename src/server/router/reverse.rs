//! Reversals: authenticates each token, and writes one command to the log of each shard. They are rare, so they are not
//! batched with other calls.

use std::collections::BTreeMap;

use andante_api::v1::{self, ReversalResult, ReversalStatus};
use andante_campaign::{
    proto::{self, OutcomeStatus},
    token::TokenError,
};
use andante_cluster::{ShardId, host::ProposeError};
use futures::future::join_all;
use prost::Message as _;
use tokio::time::Instant;

use super::{
    Router,
    outcome::{Group, outcome_of},
};
use crate::{feature, shard::Settled, surface_list};

impl Router {
    /// Reverses the plays of a valid request. Returns one result for each token, in order.
    pub async fn reverse(&self, request: &v1::ReverseRequest, author: &str, deadline: Instant) -> Vec<ReversalResult> {
        let mut results = vec![ReversalResult::default(); request.tokens.len()];
        let mut groups: BTreeMap<ShardId, Group> = BTreeMap::new();
        for (position, token) in request.tokens.iter().enumerate() {
            match self.keys.load().open(token) {
                Ok(token) => {
                    let group = groups.entry(self.topology.host.shard_of(token.campaign)).or_default();
                    group.positions.push(position);
                    group.outcomes.push(outcome_of(&token));
                }
                Err(error @ TokenError::KeyAhead) => results[position] = result(ReversalStatus::Unavailable, error),
                Err(error) => results[position] = result(ReversalStatus::InvalidToken, error),
            }
        }
        let surfaces = surface_list::names(&self.topology.host.directory().borrow());
        let calls = groups.into_iter().map(|(shard, Group { positions, outcomes })| {
            let tokens = Some(feature::settle(self.feature_level(), outcomes, self.topology.clock.now_ms(), &surfaces));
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
        OutcomeStatus::ClosedUnknown => result(
            ReversalStatus::Forgotten,
            "the token is no longer remembered. Plays can be reversed only within their campaign's late window",
        ),
        OutcomeStatus::UnknownCampaign => result(ReversalStatus::UnknownCampaign, "the campaign has been deleted"),
        _ => result(ReversalStatus::InvalidToken, "the campaign has never issued this token"),
    }
}
