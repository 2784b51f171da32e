//! Classifies errors, so that the adapters of the API (gRPC and HTTP) can choose a status code. A
//! *proposal* is a command that is submitted to the Raft log.

use dm_access::Denial;
use dm_state::Rejection;

use super::Error;

/// The category of an error, from which an adapter chooses its status code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is malformed.
    InvalidArgument,
    /// A task or source configuration is invalid, or does not match its server.
    InvalidConfig,
    /// The named object does not exist.
    NotFound,
    /// The current state of the cluster or of a database does not allow the request.
    Conflict,
    /// The caller has no valid token.
    Unauthenticated,
    /// The caller lacks the required role.
    PermissionDenied,
    /// A storage quota is used up, or a queue is full. The request had no effect.
    ResourceExhausted,
    /// No leader accepted the proposal, so it had no effect and may be retried.
    NotAccepted,
    /// The proposal may or may not have been committed.
    OutcomeUnknown,
    /// A database, a worker or another master failed or timed out.
    DependencyFailed,
    /// This master failed.
    Internal,
}

impl Error {
    /// The category of this error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Rejected(rejection) => rejection_kind(rejection),
            Self::Propose(error) if error.is_before_append() => ErrorKind::NotAccepted,
            Self::NoLeader { .. } | Self::ForwardedTwice | Self::NotAMember { .. } => {
                ErrorKind::NotAccepted
            }
            Self::Propose(_) | Self::LeadershipLost => ErrorKind::OutcomeUnknown,
            // Both are worth a retry. A follower that has not yet applied the first access rule
            // lacks the key with which it must sign a forwarded request. A command whose audit
            // record was not written has not run.
            Self::Denied(Denial::Forwarder) | Self::NotAudited { .. } => ErrorKind::NotAccepted,
            Self::Denied(Denial::Unauthenticated | Denial::Expired) => ErrorKind::Unauthenticated,
            Self::Denied(_) => ErrorKind::PermissionDenied,
            Self::SpaceFull { .. } | Self::Overloaded => ErrorKind::ResourceExhausted,
            Self::LockUnknown { .. } | Self::DifferenceUnknown { .. } => ErrorKind::NotFound,
            Self::RequestTooLarge { .. }
            | Self::PasswordKey { .. }
            | Self::OpenApi(_)
            | Self::TableDef { .. }
            | Self::UnlockFlags { .. }
            | Self::Table { .. }
            | Self::ReferenceTable { .. }
            | Self::BadOperation { .. }
            | Self::BadArgument { .. }
            | Self::DataLossNotAccepted => ErrorKind::InvalidArgument,
            Self::Config(_) | Self::OtherFlavor { .. } | Self::SourceSetting { .. } => {
                ErrorKind::InvalidConfig
            }
            Self::Unchangeable { .. }
            | Self::NewTarget { .. }
            | Self::Circular { .. }
            | Self::NotReplicating { .. }
            | Self::DmCheckpoint { .. }
            | Self::PlanNotShown
            | Self::CopyOnly { .. }
            | Self::NoTarget { .. }
            | Self::CutOver
            | Self::LeftoversStay { .. }
            | Self::ProxyRuns { .. }
            | Self::NoCutover { .. }
            | Self::MirrorWithoutProxy { .. }
            | Self::MirrorDuringCopy { .. }
            | Self::NoMirror { .. }
            | Self::ProxyUnknown { .. }
            | Self::SharedTable { .. }
            | Self::ChangesNotValidated { .. }
            | Self::CopyRules { .. }
            | Self::WorkerKey { .. }
            | Self::OtherServer { .. }
            | Self::ErrantGtids { .. }
            | Self::ServerBehind { .. }
            | Self::Lock(_)
            | Self::PositionPassed { .. }
            | Self::NoStatement { .. }
            | Self::WorkerOffline { .. }
            | Self::Busy { .. }
            | Self::NoMajorityLeft { .. }
            | Self::Evicted { .. }
            | Self::UnhealthySuccessor { .. }
            | Self::NoFollower { .. }
            | Self::NoHealthyFollower { .. }
            | Self::CutoverProgressing { .. }
            | Self::NoSecretKey => ErrorKind::Conflict,
            Self::Transfer(_)
            | Self::DrillFailed { .. }
            | Self::Database(_)
            | Self::Forward { .. }
            | Self::MoveUnfinished { .. }
            | Self::SubtaskFailed { .. }
            | Self::WorkerTimeout { .. }
            | Self::LeaderCutOff { .. }
            | Self::WorkerUnavailable { .. }
            | Self::Unreachable { .. }
            | Self::SourceSilent { .. }
            | Self::TargetSilent { .. }
            | Self::RefusedElsewhere { .. }
            | Self::NobodyToJoin { .. } => ErrorKind::DependencyFailed,
            Self::Raft(_)
            | Self::Backup(_)
            | Self::Broken(_)
            | Self::ReadFile { .. }
            | Self::OriginalDataDir { .. }
            | Self::Webhook { .. }
            | Self::Tls(_)
            | Self::Token(_)
            | Self::Listen { .. }
            | Self::ListenApi(_)
            | Self::Fatal { .. } => ErrorKind::Internal,
        }
    }
}

fn rejection_kind(rejection: &Rejection) -> ErrorKind {
    match rejection {
        Rejection::MasterUnknown { .. }
        | Rejection::WorkerUnknown { .. }
        | Rejection::SourceUnknown { .. }
        | Rejection::TaskUnknown { .. }
        | Rejection::SubtasksUnknown { .. }
        | Rejection::NoOperator { .. } => ErrorKind::NotFound,
        Rejection::NoSources { .. }
        | Rejection::OperatorWithoutStatement { .. }
        | Rejection::TooLarge { .. } => ErrorKind::InvalidArgument,
        Rejection::IndexNotAbove { .. }
        | Rejection::Access(_)
        | Rejection::NotBootstrapped
        | Rejection::AlreadyBootstrapped { .. }
        | Rejection::ClusterVersionFalls { .. }
        | Rejection::ClusterVersionTooLow { .. }
        | Rejection::IncarnationsUsedUp
        | Rejection::MasterStoreDiffers { .. }
        | Rejection::MasterStoreRetired { .. }
        | Rejection::MasterStoreTaken { .. }
        | Rejection::MasterIsLast { .. }
        | Rejection::WorkerExists { .. }
        | Rejection::WorkerOnline { .. }
        | Rejection::SessionOfOtherInstance { .. }
        | Rejection::SessionNotLive { .. }
        | Rejection::SourceExists { .. }
        | Rejection::SourceChanged { .. }
        | Rejection::SourceHasTasks { .. }
        | Rejection::SourcesNotBound { .. }
        | Rejection::PlacementChanged { .. }
        | Rejection::SourceNotPlaced { .. }
        | Rejection::SubtasksExist { .. }
        | Rejection::TaskChanged { .. }
        | Rejection::EpochNotPresent { .. }
        | Rejection::NotSharded { .. }
        | Rejection::NotUnlocked { .. }
        | Rejection::CutoverRunning { .. }
        | Rejection::CutOver { .. }
        | Rejection::RouteDiffers { .. }
        | Rejection::CutoverRefuses { .. }
        | Rejection::MetaDiffers { .. }
        | Rejection::TooMany { .. }
        | Rejection::RequestForgotten { .. } => ErrorKind::Conflict,
    }
}
