//! The kinds of the status's findings. Their names are labels of a metric, so they never change.

use andante_api::v1::Remark;

use crate::records::Finding;

macro_rules! kinds {
    ($($kind:ident = $name:literal,)+) => {
        /// What a finding is about. `src/docs/operate/alerts.md` lists the kinds.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Kind {
            $(#[doc = $name] $kind,)+
        }

        impl Kind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$kind),+];

            /// Its name in the status and in the metric.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)+
                }
            }
        }
    };
}

kinds! {
    ClusterPaused = "cluster_paused",
    FunnelStopped = "funnel_stopped",
    FunnelDoubtful = "funnel_doubtful",
    FunnelIncomplete = "funnel_incomplete",
    CallsFail = "calls_fail",
    ServiceImpaired = "service_impaired",
    LimitNear = "limit_near",
    FeedLags = "feed_lags",
    CallersRefused = "callers_refused",
    ReportsStopped = "reports_stopped",
    SupervisorRestarts = "supervisor_restarts",
    TokenExpires = "token_expires",
    MonthOverdue = "month_overdue",
    ClockUnconfirmed = "clock_unconfirmed",
    DiskFills = "disk_fills",
    WorkFails = "work_fails",
    CapMemoryFull = "cap_memory_full",
    NoBackups = "no_backups",
    ArchiveLags = "archive_lags",
    ReplicasDiffer = "replicas_differ",
    NodeSilent = "node_silent",
    MajorityLost = "majority_lost",
    LinkBroken = "link_broken",
    ShardUnavailable = "shard_unavailable",
    ReplicaStuck = "replica_stuck",
    LinkFails = "link_fails",
    MemoryLow = "memory_low",
    DiskFull = "disk_full",
    DiskLow = "disk_low",
    DiskSlow = "disk_slow",
    StateStoreHangs = "state_store_hangs",
    ClockUntrusted = "clock_untrusted",
    AddressUnconfirmed = "address_unconfirmed",
    NodeCopied = "node_copied",
    UnderReplicated = "under_replicated",
    ShardMoving = "shard_moving",
    OperationOpen = "operation_open",
    CatalogBehind = "catalog_behind",
    StatusOutdated = "status_outdated",
    Restoring = "restoring",
    BackupOverdue = "backup_overdue",
    CertificateExpired = "certificate_expired",
    OtherCluster = "other_cluster",
    CertificateExpires = "certificate_expires",
    AuthorityReplacement = "authority_replacement",
    TwoNodes = "two_nodes",
    UpgradeHeld = "upgrade_held",
    UpgradeWaits = "upgrade_waits",
    NodeCordoned = "node_cordoned",
    ConnectionsFull = "connections_full",
    OlderDefaults = "older_defaults",
    ZoneSurvived = "zone_survived",
    ZoneCritical = "zone_critical",
    Uneven = "uneven",
    BalancerWaits = "balancer_waits",
}

/// The kinds that need an operator although the cluster itself is healthy.
pub const WARNINGS: [Kind; 18] = [
    Kind::ClusterPaused,
    Kind::FunnelStopped,
    Kind::FunnelDoubtful,
    Kind::CallsFail,
    Kind::ServiceImpaired,
    Kind::LimitNear,
    Kind::FeedLags,
    Kind::CallersRefused,
    Kind::ReportsStopped,
    Kind::SupervisorRestarts,
    Kind::TokenExpires,
    Kind::MonthOverdue,
    Kind::ClockUnconfirmed,
    Kind::DiskFills,
    Kind::WorkFails,
    Kind::CapMemoryFull,
    Kind::NoBackups,
    Kind::ArchiveLags,
];

/// Whether a note of the status has one of those kinds.
pub fn is_warning(remark: &Remark) -> bool {
    WARNINGS.iter().any(|kind| kind.name() == remark.kind)
}

impl Kind {
    /// A finding of this kind, with the command that comes next. The command may be empty.
    pub fn remark(self, text: impl Into<String>, command: impl Into<String>) -> Remark {
        Remark { kind: self.name().to_owned(), text: text.into(), command: command.into() }
    }
}

impl From<Remark> for Finding {
    fn from(Remark { kind, text, command }: Remark) -> Self {
        Self { kind, text, command }
    }
}

impl From<Finding> for Remark {
    fn from(Finding { kind, text, command }: Finding) -> Self {
        Self { kind, text, command }
    }
}
