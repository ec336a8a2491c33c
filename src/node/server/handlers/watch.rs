//! `WatchPacing`: a stream of spend against plan.

use std::sync::Arc;

use andante_api::v1;
use andante_campaign::proto;
use andante_management::{
    PacingView,
    error::ApiError,
    requests::{campaign, shown},
};
use andante_rules::validate;
use futures::{Stream, stream};
use tokio::time::{Duration, Instant, Interval, MissedTickBehavior, interval, sleep_until};
use tonic::{Status, metadata::MetadataMap};

use super::call::{self, Api};

struct Watch {
    api: Arc<Api>,
    name: String,
    caller: proto::Caller,
    ticks: Interval,
    ends: Option<Instant>,
    /// Set after the last message.
    over: bool,
}

/// A stream that ends with the campaign, the server, or at the caller's deadline if there is one.
pub(super) async fn start(
    api: Arc<Api>,
    request: v1::WatchPacingRequest,
    metadata: &MetadataMap,
    caller: proto::Caller,
    deadline: Instant,
) -> Result<impl Stream<Item = Result<v1::WatchPacingResponse, Status>> + Send + use<>, ApiError> {
    let interval_ms = validate::watch(&request).map_err(ApiError::Invalid)?;
    if *api.draining.borrow() {
        return Err(ApiError::Draining);
    }
    let found = api.node.campaigns().find(&request.name, deadline).await?.seen_by(&caller);
    if found.campaign.is_none() {
        return Err(campaign::missing(&request.name, found.deleted.as_ref()));
    }
    let ends = call::timeout(metadata)?.map(|timeout| Instant::now() + timeout);
    let mut ticks = interval(Duration::from_millis(interval_ms));
    // A slow reader gets current values, not a backlog.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let watch = Watch { api, name: request.name, caller, ticks, ends, over: false };
    Ok(stream::unfold(watch, |mut watch| async move {
        let item = watch.next().await?;
        watch.over |= item.is_err();
        Some((item, watch))
    }))
}

impl Watch {
    async fn next(&mut self) -> Option<Result<v1::WatchPacingResponse, Status>> {
        if self.over {
            return None;
        }
        let mut draining = self.api.draining.clone();
        tokio::select! {
            _ = self.ticks.tick() => {}
            () = at(self.ends) => return Some(Err(ApiError::Deadline { writes: false }.into())),
            // An error means that the server has ended.
            _ = draining.wait_for(|draining| *draining) => return Some(Err(ApiError::Draining.into())),
        }
        let deadline = Instant::now() + Duration::from_millis(self.api.node.settings().report_deadline_ms);
        let pacing = match self.api.node.campaigns().pacing(&self.name, deadline).await {
            Ok(Some(pacing)) if pacing.view.is_visible_to(&self.caller) => pacing,
            // The stream ends without an error when the campaign is deleted or goes to another owner.
            Ok(_) => return None,
            Err(error) => return Some(Err(ApiError::from(error).into())),
        };
        self.over = is_over(&pacing.view.campaign, pacing.now_ms);
        Some(Ok(message(&pacing)))
    }
}

async fn at(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Whether the campaign is over and has no money reserved, so that nothing will change.
fn is_over(campaign: &proto::Campaign, now_ms: u64) -> bool {
    let ended = matches!(campaign.state(), proto::State::Ended | proto::State::Deleting);
    let flown = campaign.spec.as_ref().is_some_and(|spec| now_ms >= spec.end_ms && spec.next_month().is_none());
    (ended || flown) && campaign.open_micros == 0
}

fn message(pacing: &PacingView) -> v1::WatchPacingResponse {
    let campaign = &pacing.view.campaign;
    v1::WatchPacingResponse {
        now_ms: pacing.now_ms,
        settled_micros: campaign.settled_micros,
        open_micros: campaign.open_micros,
        planned_micros: pacing.planned_micros,
        budget_micros: campaign.spec.as_ref().map_or(0, |spec| spec.goal().amount()),
        mu: pacing.mu,
        billable_share: pacing.billable_share,
        claimed_share: pacing.claimed_share,
        stranded_micros: pacing.stranded_micros,
        state: shown::state_to_wire(campaign.state()) as i32,
        explanation: pacing.view.explanation.clone(),
        phase: pacing.view.phase(pacing.now_ms) as i32,
        counts_plays: campaign.spec.as_ref().is_some_and(|spec| spec.counts_plays),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_ends_when_nothing_will_change_any_more() {
        let campaign = |state: proto::State, open_micros| proto::Campaign {
            state: state as i32,
            open_micros,
            spec: Some(proto::Spec { end_ms: 100, ..Default::default() }),
            ..Default::default()
        };
        assert!(!is_over(&campaign(proto::State::Active, 0), 99));
        assert!(!is_over(&campaign(proto::State::Paused, 0), 99));
        assert!(!is_over(&campaign(proto::State::Active, 5), 100), "outcomes may still come");
        assert!(is_over(&campaign(proto::State::Active, 0), 100));
        assert!(is_over(&campaign(proto::State::Ended, 0), 1));
    }
}
