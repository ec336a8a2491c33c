//! Failures as messages for people and JSON for scripts, each with an exit code.

mod tools;

use std::{error::Error as _, fmt, io, iter::successors};

use andante_api::reason;
use andante_base::{config::ConfigError, metrics::code_name};
use andante_client::CallError;
use andante_cluster::host::{FatalReason, StartError};
use serde_json::{Value, json};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

pub use super::exit_code::FATAL;
pub use super::exit_code::{
    CANCELLED, DEGRADED, FAILED, INTERRUPTED, NOBODY_SAYS, NOT_FOUND, OPERATION_FAILED, REFUSED, ROWS_LOST,
    SHARDS_UNAVAILABLE, STANDING_BY, UNAVAILABLE, UNKNOWN_FATE, USAGE,
};
pub(crate) use super::exit_code::{FORGOTTEN, HAS_LOST_WRITES};
use super::wording::Wording;

/// Why a command failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The program's exit code.
    pub exit: u8,
    message: Box<str>,
    /// Invalid fields, each with the reason.
    violations: Box<[(String, String)]>,
    /// gRPC code and reason, from a server.
    code: Option<&'static str>,
    reason: Option<Box<str>>,
    metadata: Box<[(String, String)]>,
    retry_after_ms: Option<u64>,
    /// The text for people, once it has been given the user's names of the fields.
    worded: Option<Box<str>>,
}

impl Failure {
    /// A failure with this exit code.
    pub fn new(exit: u8, message: impl Into<Box<str>>) -> Self {
        Self {
            exit,
            message: message.into(),
            violations: Box::default(),
            code: None,
            reason: None,
            metadata: Box::default(),
            retry_after_ms: None,
            worded: None,
        }
    }

    /// A failure with the exit code 1.
    pub fn other(message: impl Into<Box<str>>) -> Self {
        Self::new(FAILED, message)
    }

    /// An invalid command line or input, with the exit code 2.
    pub fn usage(message: impl Into<Box<str>>) -> Self {
        Self::new(USAGE, message)
    }

    /// Invalid fields, each with the reason, as a server would report them.
    pub fn invalid(violations: Vec<(String, String)>) -> Self {
        Self { violations: violations.into(), ..Self::new(REFUSED, "the request is invalid") }
    }

    /// Gives the fields the user's names. The first wording stays, because the caller that is nearest to
    /// the input knows most about it. The command line's own messages already use the user's words.
    pub fn worded(self, wording: &Wording) -> Self {
        let uses_api_names = self.code.is_some() || !self.violations.is_empty();
        if self.worded.is_some() || !uses_api_names {
            return self;
        }
        Self { worded: Some(self.text(wording).into()), ..self }
    }

    fn text(&self, wording: &Wording) -> String {
        // An error with metadata, such as the current etag, is not about a file.
        let reason = self.reason.as_deref().filter(|_| self.metadata.is_empty());
        let mut lines = vec![wording.with_advice(&self.message, reason.unwrap_or_default())];
        lines.extend(self.violations.iter().map(|(field, why)| wording.violation(field, why)));
        lines.extend(self.metadata.iter().filter_map(|(key, value)| match key.as_str() {
            // The message already says these.
            "lowest_budget_micros" | "role" => None,
            "etag" => Some(format!("the current etag is {value}")),
            key => Some(format!("the {} is {}", key.replace('_', " "), value.trim_start_matches("STATE_"))),
        }));
        lines.extend(self.retry_after_ms.map(|after_ms| format!("retry after {after_ms} ms")));
        lines.join("\n  ")
    }

    /// The message without the details.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// The gRPC code, if a server has answered.
    pub fn code(&self) -> Option<&'static str> {
        self.code
    }

    /// The invalid fields, each with the reason.
    pub fn violations(&self) -> &[(String, String)] {
        &self.violations
    }

    /// The object that a command prints with `--json`.
    pub fn to_json(&self) -> Value {
        let violations: Vec<Value> =
            self.violations.iter().map(|(field, why)| json!({"field": field, "description": why})).collect();
        let metadata: serde_json::Map<String, Value> =
            self.metadata.iter().map(|(k, v)| (k.clone(), Value::from(v.as_str()))).collect();
        json!({"error": {
            "message": self.message,
            "exit_code": self.exit,
            "code": self.code,
            "reason": self.reason,
            "violations": violations,
            "metadata": metadata,
            "retry_after_ms": self.retry_after_ms,
        }})
    }
}

impl std::error::Error for Failure {}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.worded {
            Some(text) => f.write_str(text),
            None => f.write_str(&self.text(&Wording::default())),
        }
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let details = status.get_error_details();
        let info = details.error_info();
        let reason = info.map(|info| Box::from(&*info.reason));
        let violations: Vec<(String, String)> = details
            .bad_request()
            .into_iter()
            .flat_map(|bad| &bad.field_violations)
            .map(|v| (v.field.clone(), v.description.clone()))
            .collect();
        let message = match (violations.is_empty(), status.message()) {
            // The violations follow, one per line.
            (false, _) => "the request is invalid".to_owned(),
            (true, "") => format!("the server answered {}", code_name(status.code())),
            // What the client's libraries say of all broken connections.
            (true, "transport error" | "http2 error" | "operation was canceled") => broken(&status),
            // A node's errors have details: this is another server, such as that of the metrics.
            (true, message) if info.is_none() && status.code() == Code::Unimplemented => {
                format!("{message}. Check that the address has the node's gRPC port, which is 7400 by default")
            }
            (true, message) => message.to_owned(),
        };
        let mut metadata: Vec<_> = info.into_iter().flat_map(|i| i.metadata.clone()).collect();
        metadata.sort();
        Self {
            exit: exit_code(status.code(), reason.as_deref()),
            message: message.into(),
            violations: violations.into(),
            code: Some(code_name(status.code())),
            reason,
            metadata: metadata.into(),
            worded: None,
            retry_after_ms: details
                .retry_info()
                .and_then(|retry| retry.retry_delay)
                .map(|delay| delay.as_millis().try_into().unwrap_or(u64::MAX)),
        }
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Refused(status) => status.into(),
            CallError::NotDone { status, .. } => Self { exit: UNAVAILABLE, ..status.into() },
            CallError::Unknown { status, .. } => Self { exit: UNKNOWN_FATE, ..status.into() },
            CallError::Unreachable(_) => Self::new(UNAVAILABLE, format!("{error}; is `andante node` running there?")),
        }
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        if let Some(failure) = error.downcast_ref::<Failure>() {
            return failure.clone();
        }
        if let Some(error) = error.downcast_ref::<CallError>() {
            return error.clone().into();
        }
        if let Some(status) = error.downcast_ref::<Status>() {
            return status.clone().into();
        }
        let inner = |cause: &'_ (dyn std::error::Error + 'static)| {
            // The error inside an IO error is not in its chain of causes.
            let made_of = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
            cause.downcast_ref().or_else(|| made_of?.downcast_ref()).cloned()
        };
        let is_full = |cause: &(dyn std::error::Error + 'static)| match cause.downcast_ref() {
            Some(StartError::Io { source, .. }) => source.kind() == io::ErrorKind::StorageFull,
            _ => false,
        };
        let exit = match error.chain().find_map(inner) {
            Some(FatalReason::TakenOut) => FORGOTTEN,
            Some(FatalReason::HasLostWrites) => HAS_LOST_WRITES,
            Some(FatalReason::Forgotten | FatalReason::Superseded(_) | FatalReason::Broken(_)) => FATAL,
            // As if it had become full a moment later.
            None if error.chain().any(is_full) => FATAL,
            None if error.downcast_ref::<ConfigError>().is_some() => USAGE,
            None => FAILED,
        };
        Self::new(exit, sentence(&error))
    }
}

/// The chain of causes as one sentence: what failed, and why. An error that ends with its cause does not repeat it.
fn sentence(error: &anyhow::Error) -> String {
    let mut sentence = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if sentence.is_empty() {
            sentence = cause;
        } else if !sentence.ends_with(&cause) {
            sentence = format!("{sentence}: {cause}");
        }
    }
    sentence
}

/// Why a connection broke, in the words of its innermost cause.
fn broken(status: &Status) -> String {
    match successors(status.source(), |&cause| cause.source()).last() {
        Some(cause) => format!("the connection broke: {cause}"),
        None => "the connection broke".to_owned(),
    }
}

fn exit_code(code: Code, reason: Option<&str>) -> u8 {
    match (code, reason) {
        (_, Some(reason::UNKNOWN_FATE)) | (Code::Unknown | Code::Cancelled, _) => UNKNOWN_FATE,
        (Code::NotFound, _) => NOT_FOUND,
        (
            Code::InvalidArgument
            | Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::Aborted
            | Code::OutOfRange
            | Code::PermissionDenied
            | Code::Unauthenticated,
            _,
        ) => REFUSED,
        (Code::Unavailable | Code::ResourceExhausted | Code::DeadlineExceeded, _) => UNAVAILABLE,
        _ => FAILED,
    }
}

#[cfg(test)]
mod tests {
    use tonic_types::ErrorDetails;

    use super::*;

    #[test]
    fn the_exit_code_says_whether_to_start_a_stopped_node_again() {
        let broken = FatalReason::Broken("the disk is full".into());
        for (reason, exit) in
            [(FatalReason::TakenOut, FORGOTTEN), (FatalReason::HasLostWrites, HAS_LOST_WRITES), (broken, FATAL)]
        {
            let running = anyhow::Error::new(reason.clone()).context("the node had to stop");
            let starting = anyhow::Error::new(StartError::Fatal(reason.clone()));
            let stopping = io::Error::other(reason.clone());
            let stopping = anyhow::Error::new(stopping).context("the node did not end well");
            for (error, what) in [
                (running, "the node had to stop"),
                (starting, "the node had to stop"),
                (stopping, "the node did not end well"),
            ] {
                let failure = Failure::from(error);
                assert_eq!((failure.exit, failure.to_string()), (exit, format!("{what}: {reason}")));
            }
        }
    }

    #[test]
    fn a_node_that_finds_its_disk_full_ends_as_one_whose_disk_becomes_full() {
        for (kind, exit) in [(io::ErrorKind::StorageFull, FATAL), (io::ErrorKind::InvalidData, FAILED)] {
            let start = StartError::Io { what: "identity file", source: kind.into() };
            let error = anyhow::Error::new(start).context("the node can't start");
            assert_eq!(Failure::from(error).exit, exit, "{kind}");
        }
    }

    #[test]
    fn a_cause_is_not_repeated() {
        let cause = io::Error::other("the log is damaged");
        let start = StartError::Io { what: "log", source: cause };
        let error = anyhow::Error::new(start).context("the node can't start");
        assert_eq!(Failure::from(error).to_string(), "the node can't start: log: the log is damaged");
    }

    #[test]
    fn exit_codes_follow_what_the_caller_can_do() {
        let table = [
            (Code::NotFound, None, NOT_FOUND),
            (Code::InvalidArgument, None, REFUSED),
            (Code::Aborted, Some(reason::STALE_ETAG), REFUSED),
            (Code::Unavailable, None, UNAVAILABLE),
            (Code::DeadlineExceeded, Some(reason::DEADLINE), UNAVAILABLE),
            (Code::DeadlineExceeded, Some(reason::UNKNOWN_FATE), UNKNOWN_FATE),
            (Code::Unknown, Some(reason::UNKNOWN_FATE), UNKNOWN_FATE),
            (Code::Internal, None, FAILED),
        ];
        for (code, reason, exit) in table {
            assert_eq!(exit_code(code, reason), exit, "{code:?} {reason:?}");
        }
    }

    #[test]
    fn what_the_message_says_is_not_repeated() {
        let status = |text: &str, key: &str, value: &str| {
            let metadata = std::collections::HashMap::from([(key.to_owned(), value.to_owned())]);
            Status::with_error_details(Code::Aborted, text, ErrorDetails::with_error_info("R", "andante", metadata))
        };
        let role = "this call needs an access token with the role campaign";
        assert_eq!(Failure::from(status(role, "role", "campaign")).to_string(), role);
        let over = Failure::from(status("the campaign is over", "state", "STATE_ENDED")).to_string();
        assert_eq!(over, "the campaign is over\n  the state is ENDED");
        let stale = Failure::from(status("the etag is stale", "etag", "1-2")).to_string();
        assert_eq!(stale, "the etag is stale\n  the current etag is 1-2");
    }

    #[test]
    fn a_wrong_port_and_a_broken_connection_are_named() {
        let http = Status::unimplemented("grpc-status header missing, mapped from HTTP status code 404");
        assert!(Failure::from(http).to_string().ends_with("gRPC port, which is 7400 by default"));
        let reset = io::Error::from(io::ErrorKind::ConnectionReset);
        let mut broken = Status::unavailable("transport error");
        assert_eq!(Failure::from(broken.clone()).to_string(), "the connection broke");
        broken.set_source(std::sync::Arc::new(reset));
        assert_eq!(Failure::from(broken).to_string(), "the connection broke: connection reset");
        for text in ["http2 error", "operation was canceled"] {
            let mut silent = Status::unavailable(text);
            silent.set_source(std::sync::Arc::new(io::Error::from(io::ErrorKind::TimedOut)));
            assert_eq!(Failure::from(silent).to_string(), "the connection broke: timed out");
        }
    }

    fn invalid() -> Failure {
        let mut details = ErrorDetails::with_error_info("INVALID_REQUEST", "andante", std::collections::HashMap::new());
        details.add_bad_request_violation("spec.price_micros", "must be at least 1");
        Status::with_error_details(Code::InvalidArgument, "the request is invalid: ...", details).into()
    }

    #[test]
    fn invalid_fields_are_listed_line_by_line() {
        assert_eq!(invalid().to_string(), "the request is invalid\n  spec.price_micros: must be at least 1");
    }

    #[test]
    fn a_script_gets_the_same_as_json() {
        let error = &invalid().to_json()["error"];
        assert_eq!(error["code"], "INVALID_ARGUMENT");
        assert_eq!(error["reason"], "INVALID_REQUEST");
        assert_eq!(error["violations"][0]["field"], "spec.price_micros");
        assert_eq!(error["exit_code"], 4);
    }

    #[test]
    fn causes_become_one_sentence() {
        let error = anyhow::anyhow!("no such file").context("f.json can't be read");
        assert_eq!(Failure::from(error).to_string(), "f.json can't be read: no such file");
    }
}
