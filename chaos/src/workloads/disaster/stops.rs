//! The operator ends campaigns, blocks tracks and suspends owners. What was stopped before the lost seconds stays stopped.

use std::time::Duration;

use andante_api::v1;

use super::{add_owner, create, expect_placement, must_be_restored};
use crate::{
    clock::true_now_ms,
    workloads::{
        caller::{Caller, Checked, equal},
        campaigns,
    },
    world::client::Client,
};

/// The campaign that nobody stops. It shows that the others would have got placements.
pub(super) const RUNNING: &str = "unstopped";
/// Each way to stop a campaign is used this often.
const TIMES: usize = 2;
/// Slates must lack the stopped campaigns this many times, although they have the running one.
const SLATES: u32 = 5;
const REASON: &str = "a dispute";

#[derive(Debug, Clone, Copy)]
enum Way {
    End,
    Block,
    Suspend,
}

/// A campaign that the operator stops. Its owner has the same name.
#[derive(Debug)]
struct Stop {
    name: String,
    way: Way,
    acknowledged_ms: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Stops(Vec<Stop>);

impl Stops {
    pub(super) async fn set_up(&mut self, caller: &Caller<'_>) -> Checked {
        let ways = caller.client.dice.several(&[Way::End, Way::Block, Way::Suspend], 3).repeat(TIMES);
        for (number, way) in ways.into_iter().enumerate() {
            self.0.push(Stop { name: format!("stopped-{number}"), way, acknowledged_ms: None });
        }
        for name in self.0.iter().map(|stop| stop.name.as_str()).chain([RUNNING]) {
            add_owner(caller, name, -1).await?;
            create(caller.client, name, name).await;
        }
        Ok(())
    }

    /// Stops the campaigns one after the other, spread over the time until the loss.
    pub(super) async fn decide(&mut self, client: &Client) -> Checked {
        let caller = Caller::new(client);
        let pause = Duration::from_millis(client.plan.faults_ms / (self.0.len() as u64 + 1));
        for stop in &mut self.0 {
            tokio::time::sleep(pause).await;
            let name = stop.name.clone();
            let reason = REASON.to_owned();
            match stop.way {
                Way::End => {
                    let request_id = format!("end-{name}");
                    caller.get(&v1::EndCampaignRequest { name, request_id, ..Default::default() }).await?;
                }
                Way::Block => {
                    let track_id = campaigns::track(&name, 0);
                    caller.get(&v1::BlockTrackRequest { track_id, reason, ..Default::default() }).await?;
                }
                Way::Suspend => {
                    caller.get(&v1::SetSuspensionRequest { owner: name, suspended: true, reason }).await?;
                }
            }
            stop.acknowledged_ms = Some(true_now_ms());
        }
        Ok(())
    }

    /// The stops from before the lost seconds.
    fn restored(&self, client: &Client) -> Vec<&Stop> {
        let mut restored = Vec::new();
        for stop in &self.0 {
            if stop.acknowledged_ms.is_some_and(|at_ms| must_be_restored(client, at_ms)) {
                restored.push(stop);
            }
        }
        restored
    }

    /// Checks that the restored cluster shows each of them.
    pub(super) async fn check_restored(&self, caller: &Caller<'_>) -> Checked {
        for stop in self.restored(caller.client) {
            let name = stop.name.clone();
            let (is_stopped, marker) = match stop.way {
                Way::End => {
                    // An ended campaign may have been purged.
                    let found = caller.find(&v1::GetCampaignRequest { name, deleted: false }).await?;
                    let campaign = found.and_then(|found| found.campaign);
                    (campaign.is_none_or(|campaign| campaign.state() == v1::CampaignState::Ended), "end-restored")
                }
                Way::Block => {
                    let blocked = caller.get(&v1::ListBlockedTracksRequest::default()).await?.tracks;
                    (blocked.iter().any(|track| track.track_id == campaigns::track(&name, 0)), "block-restored")
                }
                Way::Suspend => {
                    let owner = caller.get(&v1::GetOwnerRequest { owner: name, with_usage: false }).await?.owner;
                    (owner.is_some_and(|owner| owner.suspended), "suspension-restored")
                }
            };
            equal(&format!("whether the restored cluster has {stop:?}"), &is_stopped, &true)?;
            caller.client.monitor.markers.hit(marker);
        }
        Ok(())
    }

    /// Checks that the resumed cluster promotes none of them.
    pub(super) async fn check_resumed(&self, caller: &Caller<'_>) -> Checked {
        let stopped: Vec<String> = self.restored(caller.client).iter().map(|stop| stop.name.clone()).collect();
        for _ in 0..SLATES {
            expect_placement(caller, RUNNING, &stopped).await?;
        }
        Ok(())
    }
}
