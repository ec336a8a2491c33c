//! An operator who does what the status says, and nothing else. It works while a lasting fault pages it, and after all
//! faults until the cluster is healthy. Beyond the status, it knows only which machines are lost for good.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use andante_api::v1::{self, ClusterHealth, OperationKind, OperationSpec};
use andante_base::{feature::FEATURE_LEVEL, settings::ClusterSettings};
use tonic::Status;

use super::{
    advice::{self, Advice},
    caller::mask,
    operations, orderly,
};
use crate::{
    clock::true_now_ms,
    events::ClientEvent,
    world::{
        client::{Client, Stage},
        desk::Order,
    },
};

/// The default timeout of the commands.
const DEADLINE: Duration = Duration::from_secs(10);
const PAUSE_MS: u64 = 1_000;
/// The time that a new node gets to join.
const JOINED: Duration = Duration::from_secs(4);
const CLOCK_CONFIRMATIONS: &str = "clock confirmations";

/// The task of the first client.
pub(super) async fn obey(client: Arc<Client>) {
    if client.position > 0 {
        return;
    }
    while client.stage.now() < Stage::Healed {
        if client.desk.is_paged.load(Ordering::Relaxed) {
            follow_status(&client, |_| true).await;
        }
        client.pause(PAUSE_MS).await;
    }
    orderly::operate(&client).await;
    client.until(Stage::Recovered).await;
    while client.stage.now() == Stage::Recovered {
        if follow_status(&client, |_| true).await {
            return client.count("healthy");
        }
        client.pause(PAUSE_MS).await;
    }
}

/// How often this client has confirmed a clock because the status asked for it.
pub(super) fn clock_confirmations(client: &Client) -> u64 {
    client.done.lock().get(CLOCK_CONFIRMATIONS).copied().unwrap_or(0)
}

/// Reads the status, and carries out the wanted commands. Returns whether all was well.
pub(super) async fn follow_status(client: &Client, is_wanted: fn(&Advice) -> bool) -> bool {
    let Ok(status) = client.call(DEADLINE, &v1::GetClusterStatusRequest::default()).await else { return false };
    client
        .failures
        .lock()
        .insert("the status".into(), format!("{} {:?} {:?}", status.verdict, status.troubles, status.notes));
    let adds_node = |remark: &v1::Remark| advice::parse(&remark.command) == Some(Advice::AddNode);
    // The status reports a refused copy for longer than a run lasts, although the mistake has been mended.
    let had_copy = client.plan.has("cloned-node") || client.plan.has("old-copy");
    let (copies, troubles): (Vec<_>, Vec<_>) = status.troubles.iter().partition(|remark| had_copy && adds_node(remark));
    let resumes = |remark: &v1::Remark| advice::parse(&remark.command) == Some(Advice::Resume);
    // Notes other than the pause wait until the troubles are over. A cluster that the plan has made small stays so.
    let notes = status.notes.iter().filter(|note| resumes(note) || troubles.is_empty() && !adds_node(note));
    // The workloads try expired and revoked tokens on purpose.
    let notes = notes.filter(|note| note.command != "andante access token list");
    // An operator who has turned the balancer on leaves an imbalance to it.
    let notes = notes.filter(|note| !(client.plan.load.balances && note.command == "andante cluster rebalance"));
    for remark in troubles.iter().copied().chain(notes).filter(|remark| !remark.command.is_empty()) {
        let v1::Remark { text, command, .. } = remark;
        let Some(advice) = advice::parse(command) else {
            client.judge("advice", Err(format!("the simulated operator cannot carry out `{command}`")));
            continue;
        };
        if !is_wanted(&advice) {
            continue;
        }
        client.monitor.line(client.true_ms(), &format!("the operator reads \"{text}\", next: {command}"));
        if let Err(status) = carry_out(client, advice).await {
            client.monitor.line(client.true_ms(), &format!("`{command}` has failed: {}", status.message()));
        }
    }
    let is_healthy = status.health() == ClusterHealth::Healthy || !copies.is_empty();
    is_healthy && troubles.is_empty() && !status.notes.iter().any(resumes) && status.feature_level == FEATURE_LEVEL
}

async fn carry_out(client: &Client, advice: Advice) -> Result<(), Status> {
    match advice {
        Advice::Look => {}
        Advice::Explain(subject) => {
            client.call(DEADLINE, &v1::ExplainRequest { subject: Some(subject) }).await?;
        }
        Advice::Operate(spec) => operate(client, spec).await?,
        Advice::AddNode => {
            // The simulated nodes have no TLS, so they join without a token.
            client.desk.order(Order::AddNode).await;
            client.monitor.markers.hit("advice-added-node");
            tokio::time::sleep(JOINED).await;
        }
        Advice::Finalize => finalize(client).await?,
        Advice::Resume => {
            client.call(DEADLINE, &v1::ResumeClusterRequest {}).await?;
        }
        Advice::ConfirmClock(node) => {
            let request = v1::ConfirmClockRequest { expected_now_ms: true_now_ms() };
            let answer = client.call_node(node.unwrap_or_else(|| client.any_node()), DEADLINE, &request).await;
            // A confirmation whose answer is lost may have had its effect.
            client.count(CLOCK_CONFIRMATIONS);
            answer?;
        }
        Advice::SetUp => set_up(client).await?,
    }
    Ok(())
}

async fn operate(client: &Client, spec: OperationSpec) -> Result<(), Status> {
    // The status advises a replacement only for a node that is permanently lost.
    let replaces = spec.kind() == OperationKind::Replace;
    if replaces && client.desk.node_ids.lock().as_ref().is_none_or(|ids| ids.contains(&spec.node_id)) {
        return Ok(());
    }
    let Some(operation) = operations::begin(client, spec, None).await? else { return Ok(()) };
    if orderly::ends_well(client, operation.operation_id).await && replaces {
        client.monitor.markers.hit("advice-replaced-node");
    }
    Ok(())
}

async fn set_up(client: &Client) -> Result<(), Status> {
    let read = client.call(DEADLINE, &v1::GetClusterSettingsRequest::default()).await?;
    let settings = ClusterSettings::from(read.settings.unwrap_or_default());
    let missing: Vec<&str> = settings.missing_defaults().iter().map(|(setting, _)| setting.name).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let request = v1::UpdateClusterSettingsRequest {
        settings: Some(settings.with_safe_defaults().into()),
        update_mask: mask(&missing),
        ..Default::default()
    };
    client.call(DEADLINE, &request).await.map(drop)
}

/// Tries to finish a held upgrade.
pub(super) async fn finalize(client: &Client) -> Result<(), Status> {
    client.monitor.client_event(&ClientEvent::Finalizing);
    client.call(DEADLINE, &v1::FinalizeUpgradeRequest { dry_run: false }).await.map(drop)
}

/// The request that sets the cluster's limit on listener cost.
pub(super) fn limit_listener_cost(listener_cost_limit: f64) -> v1::UpdateClusterSettingsRequest {
    let settings = Some(v1::ClusterSettings { listener_cost_limit, ..Default::default() });
    v1::UpdateClusterSettingsRequest { settings, update_mask: mask(&["listener_cost_limit"]), ..Default::default() }
}
