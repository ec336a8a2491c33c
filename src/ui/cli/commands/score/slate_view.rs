//! A finished slate, as JSON and as text for people.

use andante_api::v1::{BuildSlateResponse, ClaimStatus, Coverage, Placement, RefusedOffer, SlateTrack};
use andante_ui_shared::{
    json,
    look::{self, in_line},
};
use serde::Serialize;

use super::view;

/// The JSON has the names of the API.
#[derive(Debug, Serialize)]
pub(super) struct Shown<'a> {
    tracks: Vec<Track<'a>>,
    displaced: Vec<Track<'a>>,
    held_out: &'a [Placement],
    refused: Vec<Refused<'a>>,
    listener_cost: f64,
    coverage: Coverage,
    used_history: bool,
    invalid_candidates: u32,
    kept_own_slate: bool,
}

#[derive(Debug, Serialize)]
struct Track<'a> {
    track_id: &'a str,
    candidate: u32,
    relevance: f64,
    placement: Option<&'a Placement>,
    owner: &'a str,
    opt_in: bool,
}

#[derive(Debug, Serialize)]
struct Refused<'a> {
    track_id: &'a str,
    campaign: &'a str,
    status: ClaimStatus,
}

impl<'a> Shown<'a> {
    pub(super) fn of(slate: &'a BuildSlateResponse) -> Self {
        let track = |track: &'a SlateTrack| Track {
            track_id: &track.track_id,
            candidate: track.candidate,
            relevance: track.relevance,
            placement: track.placement.as_ref(),
            owner: &track.owner,
            opt_in: track.opt_in,
        };
        let refused = |refused: &'a RefusedOffer| Refused {
            track_id: &refused.track_id,
            campaign: &refused.campaign,
            status: refused.status(),
        };
        Self {
            tracks: slate.tracks.iter().map(track).collect(),
            displaced: slate.displaced.iter().map(track).collect(),
            held_out: &slate.held_out,
            refused: slate.refused.iter().map(refused).collect(),
            listener_cost: slate.listener_cost,
            coverage: slate.coverage.clone().unwrap_or_default(),
            used_history: slate.used_history,
            invalid_candidates: slate.invalid_candidates,
            kept_own_slate: slate.kept_own_slate,
        }
    }

    pub(super) fn describe(&self) -> String {
        let mut table = look::table(["position", "track", "relevance", "campaign"]);
        for (position, track) in (1..).zip(&self.tracks) {
            let campaign = track.placement.map(|placement| placement.campaign.clone()).unwrap_or_default();
            table.add_row([
                format!("{position}"),
                track.track_id.to_owned(),
                format!("{:.4}", track.relevance),
                campaign,
            ]);
        }
        let mut lines = vec![table.to_string()];
        lines.extend(self.tracks.iter().filter_map(|track| track.placement).map(view::placement));
        lines.extend(self.held_out.iter().map(view::placement));
        for Refused { track_id, campaign, status } in &self.refused {
            lines.push(format!("campaign {campaign} got no token for {}: {}", in_line(track_id), json::name(status)));
        }
        if self.displaced.is_empty() && self.kept_own_slate {
            let rule = "The first --slate-length candidates are your own slate, and are never promoted";
            lines.push(format!("no track was promoted. {rule}"));
        } else if self.displaced.is_empty() {
            lines.push("no track was promoted. To see why, ask with --explain instead".to_owned());
        } else {
            let displaced: Vec<&str> = self.displaced.iter().map(|track| track.track_id).collect();
            let percent = 100.0 * self.listener_cost;
            lines.push(format!("displaced {}, at a listener cost of {percent:.1} %", in_line(&displaced.join(", "))));
        }
        if self.invalid_candidates > 0 {
            let candidates = look::counted(self.invalid_candidates.into(), "candidate");
            lines.push(format!("{candidates} cannot be promoted, because the relevance is negative or not a number"));
        }
        lines.extend(view::coverage(Some(&self.coverage)));
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sorted_slate_without_promotion_points_to_the_explanation() {
        for kept_own_slate in [false, true] {
            let slate = BuildSlateResponse { kept_own_slate, ..Default::default() };
            let text = Shown::of(&slate).describe();
            assert_eq!(text.contains("--explain"), !kept_own_slate, "{text}");
            assert_eq!(text.contains("your own slate, and are never promoted"), kept_own_slate, "{text}");
        }
    }

    #[test]
    fn a_slate_is_shown_with_its_tokens_refusals_and_cost() {
        let track = |id: &str, relevance| SlateTrack { track_id: id.into(), relevance, ..Default::default() };
        let placement = Placement {
            track_id: "c".into(),
            campaign: "ep".into(),
            token: vec![1, 2, 3],
            placement_id: "p1".into(),
            ..Default::default()
        };
        let slate = BuildSlateResponse {
            tracks: vec![track("a", 1.0), SlateTrack { placement: Some(placement), ..track("c", 0.8) }],
            displaced: vec![track("b", 0.9)],
            refused: vec![RefusedOffer {
                track_id: "d".into(),
                campaign: "lp".into(),
                status: ClaimStatus::NoBudget.into(),
            }],
            listener_cost: 0.0526,
            ..Default::default()
        };
        insta::assert_snapshot!(Shown::of(&slate).describe(), @"
        ┌─────────────────────────────────────────┐
        │ position   track   relevance   campaign │
        ╞═════════════════════════════════════════╡
        │ 1          a       1.0000               │
        │ 2          c       0.8000      ep       │
        └─────────────────────────────────────────┘
        placement of c for campaign ep, billable until 1970-01-01T00:00:00Z
          token AQID
          id p1
        campaign lp got no token for d: NO_BUDGET
        displaced b, at a listener cost of 5.3 %
        0 of 0 shards answered
        ");
    }
}
