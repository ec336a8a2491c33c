//! Score requests as people type them, and the words for missing shards.

use super::connect::new_request_id;
use andante_api::v1::{BuildSlateRequest, Candidate, GetScoresResponse, MissingReason};
use andante_formats::value;

/// Where tracks appear if neither an option nor the file says it.
pub const SURFACE: &str = "radio";

/// The candidates of one option.
#[derive(Debug, Clone, PartialEq)]
pub struct Candidates(pub Vec<Candidate>);

/// Parses typed candidates, such as `nl-01:0.9,nl-02:0.7`.
pub fn candidates(text: &str) -> Result<Candidates, String> {
    let candidates: Vec<Candidate> =
        value::list(text).iter().map(|entry| candidate(entry)).collect::<Result<_, _>>()?;
    if candidates.is_empty() { Err("expected TRACK:RELEVANCE, like t1:0.8".into()) } else { Ok(Candidates(candidates)) }
}

fn candidate(text: &str) -> Result<Candidate, String> {
    // The last colon: ids like spotify:track:x contain colons.
    let (track_id, relevance) =
        text.rsplit_once(':').ok_or_else(|| format!("{text:?} is not in the form TRACK:RELEVANCE, like t1:0.8"))?;
    Ok(Candidate { track_id: value::clean(track_id), relevance: value::decimal(relevance)? })
}

/// Fills in the default surface and a request id, and writes the surface in lowercase and the market in capitals.
pub fn completed(mut request: BuildSlateRequest) -> BuildSlateRequest {
    if request.surface.is_empty() {
        request.surface = SURFACE.to_owned();
    }
    if request.request_id.is_empty() {
        request.request_id = new_request_id();
    }
    request.surface = request.surface.to_lowercase();
    request.market = request.market.to_uppercase();
    request
}

/// Why a shard did not answer, for people.
pub fn why_missing(reason: MissingReason) -> &'static str {
    match reason {
        MissingReason::Deadline => "no answer before the deadline",
        MissingReason::NoLeader => "no leader is known",
        MissingReason::Catalog => "this node has not caught up with the shard's campaigns yet",
        MissingReason::Unreachable => "the leader can't be reached",
        MissingReason::Overloaded => "the leader is overloaded",
        MissingReason::Unspecified => "the reason is unknown",
    }
}

/// The sentence for a reply whose explanation was cut.
pub fn omitted_decisions(response: &GetScoresResponse) -> Option<String> {
    let omitted = response.decisions_omitted;
    (omitted > 0)
        .then(|| format!("The reply had no room for {omitted} more decisions. Ask about fewer candidates to see them."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_are_tracks_with_their_relevance() {
        let of = |track: &str, relevance| Candidate { track_id: track.into(), relevance };
        for (text, expected) in [
            ("t1:0.5", vec![of("t1", 0.5)]),
            ("spotify:track:x:2", vec![of("spotify:track:x", 2.0)]),
            ("t1:0.9,t2:0.4", vec![of("t1", 0.9), of("t2", 0.4)]),
            (" t1 : 0.9 ; t2:1e-1,", vec![of("t1", 0.9), of("t2", 0.1)]),
        ] {
            assert_eq!(candidates(text), Ok(Candidates(expected)), "{text}");
        }
        for (text, cause) in [
            ("t1", "\"t1\" is not in the form TRACK:RELEVANCE, like t1:0.8"),
            ("t1:high", "\"high\" is not a number"),
            ("t1:0,9", "\"9\" is not in the form TRACK:RELEVANCE"),
            ("t1:NaN", "\"NaN\" is not a number"),
            (",", "expected TRACK:RELEVANCE"),
        ] {
            let error = candidates(text).expect_err(text);
            assert!(error.starts_with(cause), "{text}: {error}");
        }
    }
}
