//! RPCs by method and status code.

use std::sync::OnceLock;

use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};
use tokio::time::Instant;
use tonic::Code;

use super::{
    DurationHistogram,
    histogram::Durations,
    registrar::{GaugeBy, Label, Registrar},
};
use crate::rpc::Method;

/// Status codes, 0 to 16.
const CODES: usize = 17;

/// The methods that alerts watch have a series for every code from the start. Otherwise `rate` would miss the first
/// errors.
const FROM_THE_START: [Method; 4] = [Method::BuildSlate, Method::GetScores, Method::FinishSlate, Method::Report];

/// Counts RPCs.
#[derive(Debug)]
pub struct RpcMetrics {
    /// By the method's number.
    methods: Vec<PerMethod>,
    requests: Family<[(&'static str, &'static str); 2], Counter>,
}

#[derive(Debug)]
struct PerMethod {
    in_flight: Gauge,
    duration: DurationHistogram,
    /// Except for [`FROM_THE_START`], these are made when a code is first seen. A series for each would be hundreds,
    /// most of them always 0.
    codes: [OnceLock<Counter>; CODES],
}

impl RpcMetrics {
    pub(super) fn register(registrar: &mut Registrar) -> Self {
        let requests = registrar.add("rpc", "requests", "RPCs answered, by method and gRPC status code");
        let lasting = "Time until an RPC was answered or its caller cancelled it, by method";
        let duration: Family<Label<&'static str>, DurationHistogram> =
            registrar.add("rpc_duration", "seconds", lasting);
        let in_flight: GaugeBy<&'static str> =
            registrar.add("rpc_in_flight", "requests", "RPCs not answered yet, by method");
        let per_method = |method: &Method| {
            let label = [("method", method.name())];
            PerMethod {
                in_flight: in_flight.get_or_create(&label).clone(),
                duration: duration.get_or_create(&label).clone(),
                codes: Default::default(),
            }
        };
        let metrics = Self { methods: Method::ALL.iter().map(per_method).collect(), requests };
        for method in FROM_THE_START {
            for code in 0..CODES {
                metrics.counter(method, Code::from_i32(code as i32));
            }
        }
        metrics
    }

    fn counter(&self, method: Method, code: Code) -> &Counter {
        self.methods[method as usize].codes[code as usize].get_or_init(|| {
            self.requests.get_or_create(&[("method", method.name()), ("code", code_name(code))]).clone()
        })
    }

    /// The durations of all calls of a method so far, and the number of calls that did not succeed.
    pub(super) fn totals(&self, method: Method) -> (Durations, u64) {
        let method = &self.methods[method as usize];
        let errors = method.codes[Code::Ok as usize + 1..].iter().filter_map(OnceLock::get);
        (method.duration.durations(), errors.map(Counter::get).sum())
    }

    /// The number of calls of a method that have ended with one of these codes.
    pub(super) fn count_with(&self, method: Method, codes: &[Code]) -> u64 {
        let counters = codes.iter().filter_map(|code| self.methods[method as usize].codes[*code as usize].get());
        counters.map(Counter::get).sum()
    }

    pub(super) fn duration(&self, method: Method) -> &DurationHistogram {
        &self.methods[method as usize].duration
    }

    /// The number of calls of a method that have ended so far.
    pub fn count(&self, method: Method) -> u64 {
        self.methods[method as usize].duration.count()
    }

    /// An RPC begins. It ends with [`RpcGuard::finish`]; a guard that is dropped counts as CANCELLED.
    pub fn begin(&self, method: Method) -> RpcGuard<'_> {
        self.methods[method as usize].in_flight.inc();
        RpcGuard { metrics: self, method, begun: Instant::now(), answered: None }
    }
}

/// An RPC in flight.
#[derive(Debug)]
#[must_use = "dropping it counts the RPC as cancelled"]
pub struct RpcGuard<'a> {
    metrics: &'a RpcMetrics,
    method: Method,
    begun: Instant,
    /// The code of the answer, and the time that it took.
    answered: Option<(Code, u64)>,
}

impl RpcGuard<'_> {
    /// Counts the answer and the time that it took.
    pub fn finish(mut self, code: Code, micros: u64) {
        self.answered = Some((code, micros));
    }

    /// Counts nothing, because another guard counts the call from now on.
    pub fn discard(self) {
        self.metrics.methods[self.method as usize].in_flight.dec();
        std::mem::forget(self);
    }
}

impl Drop for RpcGuard<'_> {
    fn drop(&mut self) {
        // Callers give up when an answer takes too long: without these calls the durations would look best when they
        // are worst.
        let (code, micros) =
            self.answered.unwrap_or_else(|| (Code::Cancelled, self.begun.elapsed().as_micros() as u64));
        let method = &self.metrics.methods[self.method as usize];
        method.in_flight.dec();
        method.duration.observe_micros(micros);
        self.metrics.counter(self.method, code).inc();
    }
}

/// The code's name in gRPC's own spelling.
pub fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}
