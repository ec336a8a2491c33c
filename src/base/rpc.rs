//! The RPCs of `andante.v1` in one table: which role a caller needs, whether a call changes something, and in which
//! pool it takes a permit. Authorization, admission, metrics, deadlines and health checks derive from it.

use crate::access::Role;

const READS: bool = false;
const WRITES: bool = true;
/// Any valid access token will do.
const ANY: Option<Role> = None;

/// The classes of work, in the order of their priority. [`work`](crate::work) says what that means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// A listener waits for these calls.
    Scores,
    /// Outcomes, the feed, and calls that read or change one thing.
    Changes,
    /// Work that grows with the number of campaigns.
    Bulk,
}

impl Class {
    /// Its name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Scores => "scores",
            Self::Changes => "changes",
            Self::Bulk => "bulk",
        }
    }
}

macro_rules! pools {
    ($($pool:ident: $class:ident, $name:literal, $holders:literal;)+) => {
        /// A kind of work, of which a node does only so much at once.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Pool {
            $(#[doc = concat!("The permits of ", $holders, ".")] $pool,)+
        }

        impl Pool {
            /// All pools, in the order of their numbers.
            pub const ALL: &[Self] = &[$(Self::$pool,)+];

            /// The class of its work.
            pub fn class(self) -> Class {
                [$(Class::$class,)+][self as usize]
            }

            /// Its name in metrics.
            pub fn name(self) -> &'static str {
                [$($name,)+][self as usize]
            }

            /// What takes its permits, as error messages say it.
            pub fn holders(self) -> &'static str {
                [$($holders,)+][self as usize]
            }
        }
    };
}

pools! {
    Scores: Scores, "scores", "score requests";
    Claims: Scores, "claims", "claims";
    Outcomes: Changes, "outcomes", "outcome events";
    Calls: Changes, "calls", "calls";
    Feed: Changes, "feed", "streams of the feed";
    PeerReads: Changes, "peer_reads", "reads for other nodes";
    Reports: Bulk, "reports", "reports";
    Queries: Bulk, "queries", "lists and small reports";
    Imports: Bulk, "imports", "imports";
    Watches: Bulk, "watches", "pacing watches";
    Logins: Bulk, "logins", "checks of visitors' tokens";
    Pages: Bulk, "pages", "pages";
    Uploads: Bulk, "uploads", "uploads";
    Backups: Bulk, "backups", "calls of backups and restores";
    ShardCopies: Bulk, "shard_copies", "copies of shards for backups";
    PeerScans: Bulk, "peer_scans", "lists and reports for other nodes";
}

macro_rules! rpcs {
    ($($service:ident { $($method:ident: $role:expr, $writes:expr, $pool:ident;)+ })+) => {
        /// An RPC of `andante.v1`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[allow(missing_docs)] // named as in the .proto files
        pub enum Method {
            $($($method,)+)+
        }

        impl Method {
            /// All RPCs, in the order of their numbers.
            pub const ALL: &[Self] = &[$($(Self::$method,)+)+];
            /// Full names of their services.
            pub const SERVICES: &[&str] = &[$(concat!("andante.v1.", stringify!($service)),)+];

            /// Its name in the .proto file.
            pub fn name(self) -> &'static str {
                match self {
                    $($(Self::$method => stringify!($method),)+)+
                }
            }

            /// Its full name: service `/` name.
            pub fn full_name(self) -> &'static str {
                self.path().trim_start_matches('/')
            }

            /// Its HTTP path: `/` service `/` name.
            pub fn path(self) -> &'static str {
                match self {
                    $($(Self::$method => concat!("/andante.v1.", stringify!($service), "/", stringify!($method)),)+)+
                }
            }

            /// The role that a caller needs; `None`: any valid access token.
            pub fn role(self) -> Option<Role> {
                match self {
                    $($(Self::$method => $role,)+)+
                }
            }

            /// The pool in which a call usually takes its permit. A report about one campaign is only a query, and so is
            /// a call for an owner's usage.
            pub fn pool(self) -> Pool {
                match self {
                    $($(Self::$method => Pool::$pool,)+)+
                }
            }

            /// Whether a call whose answer is lost may have changed something.
            pub fn writes(self) -> bool {
                match self {
                    $($(Self::$method => $writes,)+)+
                }
            }
        }
    };
}

impl Method {
    /// Whether the call works while the cluster is below [`PREVIOUS_RELEASE`](crate::feature::PREVIOUS_RELEASE). An operator
    /// needs these calls to see what the upgrade waits for, and to replace a node that will not return.
    pub fn works_during_any_upgrade(self) -> bool {
        self.path().starts_with("/andante.v1.ClusterService/")
            || matches!(self, Self::GetServerInfo | Self::CreateJoinToken | Self::GetAuthority)
    }

    /// Whether a token that is bound to owners may make the call. Its handler must then hide the campaigns of all other
    /// owners. A new RPC is closed to such tokens until it is listed here.
    pub fn admits_bound(self) -> bool {
        use Method::*;
        matches!(
            self,
            CreateCampaign
                | GetCampaign
                | ListCampaigns
                | UpdateCampaign
                | PauseCampaign
                | ResumeCampaign
                | EndCampaign
                | DeleteCampaign
                | ImportCampaigns
                | CheckImport
                | ExplainCampaign
                | WatchPacing
                | ListCampaignChanges
                | GetReport
                | GetLift
                | BlockTrack
                | UnblockTrack
                | ListBlockedTracks
                | GetOwner
                | ListJournal
                | ChangeSelection
                | WithdrawTracks
                | GetSelection
                | ListSelectedArtists
                | ListSelectedTracks
                | ExportOptIns
                | ForecastCampaigns
                | ForecastOptIn
                | SuggestTracks
                | GetTracks
                | ListTracks
                | CheckTracks
                | GetServerInfo
        )
    }
}

rpcs! {
    SlateService {
        BuildSlate: Some(Role::Score), READS, Scores;
        GetScores: Some(Role::Score), READS, Scores;
        FinishSlate: Some(Role::Score), READS, Scores;
    }
    OutcomeService {
        Report: Some(Role::Outcome), WRITES, Outcomes;
        Reverse: Some(Role::Reversal), WRITES, Outcomes;
    }
    CampaignService {
        CreateCampaign: Some(Role::Campaign), WRITES, Calls;
        GetCampaign: Some(Role::Reader), READS, Calls;
        ListCampaigns: Some(Role::Reader), READS, Queries;
        UpdateCampaign: Some(Role::Campaign), WRITES, Calls;
        PauseCampaign: Some(Role::Campaign), WRITES, Calls;
        ResumeCampaign: Some(Role::Campaign), WRITES, Calls;
        EndCampaign: Some(Role::Campaign), WRITES, Calls;
        DeleteCampaign: Some(Role::Campaign), WRITES, Calls;
        ImportCampaigns: Some(Role::Campaign), WRITES, Imports;
        CheckImport: Some(Role::Campaign), READS, Queries;
        ExplainCampaign: Some(Role::Reader), READS, Calls;
        WatchPacing: Some(Role::Reader), READS, Watches;
        ListCampaignChanges: Some(Role::Reader), READS, Calls;
        GetReport: Some(Role::Reader), READS, Reports;
        BookAdjustment: Some(Role::Seller), WRITES, Calls;
        GetLift: Some(Role::Reader), READS, Reports;
        BlockTrack: Some(Role::Campaign), WRITES, Calls;
        UnblockTrack: Some(Role::Campaign), WRITES, Calls;
        ListBlockedTracks: Some(Role::Reader), READS, Queries;
    }
    OwnerService {
        GetOwner: Some(Role::Reader), READS, Calls;
        AddOwner: Some(Role::Seller), WRITES, Queries;
        ListOwners: Some(Role::Seller), READS, Queries;
        SetTerms: Some(Role::Seller), WRITES, Calls;
        RecordPayment: Some(Role::Seller), WRITES, Calls;
        SetSuspension: Some(Role::Seller), WRITES, Calls;
        ListJournal: Some(Role::Reader), READS, Queries;
    }
    OptInService {
        ChangeSelection: Some(Role::Campaign), WRITES, Imports;
        WithdrawTracks: Some(Role::Campaign), WRITES, Calls;
        GetSelection: Some(Role::Reader), READS, Queries;
        ListSelectedArtists: Some(Role::Reader), READS, Queries;
        ListSelectedTracks: Some(Role::Reader), READS, Queries;
        ExportOptIns: Some(Role::Reader), READS, Queries;
    }
    ForecastService {
        ForecastCampaigns: Some(Role::Reader), READS, Reports;
        ForecastOptIn: Some(Role::Reader), READS, Reports;
        SuggestTracks: Some(Role::Reader), READS, Reports;
    }
    TrackService {
        PutTracks: Some(Role::Campaign), WRITES, Imports;
        RemoveTracks: Some(Role::Campaign), WRITES, Imports;
        GetTracks: Some(Role::Reader), READS, Calls;
        ListTracks: Some(Role::Reader), READS, Queries;
        CheckTracks: Some(Role::Reader), READS, Calls;
    }
    FeedService {
        CreateFeedReader: Some(Role::Feed), WRITES, Calls;
        DeleteFeedReader: Some(Role::Feed), WRITES, Calls;
        GetFeedStatus: Some(Role::Feed), READS, Calls;
        SetFeedLimit: Some(Role::Operator), WRITES, Calls;
        ReadFeed: Some(Role::Feed), READS, Feed;
        AcknowledgeFeed: Some(Role::Feed), WRITES, Calls;
        ReserveFeedBatch: Some(Role::Feed), WRITES, Calls;
        WatchDecisions: Some(Role::Feed), READS, Feed;
        LookUpListeners: Some(Role::Privacy), READS, Calls;
    }
    ServerService {
        GetServerInfo: ANY, READS, Calls;
        ConfirmClock: Some(Role::Operator), WRITES, Calls;
    }
    ClusterService {
        GetClusterStatus: ANY, READS, Calls;
        GetActivity: Some(Role::Operator), READS, Calls;
        GetDiagnostics: Some(Role::Operator), READS, Calls;
        GetClusterSettings: Some(Role::Operator), READS, Calls;
        UpdateClusterSettings: Some(Role::Operator), WRITES, Calls;
        PlanOperation: Some(Role::Operator), READS, Calls;
        StartOperation: Some(Role::Operator), WRITES, Calls;
        GetOperation: Some(Role::Operator), READS, Calls;
        ListOperations: Some(Role::Operator), READS, Calls;
        UpdateOperation: Some(Role::Operator), WRITES, Calls;
        Explain: Some(Role::Operator), READS, Calls;
        FinalizeUpgrade: Some(Role::Operator), WRITES, Calls;
    }
    AccessService {
        CreateToken: Some(Role::Operator), WRITES, Calls;
        ListTokens: Some(Role::Seller), READS, Calls;
        RevokeToken: Some(Role::Seller), WRITES, Calls;
        CreateJoinToken: Some(Role::Operator), WRITES, Calls;
        GetAuthority: Some(Role::Operator), READS, Calls;
        ReplaceAuthority: Some(Role::Operator), WRITES, Calls;
        RotateTokenKeys: Some(Role::Operator), WRITES, Calls;
    }
    BackupService {
        DescribeCluster: Some(Role::Operator), READS, Calls;
        ReadShard: Some(Role::Operator), READS, Backups;
        ReadSnapshot: Some(Role::Operator), READS, Backups;
        ReadLog: Some(Role::Operator), READS, Calls;
        ReadClusterRecords: Some(Role::Operator), READS, Calls;
        BeginRestore: Some(Role::Operator), WRITES, Backups;
        RestoreCampaigns: Some(Role::Operator), WRITES, Backups;
        FinishRestore: Some(Role::Operator), WRITES, Backups;
        ResumeCluster: Some(Role::Operator), WRITES, Backups;
        ReportBackups: Some(Role::Operator), WRITES, Calls;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use andante_api::v1;
    use prost::Message as _;

    use super::*;

    #[test]
    fn the_table_has_exactly_the_rpcs_of_the_contract() {
        let files = prost_types::FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).expect("decodes");
        let services: Vec<_> =
            files.file.iter().filter(|file| file.package() == "andante.v1").flat_map(|file| &file.service).collect();
        let paths: BTreeSet<String> = services
            .iter()
            .flat_map(|service| {
                service.method.iter().map(|method| format!("/andante.v1.{}/{}", service.name(), method.name()))
            })
            .collect();
        assert_eq!(paths, Method::ALL.iter().map(|method| method.path().to_owned()).collect());
        let names: BTreeSet<String> = services.iter().map(|service| format!("andante.v1.{}", service.name())).collect();
        assert_eq!(names, Method::SERVICES.iter().map(|name| (*name).to_owned()).collect());
    }
}
