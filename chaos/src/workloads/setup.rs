//! The first client prepares the cluster before anyone books. It restores the plan's backup, and names the currency. It also
//! imports a register and sets the strictest default terms, so that rights and credit apply to every owner.

use andante_api::v1::{self, OwnerTerms};
use andante_base::settings::{ClusterSettings, FREQUENCY_CAP};

use super::{
    bookings,
    caller::{Caller, Checked, equal},
    campaigns, edits, fresh, opt_ins, reads, restores, scarce,
};
use crate::world::client::Client;

const POLL_EVERY_MS: u64 = 200;
/// More than all budgets of a run together.
const PREPAID_MICROS: u64 = 1_000_000_000_000;

/// Returns when the cluster is prepared.
pub(super) async fn prepared(client: &Client) {
    if client.position == 0 {
        restores::restored(client).await;
        if client.plan.load.recommended {
            client.judge("set-up", set_up(&Caller::new(client)).await);
        }
        client.stage.finish_set_up();
    }
    wait_until_prepared(client).await;
}

/// Does the same, but leaves the work to another task.
pub(super) async fn wait_until_prepared(client: &Client) {
    while !client.stage.is_set_up() {
        client.pause(POLL_EVERY_MS).await;
    }
}

async fn set_up(caller: &Caller<'_>) -> Checked {
    let load = &caller.client.plan.load;
    let stored = caller.get(&v1::PutTracksRequest { tracks: register(caller.client), dry_run: false }).await?;
    equal("the refused tracks of the register", &stored.failures.len(), &0)?;
    set_defaults(caller).await?;
    for owner in [campaigns::OWNER, scarce::BUYER] {
        let reference = "prepayment".to_owned();
        caller
            .get(&v1::RecordPaymentRequest {
                owner: owner.into(),
                amount_micros: PREPAID_MICROS,
                reference,
                corrects: false,
            })
            .await?;
    }
    // These owners promote tracks that the register does not give to them.
    for owner in opt_ins::owners(load).into_iter().chain([scarce::BUYER.to_owned()]) {
        let terms =
            Some(OwnerTerms { own_tracks_only: Some(false), max_opt_in_tracks: Some(1_000), ..Default::default() });
        caller.get(&v1::SetTermsRequest { owner, terms, ..Default::default() }).await?;
    }
    let terms = Some(OwnerTerms {
        hold_ms: Some(load.hold_ms),
        min_stream_ms: Some(campaigns::MIN_STREAM_MS),
        late_window_ms: Some(load.late_window_ms),
        max_opt_in_tracks: Some(campaigns::TRACKS),
        ..Default::default()
    });
    let owner = campaigns::OPTED_IN.to_owned();
    caller.get(&v1::SetTermsRequest { owner: owner.clone(), terms, ..Default::default() }).await?;
    let change = Some(v1::SelectionChange { owner, action: v1::SelectionAction::Add.into(), ..Default::default() });
    let entry = |track| v1::OptInTrack { track, artist: String::new() };
    let request =
        v1::ChangeSelectionRequest { change, tracks: campaigns::tracks(campaigns::OPTED_IN).map(entry).collect() };
    // A node refuses opt-ins until it has learned of the limit on listener cost.
    let refused = async || {
        let answer = caller.ask(&request).await.map_err(|status| status.message().to_owned());
        Ok(answer.map(|answer| answer.difference.unwrap_or_default().refused_total))
    };
    caller.expect("the refused tracks of the opt-in", Ok(0), refused).await
}

/// A cluster that begins at the previous feature level, or with a backup, lacks the defaults of a new one.
async fn set_defaults(caller: &Caller<'_>) -> Checked {
    let safe = ClusterSettings::default().with_safe_defaults();
    let settings = Some(v1::ClusterSettings { currency: "EUR".into(), ..safe.into() });
    let mut request = v1::UpdateClusterSettingsRequest { settings, ..Default::default() };
    request.update_mask.get_or_insert_default().paths =
        ["currency", "listener_cost_limit", "late_window_ms"].map(str::to_owned).into();
    caller.get(&request).await?;
    let terms = Some(OwnerTerms {
        credit_limit_micros: Some(0),
        own_tracks_only: Some(true),
        max_frequency_cap: Some(FREQUENCY_CAP),
        ..Default::default()
    });
    caller.get(&v1::SetTermsRequest { terms, ..Default::default() }).await.map(drop)
}

/// The tracks of all workloads, with their owners.
fn register(client: &Client) -> Vec<v1::TrackUpdate> {
    let plan = &client.plan;
    let permanent = (0..plan.load.campaigns).map(campaigns::name);
    let fresh = (0..plan.shards).map(|shard| fresh::name(shard, plan.shards));
    let of_label = permanent.chain(fresh).chain(edits::names()).chain(reads::names()).chain(scarce::names());
    let mut owned: Vec<(String, &str)> = of_label.map(|name| (name, campaigns::OWNER)).collect();
    owned.extend(bookings::names().into_iter().map(|name| (name, bookings::CREDIT_OWNER)));
    owned.push((campaigns::OPTED_IN.to_owned(), campaigns::OPTED_IN));
    if plan.load.returning_pause_ms > 0 {
        owned.extend([campaigns::ALBUM, campaigns::RUNNER_UP].map(|name| (name.to_owned(), campaigns::OWNER)));
    }
    let mut register = Vec::new();
    for (name, owner) in owned {
        for track_id in campaigns::tracks(&name) {
            let artist = Some(format!("artist-of-{name}"));
            register.push(v1::TrackUpdate { track_id, artist, owner: Some(owner.to_owned()), ..Default::default() });
        }
    }
    if plan.load.opt_ins {
        let unowned = (0..plan.load.clients as usize).flat_map(opt_ins::tracks);
        register.extend(unowned.map(|track_id| v1::TrackUpdate { track_id, ..Default::default() }));
    }
    register
}
