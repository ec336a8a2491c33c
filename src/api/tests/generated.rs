//! The Rust code of all `.proto` files is checked in, so that builds of Andante need no generator.
//!
//! This test compares it with the files. After a change of one, write the code again:
//! `ANDANTE_GENERATE=1 cargo test -p andante-api --test generated`

use std::{fs, path::Path};

use protox::prost::Message as _;
use tonic_prost_build::Builder;

/// One run of the generator.
struct Module {
    /// Below the workspace's root; the generated code goes to `generated/` there.
    folder: &'static str,
    /// Folders with `.proto` files, below the workspace's root.
    protos: &'static [&'static str],
    files: &'static [&'static str],
    settings: fn(Builder) -> Builder,
    /// The file with the descriptors, for reflection.
    descriptors: Option<&'static str>,
}

const MODULES: &[Module] = &[
    Module {
        folder: "src/api",
        protos: &["src/api/proto"],
        files: &[
            "andante/v1/access.proto",
            "andante/v1/activity.proto",
            "andante/v1/backup.proto",
            "andante/v1/campaign.proto",
            "andante/v1/cluster.proto",
            "andante/v1/feed.proto",
            "andante/v1/forecast.proto",
            "andante/v1/lift.proto",
            "andante/v1/operation.proto",
            "andante/v1/opt_in.proto",
            "andante/v1/outcome.proto",
            "andante/v1/owner.proto",
            "andante/v1/report.proto",
            "andante/v1/score.proto",
            "andante/v1/server.proto",
            "andante/v1/track.proto",
        ],
        // Messages with secrets write their own Debug.
        settings: |builder| {
            with_names(with_json(builder)).btree_map(".").skip_debug(
                ["AddOwner", "CreateToken", "CreateJoinToken"].map(|call| format!(".andante.v1.{call}Response")),
            )
        },
        descriptors: Some("andante.v1.binpb"),
    },
    Module {
        folder: "src/campaign",
        protos: &["src/campaign/proto"],
        files: &["andante/book/v1/book.proto", "andante/book/v1/counts.proto", "andante/book/v1/pacing.proto"],
        settings: |builder| builder.btree_map(".").build_client(false).build_server(false),
        descriptors: None,
    },
    Module {
        folder: "src/base/access",
        protos: &["src/base/access/proto"],
        files: &["andante/access/v1/access.proto"],
        settings: |builder| builder.btree_map(".").build_client(false).build_server(false),
        descriptors: None,
    },
    Module {
        folder: "src/base/records",
        protos: &["src/base/records/proto"],
        files: &[
            "andante/node/v1/activity.proto",
            "andante/node/v1/backups.proto",
            "andante/node/v1/condition.proto",
            "andante/node/v1/funnel.proto",
            "andante/node/v1/keys.proto",
            "andante/node/v1/market_week.proto",
            "andante/node/v1/owners.proto",
            "andante/node/v1/settings.proto",
        ],
        settings: |builder| builder.btree_map(".").skip_debug([".andante.node.v1.TokenKey"]),
        descriptors: None,
    },
    Module {
        folder: "src/router/peer",
        protos: &["src/router/peer/proto", "src/campaign/proto"],
        files: &["andante/peer/v1/peer.proto"],
        settings: |builder| builder.extern_path(".andante.book.v1", "::andante_campaign::proto"),
        descriptors: None,
    },
    Module {
        folder: "cluster/src",
        protos: &["cluster/src/proto"],
        files: &[
            "andante/cluster/v1/directory.proto",
            "andante/cluster/v1/node.proto",
            "andante/cluster/v1/peer.proto",
            "andante/cluster/v1/raft.proto",
            "andante/cluster/v1/security.proto",
        ],
        // `Bytes`: commands are shared with the log, never copied. What may hold a key or a join secret is formatted by
        // hand, in proto.rs.
        settings: |builder| {
            let secret = [
                "AppendCall",
                "AuthorityRecord",
                "Entry",
                "Entry.payload",
                "InstallSnapshotRequest",
                "JoinRequest",
                "JoinResponse",
                "NodeCertificateRecord",
                "ProposeRequest",
                "PutSetting",
                "SettingRecord",
            ];
            builder
                .bytes(".")
                .btree_map(".")
                .skip_debug(secret.map(|name| format!(".andante.cluster.v1.{name}")))
                .type_attribute(".andante.cluster.v1.OperationRecord", "#[derive(Eq)]")
        },
        descriptors: None,
    },
];

/// Messages of `andante.v1` that can be printed as JSON.
const PRINTED: &[&str] = &[
    // Opt-ins.
    "MonthDifference",
    "MonthSelection",
    "OptInRecord",
    "OptInTargets",
    "RefusedTrack",
    "SelectedArtist",
    "SelectedTrack",
    "Selection",
    "SelectionDifference",
    "TrackDifference",
    // Campaigns.
    "Audience",
    "BarredTrack",
    "BlockTrackResponse",
    "BlockedTrack",
    "Campaign",
    "CampaignChange",
    "CreateCampaignResponse",
    "DeliveryCheck",
    "ExplainCampaignResponse",
    "FieldChange",
    "GetCampaignResponse",
    "ImportCampaignsResponse",
    "ImportChange",
    "ImportFailure",
    "InvalidField",
    "Ledger",
    "ListBlockedTracksResponse",
    "ListCampaignChangesResponse",
    "ReportFigures",
    "ReportRow",
    "ReportSummary",
    "Attention",
    "ListTotals",
    "Projection",
    "Shortfall",
    "TrackQuality",
    "UnblockTrackResponse",
    "UpdateCampaignResponse",
    "WatchPacingResponse",
    // Forecasts.
    "CampaignLoss",
    "Forecast",
    "ForecastBasis",
    "ForecastCampaignsResponse",
    "ForecastGaps",
    "ForecastLoss",
    "ForecastOptInResponse",
    "SuggestTracksResponse",
    "TrackForecast",
    "ActorStatus",
    // Owners.
    "AddOwnerResponse",
    "GetOwnerResponse",
    "JournalEntry",
    "ListJournalResponse",
    "ListOwnersResponse",
    "MissingTime",
    "MisfitCampaign",
    "Owner",
    "OwnerTerms",
    "OwnerUsage",
    "RecordPaymentResponse",
    "SetSuspensionResponse",
    "SetTermsResponse",
    // The track register.
    "GetTracksResponse",
    "RemoveTracksResponse",
    "Track",
    // Scores.
    "CampaignDecision",
    "Coverage",
    "MissingShard",
    "Placement",
    "GetScoresResponse",
    // The feed, reversals and lift.
    "CreateFeedReaderResponse",
    "FeedCursor",
    "FeedReader",
    "FeedRow",
    "GetFeedStatusResponse",
    "GetLiftResponse",
    "LiftEstimate",
    "LiftGroup",
    "ListenerHashes",
    "LookUpListenersResponse",
    "ReversalResult",
    // Recent activity.
    "ClusterEvent",
    "ClusterPeriod",
    "GetActivityResponse",
    "GetDiagnosticsResponse",
    "NodeActivity",
    "NodePeriod",
    "PeriodCalls",
    // Access.
    "AccessToken",
    "AuthorityInfo",
    "CreateJoinTokenResponse",
    "CreateTokenResponse",
    "GetAuthorityResponse",
    "ListTokensResponse",
    "ReplaceAuthorityResponse",
    "RevokeTokenResponse",
    "RotateTokenKeysResponse",
    // The cluster and its nodes.
    "BackupStatus",
    "ConfirmClockResponse",
    "Cordon",
    "FinalizeUpgradeResponse",
    "Funnel",
    "GetClusterStatusResponse",
    "GetServerInfoResponse",
    "Limits",
    "Link",
    "Load",
    "NodeStatus",
    "OperationStep",
    "RecentCalls",
    "Remark",
    "SurfaceCost",
    "ZoneStatus",
    "ReplicaStatus",
    "ShardStatus",
];

/// Messages that can be read from JSON, with what holds for them as a whole.
const READ: &[(&str, &str)] = &[
    ("BuildSlateRequest", "derive(serde::Deserialize), serde(default, deny_unknown_fields)"),
    ("CampaignSpec", "derive(serde::Serialize, serde::Deserialize), serde(default, deny_unknown_fields)"),
    ("Candidate", "derive(serde::Deserialize), serde(deny_unknown_fields)"),
    ("OutcomeEvent", "derive(serde::Deserialize), serde(deny_unknown_fields)"),
    ("PromotionHistory", "derive(serde::Deserialize), serde(default, deny_unknown_fields)"),
];

/// Enums with the case of their names in JSON.
const ENUMS: &[(&str, &str, &str)] = &[
    ("AttentionKind", "serde::Serialize", "SCREAMING_SNAKE_CASE"),
    ("AuthorityStage", "serde::Serialize", "snake_case"),
    ("BillableKind", "serde::Serialize, serde::Deserialize", "SCREAMING_SNAKE_CASE"),
    ("CampaignPhase", "serde::Serialize", "SCREAMING_SNAKE_CASE"),
    ("CampaignState", "serde::Serialize", "SCREAMING_SNAKE_CASE"),
    ("CheckResult", "serde::Serialize", "SCREAMING_SNAKE_CASE"),
    ("ClaimStatus", "serde::Serialize", "SCREAMING_SNAKE_CASE"),
    ("ClusterEventKind", "serde::Serialize", "snake_case"),
    ("ClusterHealth", "serde::Serialize", "snake_case"),
    ("DecisionReason", "serde::Serialize", "SCREAMING_SNAKE_CASE"),
    ("DeliveryCondition", "serde::Serialize", "SCREAMING_SNAKE_CASE"),
    ("FeedRowKind", "serde::Serialize", "snake_case"),
    ("ForecastLimit", "serde::Serialize", "SCREAMING_SNAKE_CASE"),
    ("MissingReason", "serde::Serialize", "SCREAMING_SNAKE_CASE"),
    ("OperationState", "serde::Serialize", "snake_case"),
    ("OutcomeKind", "serde::Deserialize", "SCREAMING_SNAKE_CASE"),
    ("OutcomeStatus", "serde::Serialize", "SCREAMING_SNAKE_CASE"),
    ("ReportDimension", "serde::Serialize", "snake_case"),
    ("ReportRowKind", "serde::Serialize", "SCREAMING_SNAKE_CASE"),
    ("ReversalStatus", "serde::Serialize", "SCREAMING_SNAKE_CASE"),
    ("Role", "serde::Serialize", "snake_case"),
    ("StepState", "serde::Serialize", "snake_case"),
    ("TrackChange", "serde::Serialize", "snake_case"),
];

/// Fields with an enum, which are numbers in Rust and names in JSON.
const ENUM_FIELDS: &[(&str, &str)] = &[
    ("Attention.kind", "AttentionKind"),
    ("Campaign.phase", "CampaignPhase"),
    ("Campaign.state", "CampaignState"),
    ("CampaignDecision.reason", "DecisionReason"),
    ("CampaignSpec.billable", "BillableKind"),
    ("ClusterEvent.kind", "ClusterEventKind"),
    ("DeliveryCheck.condition", "DeliveryCondition"),
    ("DeliveryCheck.result", "CheckResult"),
    ("ExplainCampaignResponse.blocked_by", "DeliveryCondition"),
    ("FeedRow.kind", "FeedRowKind"),
    ("Forecast.limit", "ForecastLimit"),
    ("ForecastOptInResponse.limit", "ForecastLimit"),
    ("GetClusterStatusResponse.health", "ClusterHealth"),
    ("MissingShard.reason", "MissingReason"),
    ("OperationStep.state", "StepState"),
    ("OutcomeEvent.kind", "OutcomeKind"),
    ("OwnerTerms.billable", "BillableKind"),
    ("ReplaceAuthorityResponse.stage", "AuthorityStage"),
    ("ReportRow.kind", "ReportRowKind"),
    ("ReversalResult.status", "ReversalStatus"),
    ("Shortfall.condition", "DeliveryCondition"),
    ("TrackDifference.next_month", "TrackChange"),
    ("TrackDifference.this_month", "TrackChange"),
    ("WatchPacingResponse.phase", "CampaignPhase"),
    ("WatchPacingResponse.state", "CampaignState"),
];

/// Other fields whose JSON is not just their value under their name; `src/api/json.rs` has the helpers.
const FIELDS: &[(&str, &str)] = &[
    ("Campaign.spec", r#"serialize_with = "crate::json::message""#),
    ("Campaign.ledger", r#"serialize_with = "crate::json::message""#),
    ("Campaign.opt_in_artist", r#"skip_serializing_if = "Option::is_none""#),
    ("TrackChange.TRACK_CHANGE_UNSPECIFIED", r#"rename = "none""#),
    ("Campaign.attention", r#"skip_serializing_if = "Option::is_none""#),
    ("Campaign.barred_tracks", r#"skip_serializing_if = "Vec::is_empty""#),
    // The command line prints them among its own warnings.
    ("ImportCampaignsResponse.warned", "skip"),
    ("ImportCampaignsResponse.warnings", "skip"),
    ("ReportRow.figures", r#"flatten, serialize_with = "crate::json::message""#),
    ("ReportSummary.total", r#"serialize_with = "crate::json::message""#),
    ("GetScoresResponse.coverage", r#"serialize_with = "crate::json::message""#),
    ("Placement.token", r#"serialize_with = "crate::json::token::serialize""#),
    ("OutcomeEvent.token", r#"deserialize_with = "crate::json::token::deserialize""#),
    ("OwnerTerms.billable", r#"skip_serializing_if = "crate::json::is_unspecified""#),
    ("ExplainCampaignResponse.actor", r#"skip_serializing_if = "Option::is_none""#),
    ("ListOwnersResponse.usages", r#"skip_serializing_if = "std::collections::BTreeMap::is_empty""#),
    ("OutcomeEvent.stream_ms", "default"),
    ("OutcomeEvent.last", "default"),
    ("OutcomeEvent.new_listener", "default"),
    ("AccessToken.roles", r#"serialize_with = "crate::json::by_name::serialize_all::<Role, _>""#),
    ("CreateTokenResponse.access_token", r#"serialize_with = "crate::json::message""#),
    ("RevokeTokenResponse.access_token", r#"rename = "revoked", serialize_with = "crate::json::message""#),
    ("GetServerInfoResponse.limits", r#"serialize_with = "crate::json::message""#),
    ("GetClusterStatusResponse.directory", r#"serialize_with = "crate::json::message""#),
    ("ClusterEvent.node_id", r#"rename = "node""#),
    ("NodeActivity.node_id", r#"rename = "node""#),
    ("NodeStatus.node_id", r#"rename = "node""#),
    ("NodeStatus.error", r#"flatten, serialize_with = "crate::json::up_or_error""#),
    ("Cordon.operation_id", r#"rename = "operation""#),
    ("ShardStatus.operation_id", r#"rename = "operation""#),
    ("ReplicaStatus.node_id", r#"rename = "node""#),
    ("OperationStep.from_node_ids", r#"rename = "from""#),
    ("OperationStep.to_node_ids", r#"rename = "to""#),
    ("OperationStep.reason", r#"rename = "why""#),
    // What is not set, or not known to this version.
    ("BillableKind.BILLABLE_KIND_UNSPECIFIED", r#"rename(serialize = "STREAM"), skip_deserializing"#),
    ("ClusterHealth.CLUSTER_HEALTH_UNSPECIFIED", r#"rename = "unavailable""#),
    ("OutcomeKind.OUTCOME_KIND_UNSPECIFIED", "skip_deserializing"),
];

/// Enums whose names are values of the command line, explained by the comments in the `.proto` files.
const NAMES: &[(&str, &str)] = &[
    ("BillableKind", "BILLABLE_KIND_UNSPECIFIED"),
    ("CampaignPhase", "CAMPAIGN_PHASE_UNSPECIFIED"),
    ("CampaignState", "CAMPAIGN_STATE_UNSPECIFIED"),
    ("OutcomeKind", "OUTCOME_KIND_UNSPECIFIED"),
    ("ReportDimension", "REPORT_DIMENSION_UNSPECIFIED"),
    ("Role", "ROLE_UNSPECIFIED"),
];

/// Behind the feature `serde`: what `andante` prints with `--json` and reads from files.
fn with_json(mut builder: Builder) -> Builder {
    let on = |attributes: &str| format!("#[cfg_attr(feature = \"serde\", {attributes})]");
    for message in PRINTED {
        builder = builder.type_attribute(format!(".andante.v1.{message}"), on("derive(serde::Serialize)"));
    }
    for (message, attributes) in READ {
        builder = builder.type_attribute(format!(".andante.v1.{message}"), on(attributes));
    }
    for (name, derived, case) in ENUMS {
        let attributes = format!("derive({derived}), serde(rename_all = \"{case}\")");
        builder = builder.type_attribute(format!(".andante.v1.{name}"), on(&attributes));
    }
    for (field, of) in ENUM_FIELDS {
        let by_name = |how: &str| format!("{how}_with = \"crate::json::by_name::{how}::<{of}, _>\"");
        let attributes = format!("serde({}, {})", by_name("serialize"), by_name("deserialize"));
        builder = builder.field_attribute(format!(".andante.v1.{field}"), on(&attributes));
    }
    for (field, attributes) in FIELDS {
        builder = builder.field_attribute(format!(".andante.v1.{field}"), on(&format!("serde({attributes})")));
    }
    builder
}

/// Behind the feature `clap`: enums as values of flags.
fn with_names(mut builder: Builder) -> Builder {
    let on = |attributes: &str| format!("#[cfg_attr(feature = \"clap\", {attributes})]");
    for (name, unspecified) in NAMES {
        builder = builder.type_attribute(format!(".andante.v1.{name}"), on("derive(clap::ValueEnum)"));
        builder = builder.field_attribute(format!(".andante.v1.{name}.{unspecified}"), on("value(skip)"));
    }
    builder
}

/// Leads every unary call of the clients and servers through `unary.rs`. The generator has no option for that.
fn with_one_unary_path(code: &str) -> String {
    const CODEC: &str = "tonic_prost::ProstCodec::default()";
    let mut methods = code.split(CODEC);
    let mut changed = methods.next().unwrap().to_owned();
    for method in methods {
        let raw = method
            .replace(
                "self.inner.unary(req, path, codec).await",
                "crate::unary::decoded(self.inner.unary(crate::unary::encoded(req), path, codec).await?)",
            )
            .replace("grpc.unary(method, req)", "grpc.unary(crate::unary::Method::new(method), req)");
        changed += if raw == method { CODEC } else { "crate::unary::Raw" };
        changed += &raw;
    }
    assert!(changed.contains("unary::decoded") && changed.contains("unary::Method"), "the generator has changed");
    changed
}

#[test]
fn the_checked_in_code_is_that_of_the_proto_files() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the workspace");
    let write = std::env::var_os("ANDANTE_GENERATE").is_some();
    let mut stale = Vec::new();
    for module in MODULES {
        let out = tempfile::tempdir().expect("a folder");
        let protos = module.protos.iter().map(|folder| root.join(folder));
        let described = protox::compile(module.files, protos).unwrap_or_else(|e| panic!("{}: {e}", module.folder));
        if let Some(name) = module.descriptors {
            fs::write(out.path().join(name), described.encode_to_vec()).expect("writes");
        }
        let builder = tonic_prost_build::configure().out_dir(out.path());
        (module.settings)(builder).compile_fds(described).unwrap_or_else(|e| panic!("{}: {e}", module.folder));
        if module.folder == "src/api" {
            let file = out.path().join("andante.v1.rs");
            fs::write(&file, with_one_unary_path(&fs::read_to_string(&file).expect("reads"))).expect("writes");
        }

        let checked_in = root.join(module.folder).join("generated");
        for file in fs::read_dir(out.path()).expect("lists") {
            let file = file.expect("a file").path();
            let name = file.file_name().expect("a name");
            let new = fs::read(&file).expect("reads");
            // Of packages that are another module's only an empty file is written.
            let old = checked_in.join(name);
            if new.is_empty() || fs::read(&old).is_ok_and(|old| old == new) {
                continue;
            }
            if write {
                fs::create_dir_all(&checked_in).expect("a folder");
                fs::write(&old, new).expect("writes");
            }
            stale.push(old.display().to_string());
        }
    }
    assert!(write || stale.is_empty(), "out of date: {stale:?}; see the head of this file");
}
