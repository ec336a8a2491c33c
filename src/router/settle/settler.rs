//! Forwards outcomes to the node that leads their shard.
//!
//! That node batches them, so that outcomes of one shard share log entries even if clients sent them to different
//! nodes. They travel over the link that the Raft groups share, many in one message. If forwarding fails, the local
//! proposer sends them again. That is safe, because a repeated outcome changes nothing.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use andante_actor::shard::{Proposer, SettleResult, Settled, batching::Urgency};
use andante_base::telemetry::{CallSpan, continue_trace};
use andante_campaign::proto;
use andante_cluster::{
    NodeId, ShardId,
    host::{Answerer, Leadership},
    peer::AskError,
};
use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use tokio::{
    task::JoinHandle,
    time::{Duration, Instant},
};
use tonic::Code;

use crate::{
    forecast_counts::Counters,
    peer::v1::{self, question, settle_response},
    topology::Topology,
};

/// The name of a forwarded batch in traces. It is no gRPC method, because the batch travels over the link of the Raft
/// groups.
const SETTLE: &str = "andante.peer.v1.Question/Settle";
/// The longest timeout that the API allows. It also limits the timeout that another node sends.
const TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// Takes outcomes to the proposers of their leaders.
pub(crate) struct Settler {
    topology: Arc<Topology>,
    /// The proposers of this node in the order of the shards, each with the task that writes its entries.
    proposers: Vec<(Proposer, JoinHandle<()>)>,
}

impl Settler {
    /// Starts the proposers of all shards.
    pub(crate) fn start(topology: Arc<Topology>) -> Arc<Self> {
        let Topology { host, shards, clock, metrics, .. } = &*topology;
        let start = |shard| Proposer::start(host.clone(), shard, clock.clone(), metrics.clone());
        let proposers = shards.iter().cloned().map(start).collect();
        Arc::new(Self { topology, proposers })
    }

    pub(crate) fn stop(&self) {
        self.proposers.iter().for_each(|(_, task)| task.abort());
    }

    fn proposer(&self, shard: ShardId) -> Option<&Proposer> {
        self.proposers.get(shard.0 as usize).map(|(proposer, _)| proposer)
    }

    /// Applies authenticated outcomes of one shard, in order. If another node leads the shard, they are forwarded to it. If
    /// this node leads or the forwarding fails, the local proposer takes them. With [`Urgency::Batched`], the leader may
    /// delay them briefly.
    pub(crate) async fn settle(
        &self,
        shard: ShardId,
        outcomes: Vec<proto::Outcome>,
        urgency: Urgency,
        deadline: Instant,
    ) -> SettleResult {
        let Some(proposer) = self.proposer(shard) else {
            return SettleResult::NotApplied("there is no such shard".into());
        };
        let mut leadership = self.topology.host.leadership(shard);
        let known = *leadership.borrow_and_update();
        let Leadership::Follower { leader: Some(leader) } = known else {
            // This node leads, or no leader is known and the proposer has to find one.
            return proposer.settle(outcomes, urgency, deadline).await;
        };
        let may_be_applied = tokio::select! {
            biased;
            result = self.settle_at(leader, shard, &outcomes, urgency, deadline) => match result {
                SettleResult::Applied { .. } => return result,
                SettleResult::NotApplied(_) => false,
                SettleResult::Unknown => true,
            },
            // A former leader may never answer, so a change of leadership ends the wait.
            _ = leadership.wait_for(|latest| *latest != known) => true,
        };
        // The second attempt is not delayed, because the outcomes have already waited during the first one.
        let result = proposer.settle(outcomes, Urgency::Immediate, deadline).await;
        if !may_be_applied {
            return result;
        }
        match result {
            // The caller must know that a DUPLICATE may come from the first attempt.
            SettleResult::Applied { settled, .. } => SettleResult::Applied { settled, retried: true },
            SettleResult::NotApplied(_) | SettleResult::Unknown => SettleResult::Unknown,
        }
    }

    /// Forwards outcomes to another node, and waits for its answer.
    async fn settle_at(
        &self,
        node: NodeId,
        shard: ShardId,
        outcomes: &[proto::Outcome],
        urgency: Urgency,
        deadline: Instant,
    ) -> SettleResult {
        let timeout_micros = deadline.saturating_duration_since(Instant::now()).as_micros() as u64;
        let begun_micros = self.topology.clock.monotonic_micros();
        let span = CallSpan::to_node(SETTLE, node);
        let ask = async {
            let mut trace: HashMap<String, String> = HashMap::new();
            continue_trace(&mut trace);
            let ends_period = urgency == Urgency::Batched;
            let outcomes = outcomes.to_vec();
            let settle = v1::SettleRequest { shard: shard.0, outcomes, timeout_micros, trace, ends_period };
            let question = v1::Question { question: Some(question::Question::Settle(settle)) };
            self.topology.host.ask(node, Bytes::from(question.encode_to_vec()), deadline).await
        };
        let answer = span.around(ask).await;
        let took_micros = self.topology.clock.monotonic_micros().saturating_sub(begun_micros);
        self.topology.metrics.settle_elsewhere.observe_micros(took_micros);
        let result = match answer {
            Ok(answer) => settle_result(&answer, outcomes.len()),
            Err(AskError::NotAsked) => SettleResult::NotApplied("the leader can't be reached".into()),
            Err(AskError::Unknown) => SettleResult::Unknown,
        };
        finish(span, &result);
        result
    }
}

/// Ends the trace span of a forwarded batch with the gRPC code that matches its result.
fn finish(span: CallSpan, result: &SettleResult) {
    match result {
        SettleResult::Applied { .. } => span.finish(Code::Ok, ""),
        SettleResult::NotApplied(why) => span.finish(Code::Unavailable, why),
        SettleResult::Unknown => span.finish(Code::Unknown, "the outcomes may or may not have been applied"),
    }
}

/// Decodes another node's answer for `count` outcomes. An unreadable answer gives [`SettleResult::Unknown`], because the
/// outcomes may still have been applied.
fn settle_result(answer: &[u8], count: usize) -> SettleResult {
    let Ok(v1::SettleResponse { fate: Some(fate) }) = v1::SettleResponse::decode(answer) else {
        return SettleResult::Unknown;
    };
    match fate {
        settle_response::Fate::Settled(v1::Settled { statuses, retried, billed_micros }) => {
            match Settled::decode(statuses, billed_micros) {
                Some(settled) if settled.len() == count => SettleResult::Applied { settled, retried },
                _ => SettleResult::Unknown,
            }
        }
        settle_response::Fate::Unavailable(why) => SettleResult::NotApplied(why),
    }
}

/// Encodes a result as the answer to the node that has forwarded the outcomes. [`settle_result`] decodes it there.
fn encode_result(result: SettleResult) -> Bytes {
    let fate = match result {
        SettleResult::Applied { settled, retried } => {
            let (statuses, billed_micros) = Settled::encode(&settled);
            Some(settle_response::Fate::Settled(v1::Settled { statuses, retried, billed_micros }))
        }
        SettleResult::NotApplied(why) => Some(settle_response::Fate::Unavailable(why)),
        SettleResult::Unknown => None,
    };
    v1::SettleResponse { fate }.encode_to_vec().into()
}

/// Answers the requests of other nodes, most of which are forwarded outcomes. It does not keep a stopped router alive.
pub(crate) struct PeerAnswerer {
    settler: Weak<Settler>,
    counters: Weak<Counters>,
}

impl PeerAnswerer {
    pub(crate) fn new(settler: &Arc<Settler>, counters: &Arc<Counters>) -> Self {
        Self { settler: Arc::downgrade(settler), counters: Arc::downgrade(counters) }
    }
}

impl Answerer for PeerAnswerer {
    /// Decodes a request of another node, passes it to the settler or to the forecast's counters, and encodes their answer.
    fn answer(&self, from: NodeId, question: Bytes) -> BoxFuture<'static, Bytes> {
        let running = self.settler.upgrade().zip(self.counters.upgrade());
        let now = Instant::now();
        Box::pin(async move {
            let Some((settler, counters)) = running else {
                return encode_result(SettleResult::NotApplied("the node is stopping".into()));
            };
            match v1::Question::decode(question).map(|asked| asked.question) {
                Ok(Some(question::Question::Settle(settle))) => {
                    encode_result(settler.settle_for_peer(settle, now).await)
                }
                Ok(Some(question::Question::Count(count))) => {
                    counters.count_forwarded(count).await.encode_to_vec().into()
                }
                _ => {
                    tracing::warn!(from, "another node sent a request that this version does not know");
                    encode_result(SettleResult::NotApplied("unknown question".into()))
                }
            }
        })
    }

    /// Reports the shard's opportunities to the cluster as its number of reads.
    fn reads(&self, shard: ShardId) -> u64 {
        let Some(settler) = self.settler.upgrade() else { return 0 };
        settler.topology.shards.get(shard).map_or(0, |shard| shard.opportunities())
    }

    /// Reports the steps of the shard's actors to the cluster as its number of tasks, which rebalancing adds to the writes.
    fn tasks(&self, shard: ShardId) -> u64 {
        let Some(settler) = self.settler.upgrade() else { return 0 };
        settler.topology.shards.get(shard).map_or(0, |shard| shard.steps())
    }

    fn writes(&self, shard: ShardId) -> Option<u64> {
        let settler = self.settler.upgrade()?;
        Some(settler.topology.shards.get(shard)?.writes())
    }
}

impl Settler {
    /// Settles outcomes that another node has forwarded. Their timeout counts from `now`, when they arrived.
    async fn settle_for_peer(&self, settle: v1::SettleRequest, now: Instant) -> SettleResult {
        let deadline = now + Duration::from_micros(settle.timeout_micros).min(TIMEOUT_MAX);
        let span = CallSpan::of_node(SETTLE, &settle.trace);
        let urgency = if settle.ends_period { Urgency::Batched } else { Urgency::Immediate };
        let result = match self.proposer(ShardId(settle.shard)) {
            // If another node leads by now, the proposer forwards them.
            Some(proposer) => proposer.settle(settle.outcomes, urgency, deadline).await,
            None => SettleResult::NotApplied("there is no such shard".into()),
        };
        finish(span, &result);
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_campaign::proto::OutcomeStatus;

    fn answer(fate: settle_response::Fate) -> Vec<u8> {
        v1::SettleResponse { fate: Some(fate) }.encode_to_vec()
    }

    #[test]
    fn an_answer_that_can_not_be_understood_means_unknown() {
        let settled = |statuses: &[i32]| {
            answer(settle_response::Fate::Settled(v1::Settled {
                statuses: statuses.to_vec(),
                retried: true,
                billed_micros: vec![7],
            }))
        };
        let billed = i32::from(OutcomeStatus::Billed);
        let expected = [(OutcomeStatus::Recorded, 0), (OutcomeStatus::Billed, 7)];
        match settle_result(&settled(&[OutcomeStatus::Recorded.into(), billed]), 2) {
            SettleResult::Applied { settled, retried: true } => {
                assert_eq!(settled, expected.map(|(status, billed_micros)| Settled { status, billed_micros }));
            }
            result => panic!("{result:?}"),
        }
        let refused = answer(settle_response::Fate::Unavailable("why".into()));
        assert!(matches!(settle_result(&refused, 2), SettleResult::NotApplied(why) if why == "why"));
        for (name, answer) in [
            ("too few", settled(&[billed])),
            ("a status of a later build", settled(&[billed, 9_999])),
            ("no status", settled(&[billed, 0])),
            ("nothing", Vec::new()),
            ("noise", vec![0xff; 9]),
        ] {
            assert!(matches!(settle_result(&answer, 2), SettleResult::Unknown), "{name}");
        }
    }
}
