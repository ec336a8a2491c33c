//! The past of the funnels, which is a setting of the directory. Programs that do not know the setting keep and ignore it.

use andante_base::{
    funnel::{Step, UNKNOWN_SURFACE},
    records::{FunnelHistory, SurfaceHistory},
};
use andante_cluster::directory::Directory;
use prost::Message as _;

use super::{Observed, Traffic, requests, shares};

/// The name of the setting.
pub const SETTING: &str = "funnel_history";
/// The busiest surfaces have a history of their own, and this many fit into one setting. The others are judged as new ones.
pub(super) const SURFACES_MAX: usize = 20;

/// The history that a directory has. A damaged one is learned anew.
pub fn read(directory: &Directory) -> FunnelHistory {
    let stored = directory.settings.get(SETTING).map(|setting| FunnelHistory::decode(&*setting.value));
    stored.and_then(Result::ok).unwrap_or_default()
}

/// The history with one more window. It is empty once there has been no traffic for as long as it reaches back.
pub fn with_window(earlier: &FunnelHistory, observed: &Observed) -> FunnelHistory {
    let mut surfaces = earlier.surfaces.clone();
    for (name, traffic) in &observed.surfaces {
        // A surface that has never had a placement has no promotion to lose.
        if traffic.window[Step::Placements] > 0 && name != UNKNOWN_SURFACE {
            surfaces.entry(name.clone()).or_default();
        }
    }
    let silence = Traffic::default();
    let add_window = |past: &mut SurfaceHistory, traffic: &Traffic| {
        shares::record(past, traffic, observed, earlier);
        requests::record(past, traffic.window[Step::Requests], observed.now_ms);
    };
    for (name, past) in &mut surfaces {
        add_window(past, observed.surfaces.get(name).unwrap_or(&silence));
    }
    let mut service = earlier.service.clone().unwrap_or_default();
    add_window(&mut service, &observed.service);

    let total = |past: &SurfaceHistory| past.requests.iter().copied().fold(0, u64::saturating_add);
    surfaces.retain(|_, past| total(past) > 0);
    while surfaces.len() > SURFACES_MAX {
        let quietest = surfaces.iter().min_by_key(|(_, past)| total(past)).map(|(name, _)| name.clone());
        surfaces.remove(&quietest.expect("there are surfaces"));
    }
    let has_traffic = total(&service) > 0 || !observed.service.window.is_empty();
    FunnelHistory { service: has_traffic.then_some(service), surfaces }
}
