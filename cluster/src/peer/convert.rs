//! Converts Raft messages to frames and back. Invalid frames of a peer are `InvalidData`, never a panic.

use std::io;

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

use crate::{
    proto::{
        AppendAnswer, AppendCall, AppendConflict, AppendMatched, TransferLeaderAnswer, TransferLeaderCall, VoteAnswer,
        VoteCall, append_answer,
    },
    raft::{
        codec::{
            damaged, decode_entry, encode_entry, log_id_from_proto, log_id_to_proto, vote_from_proto, vote_to_proto,
        },
        types::{LogId, TypeConfig, Vote},
    },
};

/// A mandatory vote.
pub(super) fn vote(vote: Option<&crate::proto::Vote>) -> io::Result<Vote> {
    vote.map(vote_from_proto).ok_or_else(|| damaged("a Raft message from a peer lacks its vote"))
}

fn log_id(id: Option<&crate::proto::LogId>) -> Option<LogId> {
    id.map(log_id_from_proto)
}

fn log_id_proto(id: Option<&LogId>) -> Option<crate::proto::LogId> {
    id.map(log_id_to_proto)
}

pub(super) fn append_call(request: &AppendEntriesRequest<TypeConfig>) -> AppendCall {
    AppendCall {
        vote: Some(vote_to_proto(&request.vote)),
        prev_log_id: log_id_proto(request.prev_log_id.as_ref()),
        entries: request.entries.iter().map(encode_entry).collect(),
        leader_commit: log_id_proto(request.leader_commit.as_ref()),
    }
}

pub(super) fn append_request(call: AppendCall) -> io::Result<AppendEntriesRequest<TypeConfig>> {
    let prev_log_id = log_id(call.prev_log_id.as_ref());
    let entries = call.entries.into_iter().map(decode_entry).collect::<io::Result<Vec<_>>>()?;
    // openraft assumes consecutive entries.
    let first = prev_log_id.map_or(0, |id| id.index.saturating_add(1));
    if let Some((entry, _)) = entries.iter().zip(first..).find(|(entry, index)| entry.log_id.index != *index) {
        return Err(damaged(format_args!("log entry {} is stored at the wrong index", entry.log_id.index)));
    }
    let vote = vote(call.vote.as_ref())?;
    let leader_commit = log_id(call.leader_commit.as_ref());
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

pub(super) fn append_answer(response: &AppendResult<TypeConfig>) -> AppendAnswer {
    use append_answer::Result;
    let result = match response {
        // A follower accepts all entries of a request or none.
        Ok(_) => Result::Matched(AppendMatched::default()),
        // Without the hint, the leader finds the last common entry by a binary search.
        Err(AppendError::Conflict { log_id: _, hint: _ }) => Result::Conflict(AppendConflict {}),
        Err(AppendError::HigherVote(vote)) => Result::HigherVote(vote_to_proto(vote)),
    };
    AppendAnswer { result: Some(result) }
}

pub(super) fn append_response(
    request: &AppendEntriesRequest<TypeConfig>,
    answer: AppendAnswer,
) -> io::Result<AppendResult<TypeConfig>> {
    use append_answer::Result;
    Ok(match answer.result {
        Some(Result::Matched(matched)) => Ok(log_id(matched.up_to.as_ref()).or(request.last_log_id())),
        Some(Result::Conflict(AppendConflict {})) => {
            let log_id =
                request.prev_log_id.ok_or_else(|| damaged("a peer found a conflict before the first entry"))?;
            Err(AppendError::Conflict { log_id, hint: None })
        }
        Some(Result::HigherVote(vote)) => Err(AppendError::HigherVote(vote_from_proto(&vote))),
        None => return Err(damaged("a peer's answer to appended log entries lacks its result")),
    })
}

pub(super) fn vote_call(request: &VoteRequest<TypeConfig>) -> VoteCall {
    VoteCall {
        vote: Some(vote_to_proto(&request.vote)),
        last_log_id: log_id_proto(request.last_log_id.as_ref()),
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

/// Reads a request for the replica whose vote is `own`.
///
/// openraft lets a transfer override only the lease of the leader that began it. The call does not name that leader,
/// because the released programs do not. A successor always stands in the term after its leader's, which identifies it.
pub(super) fn vote_request(call: &VoteCall, own: Vote) -> io::Result<VoteRequest<TypeConfig>> {
    let mut request = VoteRequest::<TypeConfig>::new(vote(call.vote.as_ref())?, log_id(call.last_log_id.as_ref()));
    if call.leadership_transfer && request.vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term) {
        request.leadership_transfer_from = Some(Vote { committed: true, ..own });
    }
    Ok(request)
}

pub(super) fn vote_answer(response: &VoteResponse<TypeConfig>) -> VoteAnswer {
    VoteAnswer {
        vote: Some(vote_to_proto(&response.vote)),
        granted: response.vote_granted,
        last_log_id: log_id_proto(response.last_log_id.as_ref()),
    }
}

pub(super) fn vote_response(answer: &VoteAnswer) -> io::Result<VoteResponse<TypeConfig>> {
    Ok(VoteResponse::new(vote(answer.vote.as_ref())?, log_id(answer.last_log_id.as_ref()), answer.granted))
}

pub(super) fn transfer_call(request: &TransferLeaderRequest<TypeConfig>) -> TransferLeaderCall {
    TransferLeaderCall {
        from: Some(vote_to_proto(request.from_leader())),
        to: *request.to_node_id(),
        last_log_id: log_id_proto(request.last_log_id()),
    }
}

pub(super) fn transfer_request(call: &TransferLeaderCall) -> io::Result<TransferLeaderRequest<TypeConfig>> {
    Ok(TransferLeaderRequest::new(vote(call.from.as_ref())?, call.to, log_id(call.last_log_id.as_ref())))
}

pub(super) fn transfer_answer(response: &TransferLeaderResponse<TypeConfig>) -> TransferLeaderAnswer {
    match response {
        Ok(()) => TransferLeaderAnswer::default(),
        Err(TransferLeaderError::VoteChanged { actual, .. }) => {
            TransferLeaderAnswer { vote_changed: Some(vote_to_proto(actual)), ..TransferLeaderAnswer::default() }
        }
        Err(TransferLeaderError::LogNotFlushed { actual, .. }) => TransferLeaderAnswer {
            not_flushed: true,
            flushed: log_id_proto(actual.as_ref()),
            ..TransferLeaderAnswer::default()
        },
    }
}

pub(super) fn transfer_response(
    request: &TransferLeaderRequest<TypeConfig>,
    answer: &TransferLeaderAnswer,
) -> TransferLeaderResponse<TypeConfig> {
    if let Some(actual) = &answer.vote_changed {
        let expected = *request.from_leader();
        let actual = vote_from_proto(actual);
        return Err(TransferLeaderError::VoteChanged { expected, actual });
    }
    if answer.not_flushed {
        let expected = request.last_log_id().copied();
        let actual = log_id(answer.flushed.as_ref());
        return Err(TransferLeaderError::LogNotFlushed { expected, actual });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use openraft::EntryPayload;

    use super::*;
    use crate::raft::types::{Command, Entry, LeaderId};

    fn id(index: u64) -> LogId {
        LogId { leader_id: LeaderId { term: 3, node_id: 7 }, index }
    }

    fn some_vote() -> Vote {
        Vote { leader_id: LeaderId { term: 4, node_id: 7 }, committed: true }
    }

    fn append(prev: Option<u64>, entries: &[u64]) -> AppendEntriesRequest<TypeConfig> {
        let entry = |index: &u64| {
            let payload = EntryPayload::Normal(Command(Bytes::from_static(b"command")));
            Entry { log_id: id(*index), payload }
        };
        AppendEntriesRequest {
            vote: some_vote(),
            prev_log_id: prev.map(id),
            entries: entries.iter().map(entry).collect(),
            leader_commit: Some(id(1)),
        }
    }

    #[test]
    fn everything_sent_arrives_the_same() {
        for request in [append(None, &[0, 1]), append(Some(4), &[5]), append(Some(4), &[])] {
            let arrived = append_request(append_call(&request)).expect("makes sense");
            assert_eq!(format!("{arrived:?}"), format!("{request:?}"));
        }
        for response in [
            Ok(Some(id(6))),
            Err(AppendError::Conflict { log_id: id(4), hint: None }),
            Err(AppendError::HigherVote(some_vote())),
        ] {
            let arrived = append_response(&append(Some(4), &[5, 6]), append_answer(&response));
            assert_eq!(arrived.expect("makes sense"), response);
        }
        for last in [None, Some(id(9))] {
            let leadership_transfer_from = last.map(|_| some_vote());
            let request = VoteRequest { vote: Vote::new(5, 2), last_log_id: last, leadership_transfer_from };
            assert_eq!(vote_request(&vote_call(&request), some_vote()).expect("makes sense"), request);
            let response = VoteResponse::new(some_vote(), last, last.is_some());
            assert_eq!(vote_response(&vote_answer(&response)).expect("makes sense"), response);
            let request = TransferLeaderRequest::new(some_vote(), 3, last);
            assert_eq!(transfer_request(&transfer_call(&request)).expect("makes sense"), request);
            for response in [
                Ok(()),
                Err(TransferLeaderError::VoteChanged { expected: some_vote(), actual: Vote::new(5, 2) }),
                Err(TransferLeaderError::LogNotFlushed { expected: last, actual: Some(id(2)) }),
            ] {
                assert_eq!(transfer_response(&request, &transfer_answer(&response)), response);
            }
        }
    }

    #[test]
    fn a_delayed_transfer_does_not_override_the_lease_of_a_later_leader() {
        let call =
            VoteCall { vote: Some(vote_to_proto(&Vote::new(4, 9))), last_log_id: None, leadership_transfer: true };
        assert_eq!(vote_request(&call, some_vote()).expect("makes sense").leadership_transfer_from, None);
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        assert!(append_request(AppendCall::default()).is_err(), "no vote");
        for (prev, entries) in [(None, [1_u64, 2]), (Some(4), [6, 7]), (Some(4), [5, 7])] {
            let call = append_call(&append(prev, &entries));
            assert!(append_request(call).is_err(), "{entries:?} after {prev:?}");
        }
        assert!(append_response(&append(None, &[0]), AppendAnswer::default()).is_err());
        let conflict = append_answer(&Err(AppendError::Conflict { log_id: id(0), hint: None }));
        assert!(append_response(&append(None, &[0]), conflict).is_err(), "the beginning of a log never conflicts");
        assert!(vote_request(&VoteCall::default(), some_vote()).is_err());
        assert!(vote_response(&VoteAnswer::default()).is_err());
        assert!(transfer_request(&TransferLeaderCall::default()).is_err());
    }
}
