//! Slates as a ranker asks for them, for tests that need placements.

use std::cell::Cell;

use andante_api::v1::{
    BuildSlateRequest, BuildSlateResponse, FinishSlateRequest, GetScoresRequest, GetScoresResponse, Placement,
};
use andante_server::node::Node;
use andante_virtual_time::wait_a_moment;
use tokio::time::{Duration, Instant, timeout};

/// With this many unpromoted tracks for each promoted one, the default limits never lower a boost.
const UNPROMOTED_PER_TRACK: usize = 5;
/// Any boost of a thousandth moves a track with this relevance into the slate.
const RELEVANCE: f64 = 0.999;
/// The longest wait for a placement.
const WAIT_MAX: Duration = Duration::from_secs(60);

thread_local! {
    /// Each test has its own thread, so its listeners do not depend on the other tests.
    static LISTENERS: Cell<u64> = const { Cell::new(0) };
}

/// A request of a new listener, in which each of these tracks just misses the slate.
pub fn request(tracks: &[&str]) -> BuildSlateRequest {
    let length = UNPROMOTED_PER_TRACK * tracks.len();
    let mut track_ids: Vec<String> = (0..length).map(|rank| format!("unpromoted-{rank}")).collect();
    let mut relevances = vec![1.0; length];
    for track in tracks {
        track_ids.push((*track).to_owned());
        relevances.push(RELEVANCE);
    }
    BuildSlateRequest {
        listener_id: format!("listener-{}", LISTENERS.replace(LISTENERS.get() + 1)),
        surface: "radio".into(),
        market: "SE".into(),
        slate_length: length as u32,
        track_ids,
        relevances,
        ..Default::default()
    }
}

/// The same for a listener who may return.
pub fn request_of(listener: &str, track: &str) -> BuildSlateRequest {
    BuildSlateRequest { listener_id: listener.into(), ..request(&[track]) }
}

/// Builds one slate on a node, without its API.
pub async fn build(node: &Node, request: &BuildSlateRequest) -> BuildSlateResponse {
    node.router().build_slate(&request.clone().into(), None, Instant::now() + Duration::from_secs(1)).await
}

/// The scores of a request with their explanation.
pub async fn scores(node: &Node, request: &BuildSlateRequest) -> GetScoresResponse {
    let request = GetScoresRequest { slate: Some(request.clone()), explain: true };
    node.router().get_scores(&request.into(), Instant::now() + Duration::from_secs(1)).await
}

/// Finishes a slate whose first candidates are the own slate.
pub async fn finish(node: &Node, request: &BuildSlateRequest, proposal: &[u32]) -> BuildSlateResponse {
    let slate = Some(BuildSlateRequest { own_slate: true, ..request.clone() });
    let request = FinishSlateRequest { slate, proposal: proposal.to_vec(), seed: 0 };
    node.router().finish_slate(&request.into(), None, Instant::now() + Duration::from_secs(1)).await
}

/// The track ids of a slate in a row, with the promoted ones in capitals.
pub fn shown(slate: &BuildSlateResponse) -> String {
    let mut shown = String::new();
    for track in &slate.tracks {
        shown += &if track.placement.is_some() { track.track_id.to_uppercase() } else { track.track_id.clone() };
    }
    shown
}

/// The placements of one slate, including those of a listener who is held out.
pub async fn placements(node: &Node, request: &BuildSlateRequest) -> Vec<Placement> {
    let slate = build(node, request).await;
    slate.placements().chain(&slate.held_out).cloned().collect()
}

/// Repeats a request until it gets a placement. Pacing may pass over any single request.
pub async fn place(node: &Node, request: &BuildSlateRequest) -> Placement {
    let placed = async {
        loop {
            if let Some(placement) = placements(node, request).await.pop() {
                return placement;
            }
            wait_a_moment().await;
        }
    };
    timeout(WAIT_MAX, placed).await.expect("a placement")
}

/// Removes the limit on listener cost, for a test whose few slates would cost far more than it allows.
pub async fn remove_cost_limit(node: &Node) {
    let deadline = Instant::now() + WAIT_MAX;
    node.change_cluster_settings(|settings| settings.listener_cost_limit = 0.0, None, deadline).await.expect("changes");
}
