//! The requests of returning listeners. A slate has seven strong tracks, which no boost can displace, and three weak ones.
//! The three tracks of the album and one of the runner-up compete for the places of the weak ones.

use andante_api::v1;

use super::listener::Listener;
use crate::{
    dice::Dice,
    events::RETURNING_SURFACE,
    workloads::campaigns::{self, ALBUM, RUNNER_UP},
};

/// No such slate costs more. Three places lose at most 0.04 each, and the unpinned tracks add up to more than 9.
pub const COST_MAX: f64 = 0.014;
/// Both boosts lift a contender above the weak tracks, and neither lifts it above the strong ones.
pub(super) const BOOST_CAPS: [(&str, f64); 2] = [(ALBUM, 0.2), (RUNNER_UP, 0.08)];

const STRONG_TRACKS: usize = 7;
const WEAK_TRACKS: usize = 3;
/// Relevances. Each track of the slate gets up to `SPREAD` more.
const STRONG: f64 = 1.2;
const WEAK: f64 = 1.0;
const SPREAD: f64 = 0.01;
const LEFT_OUT: f64 = 0.98;
const EXPLORING: f64 = 0.5;
/// All contenders are equally relevant, so that the cost of a hold-out does not depend on which one takes which place.
const CONTENDER: f64 = 0.97;
const HOLD_OUT_SHARE: f64 = 0.2;

/// A request for a sorted slate or for the ranker's own one.
pub(super) fn draw(dice: &Dice, listener: &Listener) -> v1::BuildSlateRequest {
    let levels = [[STRONG; STRONG_TRACKS].as_slice(), &[WEAK; WEAK_TRACKS]].concat();
    let mut candidates = Vec::new();
    for (number, level) in dice.several(&levels, levels.len()).into_iter().enumerate() {
        candidates.push(candidate(format!("organic-{number}"), level + SPREAD * dice.unit()));
    }
    candidates.extend(campaigns::tracks(ALBUM).map(|track| candidate(track, CONTENDER)));
    candidates.push(candidate(campaigns::track(RUNNER_UP, 0), CONTENDER));
    // A measured placement counts for the cap from its claim on, so it would not show whether an unreported one counts.
    let is_measured = listener.is_held_out || !listener.is_silent;
    let mut request = v1::BuildSlateRequest {
        listener_id: listener.id.clone(),
        surface: RETURNING_SURFACE.to_owned(),
        market: "DE".to_owned(),
        candidates,
        slate_length: levels.len() as u32,
        hold_out_share: if is_measured { HOLD_OUT_SHARE } else { 0.0 },
        hold_out: is_measured.then_some(listener.is_held_out),
        history: listener.history(),
        ..Default::default()
    };
    if dice.one_in(2) {
        make_own(dice, &mut request);
    }
    request
}

/// The ranker pins its first track. It explores with one track that hardly suits the listener, and usually pins that too.
/// It leaves out two better tracks, and a campaign promotes one of them. It sometimes pins the other one, which the node
/// must ignore.
fn make_own(dice: &Dice, request: &mut v1::BuildSlateRequest) {
    request.own_slate = true;
    request.pinned_track_ids.push(request.candidates[0].track_id.clone());
    let exploring = request.candidates[1..].iter_mut().find(|track| track.relevance < STRONG);
    let exploring = exploring.expect("the slate has several weak tracks");
    exploring.relevance = EXPLORING;
    if !dice.one_in(3) {
        request.pinned_track_ids.push(exploring.track_id.clone());
    }
    request.candidates.push(candidate("left-out".to_owned(), LEFT_OUT));
    if dice.one_in(4) {
        request.pinned_track_ids.push("left-out".to_owned());
    }
    request.candidates.push(candidate(campaigns::track(RUNNER_UP, 1), STRONG));
}

fn candidate(track_id: String, relevance: f64) -> v1::Candidate {
    v1::Candidate { track_id, relevance }
}
