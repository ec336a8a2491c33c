//! The reply of `andante score` as text for people.

use andante_api::{
    json::token_to_text,
    v1::{CampaignDecision, Coverage, Offer, Placement, ScoreRequest, ScoreResponse},
};
use andante_client::Ranking;
use andante_ui_shared::{
    json,
    look::{self, in_line, money},
    score::{omitted_decisions, why_missing},
    time,
};

pub(super) fn describe(request: &ScoreRequest, response: &ScoreResponse) -> String {
    let mut lines = vec![ranking(request, response)];
    if request.explain {
        lines.push(decisions(&response.decisions));
        lines.extend(omitted_decisions(response));
    }
    lines.extend(response.offers.iter().map(offer));
    if request.dry_run {
        lines.push("this was a dry run, so nothing can be claimed".into());
    } else if !response.offers.is_empty() {
        let expiry = time::show(response.offers_expire_ms);
        lines.push(format!("claim the offers that you use with `andante claim` before {expiry}"));
    } else {
        let hint = if request.explain { "" } else { ". Add --explain to see why" };
        lines.push(format!("no campaign made an offer{hint}"));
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
pub(crate) fn placement(placement: &Placement) -> String {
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

fn offer(offer: &Offer) -> String {
    let track = in_line(&offer.track_id);
    let owner = in_line(&offer.owner);
    let price = money(offer.price_micros);
    let campaign = &offer.campaign;
    let quote = token_to_text(&offer.quote);
    if offer.protects {
        return format!("{track} is in the slate anyway and stays there, because campaign {campaign} contains it");
    }
    let terms = if offer.opt_in { "as an opt-in".to_owned() } else { format!("at {price}") };
    let quote = if quote.is_empty() { quote } else { format!("\n  quote {quote}") };
    format!("offer for {track} from campaign {campaign} of {owner} {terms}{quote}")
}

/// The candidates of a request, in the order that the offers give them.
fn ranking(request: &ScoreRequest, response: &ScoreResponse) -> String {
    let listed = request.candidates.iter().map(|candidate| (&candidate.track_id, candidate.relevance));
    let candidates = listed.chain(request.track_ids.iter().zip(request.relevances.iter().copied()));
    let mut table = look::table(["track", "relevance", "score", "boosted", "campaign"]);
    for track in Ranking::new(candidates, response.offers.clone()).tracks() {
        let Offer { score, campaign, .. } = track.offer.clone().unwrap_or_default();
        let [relevance, score, boosted] = [track.relevance, score, track.lifted()].map(|value| format!("{value:.4}"));
        table.add_row([track.track_id.clone(), relevance, score, boosted, campaign]);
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
    use andante_client::RankRequest;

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
    fn offers_are_shown_in_the_order_of_the_ranking_with_their_explanation() {
        let request = RankRequest::new("anna", "radio", "SE", [("t2", 1.0), ("t1", 0.9)]);
        let answer = ScoreResponse {
            offers: vec![Offer {
                candidate: 1,
                track_id: "t1".into(),
                score: 0.25,
                campaign: "c".into(),
                owner: "label".into(),
                price_micros: 20_000,
                quote: vec![1, 2, 3],
                protects: false,
                opt_in: false,
            }],
            offers_expire_ms: 30_000,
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
        insta::assert_snapshot!(describe(&ScoreRequest { explain: true, ..(&request).into() }, &answer), @"
        ┌─────────────────────────────────────────────────┐
        │ track   relevance   score    boosted   campaign │
        ╞═════════════════════════════════════════════════╡
        │ t1      0.9000      0.2500   1.1250    c        │
        │ t2      1.0000      0.0000   1.0000             │
        └─────────────────────────────────────────────────┘
        ┌───────────────────────────────────────────────────────────────┐
        │ track   campaign   price   relevance needed   decision        │
        ╞═══════════════════════════════════════════════════════════════╡
        │ t2      d          0.01    1.5000             PACING: too low │
        └───────────────────────────────────────────────────────────────┘
        offer for t1 from campaign c of label at 0.02
          quote AQID
        claim the offers that you use with `andante claim` before 1970-01-01T00:00:30Z
        1 of 2 shards answered
          shard 4: no answer before the deadline
        ");
    }

    #[test]
    fn an_empty_answer_says_what_to_try_next() {
        for (request, expected) in [
            (ScoreRequest { dry_run: true, ..Default::default() }, "nothing can be claimed"),
            (ScoreRequest { offers: true, ..Default::default() }, "no campaign made an offer. Add --explain"),
            (ScoreRequest { explain: true, ..Default::default() }, "no campaign contains these tracks"),
        ] {
            let shown = describe(&request, &ScoreResponse::default());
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
