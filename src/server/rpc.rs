//! The RPCs of `andante.v1` in one table: which role a caller needs, and whether a call changes something.
//! Authorization, metrics, deadlines and health checks derive from it.

use crate::access::Role;

const READS: bool = false;
const WRITES: bool = true;
/// Any valid access token will do.
const ANY: Option<Role> = None;

macro_rules! rpcs {
    ($($service:ident { $($method:ident: $role:expr, $writes:expr;)+ })+) => {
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
                | GetServerInfo
        )
    }
}

rpcs! {
    ScoreService {
        Score: Some(Role::Score), READS;
        Claim: Some(Role::Score), READS;
    }
    OutcomeService {
        Report: Some(Role::Outcome), WRITES;
        Reverse: Some(Role::Reversal), WRITES;
    }
    CampaignService {
        CreateCampaign: Some(Role::Campaign), WRITES;
        GetCampaign: Some(Role::Reader), READS;
        ListCampaigns: Some(Role::Reader), READS;
        UpdateCampaign: Some(Role::Campaign), WRITES;
        PauseCampaign: Some(Role::Campaign), WRITES;
        ResumeCampaign: Some(Role::Campaign), WRITES;
        EndCampaign: Some(Role::Campaign), WRITES;
        DeleteCampaign: Some(Role::Campaign), WRITES;
        ImportCampaigns: Some(Role::Campaign), WRITES;
        CheckImport: Some(Role::Campaign), READS;
        ExplainCampaign: Some(Role::Reader), READS;
        WatchPacing: Some(Role::Reader), READS;
        ListCampaignChanges: Some(Role::Reader), READS;
        GetReport: Some(Role::Reader), READS;
        BookAdjustment: Some(Role::Operator), WRITES;
        GetLift: Some(Role::Reader), READS;
        BlockTrack: Some(Role::Campaign), WRITES;
        UnblockTrack: Some(Role::Campaign), WRITES;
        ListBlockedTracks: Some(Role::Reader), READS;
    }
    OwnerService {
        GetOwner: Some(Role::Reader), READS;
        ListOwners: Some(Role::Operator), READS;
        SetTerms: Some(Role::Operator), WRITES;
        SetCreditLimit: Some(Role::Operator), WRITES;
        RecordPayment: Some(Role::Operator), WRITES;
        SetSuspension: Some(Role::Operator), WRITES;
    }
    FeedService {
        CreateFeedReader: Some(Role::Feed), WRITES;
        DeleteFeedReader: Some(Role::Feed), WRITES;
        GetFeedStatus: Some(Role::Feed), READS;
        SetFeedLimit: Some(Role::Operator), WRITES;
        ReadFeed: Some(Role::Feed), READS;
        AcknowledgeFeed: Some(Role::Feed), WRITES;
        ReserveFeedBatch: Some(Role::Feed), WRITES;
        WatchDecisions: Some(Role::Feed), READS;
    }
    ServerService {
        GetServerInfo: ANY, READS;
        ConfirmClock: Some(Role::Operator), WRITES;
    }
    ClusterService {
        GetClusterStatus: ANY, READS;
        GetClusterSettings: Some(Role::Operator), READS;
        UpdateClusterSettings: Some(Role::Operator), WRITES;
        PlanOperation: Some(Role::Operator), READS;
        StartOperation: Some(Role::Operator), WRITES;
        GetOperation: Some(Role::Operator), READS;
        ListOperations: Some(Role::Operator), READS;
        UpdateOperation: Some(Role::Operator), WRITES;
        Explain: Some(Role::Operator), READS;
        FinalizeUpgrade: Some(Role::Operator), WRITES;
    }
    AccessService {
        CreateToken: Some(Role::Operator), WRITES;
        ListTokens: Some(Role::Operator), READS;
        RevokeToken: Some(Role::Operator), WRITES;
        CreateJoinToken: Some(Role::Operator), WRITES;
        GetAuthority: Some(Role::Operator), READS;
        RotateTokenKeys: Some(Role::Operator), WRITES;
    }
    BackupService {
        DescribeCluster: Some(Role::Operator), READS;
        ReadShard: Some(Role::Operator), READS;
        BeginRestore: Some(Role::Operator), WRITES;
        RestoreCampaigns: Some(Role::Operator), WRITES;
        FinishRestore: Some(Role::Operator), WRITES;
        ReportBackups: Some(Role::Operator), WRITES;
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
