//! The reply of `andante score` as text for people.

use andante_api::{
    json::token_to_text,
    v1::{BuildSlateRequest, CampaignDecision, Coverage, GetScoresRequest, GetScoresResponse, Placement},
};
use andante_ui_shared::{
    json,
    look::{self, in_line, money},
    score::{omitted_decisions, why_missing},
    time,
};

pub(super) fn describe(request: &GetScoresRequest, response: &GetScoresResponse) -> String {
    let candidates = request.slate.as_ref().map(candidates).unwrap_or_default();
    let mut lines = vec![scores(&candidates, response)];
    if request.explain {
        lines.push(decisions(&response.decisions));
        lines.extend(omitted_decisions(response));
    }
    if response.scores.iter().all(|score| *score == 0.0) {
        let hint = if request.explain { "" } else { ". Add --explain to see why" };
        lines.push(format!("no track has a score{hint}"));
    }
    lines.extend(coverage(response.coverage.as_ref()));
    lines.join("\n")
}

/// How many shards answered, and a line for each that did not.
pub(super) fn coverage(coverage: Option<&Coverage>) -> Vec<String> {
    let coverage = coverage.cloned().unwrap_or_default();
    let mut lines = vec![format!("{} of {} shards answered", coverage.shards_answered, coverage.shards_asked)];
    lines.extend(coverage.missing.iter().map(|m| format!("  shard {}: {}", m.shard, why_missing(m.reason()))));
    lines
}

/// A placement with its token on the second line, and its id on the third.
pub(super) fn placement(placement: &Placement) -> String {
    let Placement { track_id, campaign, .. } = placement;
    let track = in_line(track_id);
    let token = token_to_text(&placement.token);
    let id = &placement.placement_id;
    if placement.hold_out {
        return format!("hold-out of {track} for campaign {campaign}, never billed\n  token {token}\n  id {id}");
    }
    let price =
        if placement.price_micros == 0 { String::new() } else { format!(" at {}", money(placement.price_micros)) };
    let expiry = time::show(placement.expires_ms);
    format!("placement of {track} for campaign {campaign}{price}, billable until {expiry}\n  token {token}\n  id {id}")
}

/// The tracks and relevances of a request in either form.
pub(super) fn candidates(request: &BuildSlateRequest) -> Vec<(&String, f64)> {
    let listed = request.candidates.iter().map(|candidate| (&candidate.track_id, candidate.relevance));
    listed.chain(request.track_ids.iter().zip(request.relevances.iter().copied())).collect()
}

fn scores(candidates: &[(&String, f64)], response: &GetScoresResponse) -> String {
    let mut table = look::table(["track", "relevance", "score", "protected"]);
    for (position, ((track_id, relevance), score)) in (0..).zip(candidates.iter().zip(&response.scores)) {
        let protected = if response.protected_candidates.contains(&position) { "yes" } else { "no" };
        table.add_row([(*track_id).clone(), format!("{relevance:.4}"), format!("{score:.4}"), protected.to_owned()]);
    }
    table.to_string()
}

fn decisions(decisions: &[CampaignDecision]) -> String {
    if decisions.is_empty() {
        return "no campaign contains these tracks".to_owned();
    }
    let mut table = look::table(["track", "campaign", "price", "relevance needed", "decision"]);
    for decision in decisions {
        table.add_row([
            decision.track_id.clone(),
            decision.campaign.clone(),
            money(decision.price_micros),
            if decision.relevance_needed < f64::MAX { format!("{:.4}", decision.relevance_needed) } else { "-".into() },
            json::status_line(decision.reason(), &decision.detail),
        ]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_api::v1::{self, DecisionReason};

    fn placed() -> Placement {
        Placement {
            track_id: "t1".into(),
            campaign: "c".into(),
            token: vec![1, 2, 3],
            placement_id: "p1".into(),
            ..Default::default()
        }
    }

    #[test]
    fn scores_are_shown_in_the_order_of_the_candidates_with_their_explanation() {
        let track_ids = vec!["t2".into(), "t1".into()];
        let slate = Some(BuildSlateRequest { track_ids, relevances: vec![1.0, 0.9], ..Default::default() });
        let answer = GetScoresResponse {
            scores: vec![0.0, 0.25],
            protected_candidates: vec![0],
            decisions: vec![CampaignDecision {
                track_id: "t2".into(),
                campaign: "d".into(),
                reason: DecisionReason::Pacing.into(),
                detail: "too low".into(),
                price_micros: 10_000,
                relevance_needed: 1.5,
                ..Default::default()
            }],
            coverage: Some(Coverage {
                shards_asked: 2,
                shards_answered: 1,
                missing: vec![v1::MissingShard { shard: 4, reason: v1::MissingReason::Deadline as i32 }],
            }),
            ..Default::default()
        };
        insta::assert_snapshot!(describe(&GetScoresRequest { slate, explain: true }, &answer), @"
        ┌────────────────────────────────────────┐
        │ track   relevance   score    protected │
        ╞════════════════════════════════════════╡
        │ t2      1.0000      0.0000   yes       │
        │ t1      0.9000      0.2500   no        │
        └────────────────────────────────────────┘
        ┌───────────────────────────────────────────────────────────────┐
        │ track   campaign   price   relevance needed   decision        │
        ╞═══════════════════════════════════════════════════════════════╡
        │ t2      d          0.01    1.5000             PACING: too low │
        └───────────────────────────────────────────────────────────────┘
        1 of 2 shards answered
          shard 4: no answer before the deadline
        ");
    }

    #[test]
    fn an_empty_answer_says_what_to_try_next() {
        for (explain, expected) in
            [(false, "no track has a score. Add --explain"), (true, "no campaign contains these tracks")]
        {
            let shown = describe(&GetScoresRequest { slate: None, explain }, &GetScoresResponse::default());
            assert!(shown.contains(expected), "{shown}");
        }
    }

    #[test]
    fn a_hold_out_and_a_free_placement_show_no_price() {
        let held_out = placement(&Placement { hold_out: true, ..placed() });
        assert_eq!(held_out, "hold-out of t1 for campaign c, never billed\n  token AQID\n  id p1");
        assert!(placement(&placed()).starts_with("placement of t1 for campaign c, billable until "));
    }
}
