//! `ClusterService`.

use std::{sync::Arc, time::Duration};

use andante_api::v1;
use andante_base::{
    rpc::Method,
    settings::{ClusterSetting, ClusterSettings, Value, VersionedSettings},
};
use andante_macros::grpc_service;
use andante_management::{error::ApiError, requests::accounts};
use andante_rules::{
    mask,
    validate::{self, Violations},
};
use prost::Message as _;
use tonic::{Request, Response, Status};
use tonic_types::FieldViolation;

use super::{
    access::{caller, is_operator},
    call::Api,
    operation,
};
use crate::node::SettingsChangeError;

/// Largest answer with all steps of its operations.
const OPERATIONS_BYTES_MAX: usize = 3 << 20;

pub(crate) struct ClusterHandler(pub(crate) Arc<Api>);

#[grpc_service]
impl v1::cluster_service_server::ClusterService for ClusterHandler {
    async fn get_cluster_status(
        &self,
        request: Request<v1::GetClusterStatusRequest>,
    ) -> Result<Response<v1::GetClusterStatusResponse>, Status> {
        let api = &*self.0;
        let max_age = Duration::from_millis(request.get_ref().max_age_ms.into());
        let is_operator = is_operator(request.extensions());
        api.answer(Method::GetClusterStatus, request.metadata(), "", |deadline| async move {
            let mut status = api.node.recent_cluster_status(max_age, deadline).await;
            if !is_operator {
                status.backups.clear();
            }
            Ok(status)
        })
        .await
    }

    async fn get_activity(
        &self,
        request: Request<v1::GetActivityRequest>,
    ) -> Result<Response<v1::GetActivityResponse>, Status> {
        let api = &*self.0;
        let work = |deadline| async move { Ok(api.node.activity(deadline).await) };
        api.answer(Method::GetActivity, request.metadata(), "", work).await
    }

    async fn get_diagnostics(
        &self,
        request: Request<v1::GetDiagnosticsRequest>,
    ) -> Result<Response<v1::GetDiagnosticsResponse>, Status> {
        let api = &*self.0;
        let node = request.get_ref().node_id;
        api.answer(Method::GetDiagnostics, request.metadata(), "", |deadline| async move {
            let diagnostics = api.node.diagnostics(node, deadline).await;
            diagnostics.ok_or_else(|| ApiError::NoSuchSubject(format!("node {node}")))
        })
        .await
    }

    async fn get_cluster_settings(
        &self,
        request: Request<v1::GetClusterSettingsRequest>,
    ) -> Result<Response<v1::GetClusterSettingsResponse>, Status> {
        let api = &*self.0;
        api.answer(Method::GetClusterSettings, request.metadata(), "", |_| async move {
            let (settings, etag) = shown(api.node.versioned_cluster_settings());
            Ok(v1::GetClusterSettingsResponse { settings: Some(settings), etag })
        })
        .await
    }

    async fn update_cluster_settings(
        &self,
        request: Request<v1::UpdateClusterSettingsRequest>,
    ) -> Result<Response<v1::UpdateClusterSettingsResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let request = &request;
        let extensions = &extensions;
        api.answer(Method::UpdateClusterSettings, &metadata, "", |deadline| async move {
            let (changes, revision) = changes(request).map_err(ApiError::Invalid)?;
            let change = |settings: &mut ClusterSettings| {
                for (setting, value) in &changes {
                    setting.set(settings, value.clone());
                }
            };
            let mut wanted = api.node.cluster_settings();
            change(&mut wanted);
            Box::pin(accounts::check_currency(api.management(), wanted.currency, request.corrects_currency, deadline))
                .await?;
            // The labels come first, so that a call which fails in between can be repeated.
            if wanted.restrict_labels && !api.node.cluster_settings().restrict_labels {
                Box::pin(api.management().restrict_all_labels(deadline)).await?;
            }
            let changed = api.node.change_cluster_settings(change, revision, deadline).await?;
            tracing::info!(settings = ?changed.settings, by = caller(extensions), "cluster settings changed");
            let (settings, etag) = shown(changed);
            Ok(v1::UpdateClusterSettingsResponse { settings: Some(settings), etag })
        })
        .await
    }

    async fn plan_operation(
        &self,
        request: Request<v1::PlanOperationRequest>,
    ) -> Result<Response<v1::PlanOperationResponse>, Status> {
        let api = &*self.0;
        let (metadata, _, request) = request.into_parts();
        api.answer(Method::PlanOperation, &metadata, "", |deadline| async move {
            operation::spec(request.spec.as_ref()).map_err(ApiError::Invalid)?;
            operation::plan(request.plan.as_ref()).map_err(ApiError::Invalid)?;
            Ok(api.node.plan_operation(request, deadline).await?)
        })
        .await
    }

    async fn start_operation(
        &self,
        request: Request<v1::StartOperationRequest>,
    ) -> Result<Response<v1::StartOperationResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let owner = caller(&extensions);
        let request_id = request.request_id.clone();
        api.answer(Method::StartOperation, &metadata, &request_id, |deadline| async move {
            operation::start(&request).map_err(ApiError::Invalid)?;
            let operation = api.node.start_operation(request, owner, deadline).await?;
            Ok(v1::StartOperationResponse { operation })
        })
        .await
    }

    async fn get_operation(
        &self,
        request: Request<v1::GetOperationRequest>,
    ) -> Result<Response<v1::GetOperationResponse>, Status> {
        let api = &*self.0;
        let (metadata, _, request) = request.into_parts();
        api.answer(Method::GetOperation, &metadata, "", |deadline| async move {
            let operation = api.node.operation(request.operation_id, deadline).await?;
            Ok(v1::GetOperationResponse { operation: Some(operation) })
        })
        .await
    }

    async fn list_operations(
        &self,
        request: Request<v1::ListOperationsRequest>,
    ) -> Result<Response<v1::ListOperationsResponse>, Status> {
        let api = &*self.0;
        let (metadata, _, request) = request.into_parts();
        api.answer(Method::ListOperations, &metadata, "", |deadline| async move {
            let mut operations = api.node.operations(request.open_only, deadline).await?;
            // Clients refuse answers above 4 MiB: beyond this size steps tell only their shard and state.
            let mut bytes = 0;
            for operation in &mut operations {
                bytes += operation.encoded_len();
                if bytes > OPERATIONS_BYTES_MAX {
                    for step in &mut operation.steps {
                        *step = v1::OperationStep { shard: step.shard, state: step.state, ..Default::default() };
                    }
                }
            }
            Ok(v1::ListOperationsResponse { operations })
        })
        .await
    }

    async fn update_operation(
        &self,
        request: Request<v1::UpdateOperationRequest>,
    ) -> Result<Response<v1::UpdateOperationResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let request = &request;
        let extensions = &extensions;
        api.answer(Method::UpdateOperation, &metadata, "", |deadline| async move {
            let revision = operation::update(request).map_err(ApiError::Invalid)?;
            let operation = api.node.change_operation(request, caller(extensions), revision, deadline).await?;
            if !request.dry_run {
                tracing::info!(?request, by = caller(extensions), "operation changed");
            }
            Ok(v1::UpdateOperationResponse { operation: Some(operation) })
        })
        .await
    }

    async fn finalize_upgrade(
        &self,
        request: Request<v1::FinalizeUpgradeRequest>,
    ) -> Result<Response<v1::FinalizeUpgradeResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::FinalizeUpgrade, &metadata, "", |deadline| async move {
            tracing::info!(request.dry_run, by = caller(&extensions), "finalizing the upgrade was requested");
            Ok(api.node.finalize_upgrade(request.dry_run, deadline).await?)
        })
        .await
    }

    async fn explain(&self, request: Request<v1::ExplainRequest>) -> Result<Response<v1::ExplainResponse>, Status> {
        let api = &*self.0;
        let (metadata, _, request) = request.into_parts();
        api.answer(Method::Explain, &metadata, "", |deadline| async move {
            let subject = request
                .subject
                .ok_or_else(|| ApiError::invalid("subject", "must name a shard, a node or a campaign"))?;
            let reasons = api.node.explain(&subject, deadline).await;
            let reasons = reasons.ok_or_else(|| ApiError::NoSuchSubject(named(&subject)))?;
            Ok(v1::ExplainResponse { reasons })
        })
        .await
    }
}

fn named(subject: &v1::explain_request::Subject) -> String {
    use v1::explain_request::Subject;
    match subject {
        Subject::Shard(shard) => format!("shard {shard}"),
        Subject::NodeId(node) => format!("node {node}"),
        Subject::Campaign(name) => format!("campaign {name:?}"),
    }
}

fn shown(versioned: VersionedSettings) -> (v1::ClusterSettings, String) {
    let VersionedSettings { settings, revision } = versioned;
    (settings.into(), revision.to_string())
}

/// The fields that a request changes, with their new values, and the revision that it is based on, if it names one. The
/// values' limits are checked later, together with the values that stay.
type Changes = (Vec<(&'static ClusterSetting, Value)>, Option<u64>);

fn changes(request: &v1::UpdateClusterSettingsRequest) -> Result<Changes, Vec<FieldViolation>> {
    let mut bad = Violations::default();
    let revision = validate::check_etag(&mut bad, &request.etag);
    bad.check(request.settings.is_some(), || "settings".into(), || "is missing".into());
    let requested = request.settings.clone().unwrap_or_default();
    let fields: Vec<&str> = ClusterSettings::TABLE.iter().map(|setting| setting.name).collect();
    let paths = mask::paths(&mut bad, request.update_mask.as_ref(), &fields, &[]);
    let mut changes = Vec::new();
    for setting in ClusterSettings::TABLE.iter().filter(|setting| paths.iter().any(|path| path == setting.name)) {
        match setting.in_api(&requested) {
            Ok(value) => changes.push((setting, value.unwrap_or_else(|| setting.get(&ClusterSettings::default())))),
            Err(why) => bad.check(false, || format!("settings.{}", setting.name), || why.into()),
        }
    }
    bad.finish()?;
    Ok((changes, Some(revision).filter(|revision| *revision != 0)))
}

impl From<SettingsChangeError> for ApiError {
    fn from(error: SettingsChangeError) -> Self {
        match error {
            SettingsChangeError::Invalid(problems) => {
                let violation = |problem: andante_base::settings::SettingsError| {
                    FieldViolation::new(format!("settings.{}", problem.field), problem.reason)
                };
                ApiError::Invalid(problems.into_iter().map(violation).collect())
            }
            SettingsChangeError::FeatureLevel { level, .. } => {
                ApiError::FeatureLevel { level, text: error.to_string() }
            }
            SettingsChangeError::Stale { revision } => ApiError::StaleSettings { revision, text: error.to_string() },
            SettingsChangeError::Setting(error) => error.into(),
            SettingsChangeError::Unusable(why) => {
                tracing::error!(why, "the cluster's settings in the directory can't be used");
                ApiError::Internal
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(paths: &[&str], etag: &str) -> v1::UpdateClusterSettingsRequest {
        v1::UpdateClusterSettingsRequest {
            corrects_currency: false,
            settings: Some(v1::ClusterSettings { skew_margin_ms: 8_000, ..Default::default() }),
            update_mask: Some(prost_types::FieldMask { paths: paths.iter().map(|path| (*path).to_owned()).collect() }),
            etag: etag.into(),
        }
    }

    #[test]
    fn only_fields_in_the_mask_change_and_zero_is_a_value() {
        let read = |request| {
            let (changes, revision) = changes(&request).expect("is valid");
            (
                Vec::from_iter(changes.iter().map(|(setting, value)| format!("{}={value}", setting.name))).join(" "),
                revision,
            )
        };
        assert_eq!(read(request(&["skew_margin_ms"], "")), ("skew_margin_ms=8000".into(), None));
        let several = request(&["close_grace_ms", "skew_margin_ms", "skip_margin"], "7");
        assert_eq!(read(several), ("skew_margin_ms=8000 close_grace_ms=0 skip_margin=0.3".into(), Some(7)));
    }

    #[test]
    fn what_is_wrong_with_a_change_is_named_by_field() {
        let fields = |request| changes(&request).unwrap_err().into_iter().map(|bad| bad.field).collect::<Vec<_>>();
        let nothing = v1::UpdateClusterSettingsRequest { etag: "x".into(), ..Default::default() };
        assert_eq!(fields(nothing), ["etag", "settings", "update_mask"]);
        assert_eq!(
            fields(request(&["skew_margin_ms", "tick_ms", ""], "")),
            ["update_mask.paths[1]", "update_mask.paths[2]"]
        );
        let settings = Some(v1::ClusterSettings { currency: "€".into(), ..Default::default() });
        let naming = |path| v1::UpdateClusterSettingsRequest { settings: settings.clone(), ..request(&[path], "") };
        assert_eq!(fields(naming("currency")), ["settings.currency"]);
        assert!(changes(&naming("close_grace_ms")).is_ok());
    }
}
