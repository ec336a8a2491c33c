//! The reasons that the `ErrorInfo` of an error can have. A reason never changes, but new ones may be added.

use tonic::Code;

/// A reason as the API reference describes it.
#[derive(Debug, Clone, Copy)]
pub struct Reason {
    /// The text in `ErrorInfo`.
    pub name: &'static str,
    /// The gRPC codes that come with it.
    pub codes: &'static [Code],
    /// What it means, and what the caller should do.
    pub advice: &'static str,
}

/// Defines a constant for each reason, and the list of all reasons.
macro_rules! reasons {
    ($($(#[doc = $doc:literal])+ $name:ident: $($code:ident)|+;)+) => {
        $(
            $(#[doc = $doc])+
            pub const $name: &str = stringify!($name);
        )+

        /// Every reason.
        pub const ALL: &[Reason] = &[
            $(Reason { name: $name, codes: &[$(Code::$code),+], advice: concat!($($doc),+) }),+
        ];
    };
}

reasons! {
    /// The request is invalid. Correct the fields that the `BadRequest` detail names.
    INVALID_REQUEST: InvalidArgument;
    /// The request is larger than the node accepts. Send less in each call.
    MESSAGE_TOO_LARGE: OutOfRange | ResourceExhausted;
    /// The campaign, access token, operation, node or shard does not exist. Check the name or id.
    NOT_FOUND: NotFound;
    /// This request was applied earlier, and its campaign has since been deleted. Nothing was changed, even if a newer
    /// campaign has the same name. Do not retry.
    GONE: NotFound;
    /// A different request with this request id was already applied. Send this request with a new id.
    REQUEST_REUSED: FailedPrecondition;
    /// A campaign of this name already exists. Update it, or choose another name.
    ALREADY_EXISTS: AlreadyExists;
    /// The name of another campaign has the same hash as this name. Choose another name.
    NAME_COLLISION: AlreadyExists;
    /// The campaign, settings, operation or plan changed after you read it. Read it again and retry. For campaigns and
    /// settings, the metadata `etag` has the current etag.
    STALE_ETAG: Aborted;
    /// The new budget is lower than the money that is billed, reserved or needed for late plays. Use at least the amount
    /// in the metadata `lowest_budget_micros`, or try again when more outcomes are known.
    BUDGET_TOO_LOW: FailedPrecondition;
    /// The forced change would give up late plays that may be worth more than `accepted_loss_micros`. Nothing was
    /// changed. To force it, accept the amount in the metadata `loss_micros`.
    LOSS_NOT_ACCEPTED: FailedPrecondition;
    /// The campaign has been ended, is being deleted or was paused by the operator, so it cannot be changed in this
    /// way. The metadata `state` has its state. Do not retry.
    WRONG_STATE: FailedPrecondition;
    /// The owner is suspended, or the change would exceed its credit limit or its quota of campaigns. Nothing was
    /// changed. The message says what helps.
    OWNER_LIMIT: FailedPrecondition;
    /// The shard that this name maps to has reached its limit of campaigns. Delete campaigns that you no longer need.
    SHARD_FULL: FailedPrecondition;
    /// The node has reached its limit of campaigns, or its disk or memory is nearly full. Delete campaigns that you no longer
    /// need, or ask an operator to add capacity.
    NODE_FULL: FailedPrecondition;
    /// The cluster does not support this command or this compression. If the metadata has `feature_level`, finish
    /// the upgrade. For compression, use gzip or none.
    UNSUPPORTED: FailedPrecondition | Unimplemented;
    /// The time in the request is too far from the node's time. Correct the clock that is wrong and try again.
    CLOCK_DIFFERS: FailedPrecondition;
    /// The cluster cannot handle the call now, for example because a shard has no leader. Nothing was changed. Retry
    /// after the delay in the `RetryInfo` detail, if there is one.
    UNAVAILABLE: Unavailable;
    /// The node is shutting down. Nothing was changed. Retry on another node.
    DRAINING: Unavailable;
    /// The node is handling too many requests. Nothing was changed. Retry after the delay in the `RetryInfo` detail.
    /// Do not repeat a request for a slate, but play your own ranking.
    OVERLOADED: ResourceExhausted;
    /// The write may or may not have been applied. Repeat it with the same request id to find out.
    UNKNOWN_FATE: Unknown | DeadlineExceeded;
    /// The access token is missing, invalid or expired. Ask an operator for a new one.
    UNAUTHENTICATED: Unauthenticated;
    /// The access token lacks the role that the metadata `role` names. Use a token that has this role.
    ROLE_NEEDED: PermissionDenied;
    /// The access token is bound to owners, and the call concerns the whole cluster. Use a token that is not bound.
    TOKEN_BOUND: PermissionDenied;
    /// The cluster has reached its limit of access tokens, token keys, owners, blocked tracks or adjustments, or a
    /// report would have too many rows. The message says what helps.
    TOO_MANY: FailedPrecondition;
    /// This is the last valid token with the operator role. Create another one before you revoke it.
    LAST_OPERATOR: FailedPrecondition;
    /// The port uses TLS, but the client does not. Connect with TLS and trust the cluster's certificate authority.
    TLS_NEEDED: FailedPrecondition;
    /// The cluster has no certificate authority, because its nodes connect to each other without TLS. Do not retry.
    NO_AUTHORITY: FailedPrecondition;
    /// The backup cannot be restored into this cluster, and no restored campaign is delivering. Fix the cause that the
    /// message gives.
    NOT_RESTORABLE: FailedPrecondition;
    /// The deadline passed before the node could answer. Nothing was changed. Retry, perhaps with a longer deadline.
    DEADLINE: DeadlineExceeded;
    /// The node hit a bug. Report it together with the node's log.
    INTERNAL: Internal;
    /// The operation cannot succeed, or it conflicts with another operation. Nothing was changed. Fix the cause that
    /// the message gives.
    IMPOSSIBLE: FailedPrecondition;
    /// The node does not have this method. Check the method's name and the node's version.
    NO_SUCH_METHOD: Unimplemented;
    /// The call was interrupted, or its bytes could not be decoded. The gRPC library chooses the code, so other codes
    /// are possible. Retry if the call is safe to repeat.
    BROKEN_CALL: Internal;
}
