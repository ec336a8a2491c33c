//! A span for each call, by OpenTelemetry's conventions for gRPC. Calls carry their trace in the metadata `traceparent`
//! and `tracestate` (W3C Trace Context).

use std::{future::Future, sync::OnceLock};

use futures::future::Either;
use opentelemetry::{
    Context, KeyValue,
    propagation::{Extractor, Injector, TextMapPropagator as _},
    trace::{FutureExt as _, Span as _, SpanBuilder, SpanKind, Status, TraceContextExt as _, Tracer as _, WithContext},
};
use opentelemetry_sdk::{propagation::TraceContextPropagator, trace::SdkTracer};
use tonic::{
    Code,
    metadata::{AsciiMetadataKey, KeyRef, MetadataMap},
};

use crate::metrics::code_name;

/// Makes the spans. Without it no traces are sent, and calls cost nothing more.
pub(super) static TRACER: OnceLock<SdkTracer> = OnceLock::new();

/// The span of a call, if the call is sampled. Without [`CallSpan::finish`] it ends as cancelled.
#[derive(Debug)]
#[must_use = "dropping it ends the span as cancelled"]
pub struct CallSpan {
    /// With the span as the current one.
    context: Option<Context>,
    kind: SpanKind,
}

impl CallSpan {
    /// The span of a client's call, in the client's trace if there is one. `name`: service `/` method.
    pub fn of_client(name: &'static str, metadata: &MetadataMap) -> Self {
        let kind = SpanKind::Server;
        let tracer = TRACER.get();
        let context = tracer.and_then(|tracer| started(tracer, name, &kind, &sent(&Received(metadata))));
        Self { context, kind }
    }

    /// The span of another node's call. That node sends a trace only if it is sampled.
    pub fn of_node(name: &'static str, carrier: &dyn Extractor) -> Self {
        Self::within(name, SpanKind::Server, || sent(carrier))
    }

    /// The span of a call to another node, below the current one.
    pub fn to_node(name: &'static str, node: u64) -> Self {
        let call = Self::within(name, SpanKind::Client, Context::current);
        if let Some(context) = &call.context {
            context.span().set_attribute(KeyValue::new("server.address", node.to_string()));
        }
        call
    }

    /// A span only if there is one above it.
    fn within(name: &'static str, kind: SpanKind, parent: impl FnOnce() -> Context) -> Self {
        let parent = TRACER.get().map(|tracer| (tracer, parent())).filter(|(_, parent)| parent.has_active_span());
        let context = parent.and_then(|(tracer, parent)| started(tracer, name, &kind, &parent));
        Self { context, kind }
    }

    /// Does the work of the call with this as the current span.
    pub fn around<F: Future>(&self, work: F) -> Either<WithContext<F>, F> {
        match &self.context {
            Some(context) => Either::Left(work.with_context(context.clone())),
            None => Either::Right(work),
        }
    }

    /// Ends the span with the status of the call.
    pub fn finish(mut self, code: Code, message: &str) {
        self.end(code, message);
    }

    fn end(&mut self, code: Code, message: &str) {
        let Some(context) = self.context.take() else { return };
        let span = context.span();
        span.set_attribute(KeyValue::new("rpc.response.status_code", code_name(code)));
        if is_error(&self.kind, code) {
            span.set_attribute(KeyValue::new("error.type", code_name(code)));
            span.set_status(Status::error(message.to_owned()));
        }
        span.end();
    }
}

impl Drop for CallSpan {
    fn drop(&mut self) {
        self.end(Code::Cancelled, "");
    }
}

/// Whether the current work belongs to a sampled call.
pub fn is_traced() -> bool {
    TRACER.get().is_some() && Context::map_current(Context::has_active_span)
}

/// Adds the current span to what a call carries, so that the called node continues the trace.
pub fn continue_trace(carrier: &mut dyn Injector) {
    if TRACER.get().is_some() {
        Context::map_current(|context| TraceContextPropagator::new().inject_context(context, carrier));
    }
}

/// The span that a caller sends, if it sends one.
fn sent(carrier: &dyn Extractor) -> Context {
    TraceContextPropagator::new().extract_with_context(&Context::new(), carrier)
}

/// Starts a span if the sampler wants it, which decides before anything is allocated.
fn started(tracer: &SdkTracer, name: &'static str, kind: &SpanKind, parent: &Context) -> Option<Context> {
    let mut span = tracer.build_with_context(SpanBuilder::from_name(name).with_kind(kind.clone()), parent);
    if !span.span_context().is_sampled() {
        return None;
    }
    span.set_attribute(KeyValue::new("rpc.system.name", "grpc"));
    span.set_attribute(KeyValue::new("rpc.method", name));
    Some(parent.with_span(span))
}

/// For a caller every failure is an error, for a server only its own.
fn is_error(kind: &SpanKind, code: Code) -> bool {
    use Code::{DataLoss, DeadlineExceeded, Internal, Ok, Unavailable, Unimplemented, Unknown};
    match kind {
        SpanKind::Client => code != Ok,
        _ => matches!(code, Unknown | DeadlineExceeded | Unimplemented | Internal | Unavailable | DataLoss),
    }
}

/// The metadata of a received call.
pub struct Received<'a>(pub &'a MetadataMap);

impl Extractor for Received<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        // The library would also accept ids that are too short. Version, trace, span and flags have these lengths.
        let is_valid =
            |value: &&str| key != "traceparent" || value.trim().split('-').map(str::len).take(4).eq([2, 32, 16, 2]);
        self.0.get(key)?.to_str().ok().filter(is_valid)
    }

    fn keys(&self) -> Vec<&str> {
        let names = self.0.keys().map(|key| match key {
            KeyRef::Ascii(key) => key.as_str(),
            KeyRef::Binary(key) => key.as_str(),
        });
        names.collect()
    }
}

/// The metadata of a call to be sent.
pub struct Sent<'a>(pub &'a mut MetadataMap);

impl Injector for Sent<'_> {
    fn set(&mut self, key: &str, value: String) {
        // Most traces have an empty `tracestate`.
        if !value.is_empty()
            && let (Ok(key), Ok(value)) = (key.parse::<AsciiMetadataKey>(), value.parse())
        {
            self.0.insert(key, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures::FutureExt as _;
    use opentelemetry::trace::TracerProvider as _;
    use opentelemetry_sdk::{
        error::OTelSdkResult,
        trace::{Sampler, SdkTracerProvider, SpanData, SpanExporter},
    };

    use super::*;

    const SCORE: &str = "andante.v1.ScoreService/Score";
    const OFFERS: &str = "andante.peer.v1.RouterService/Score";

    /// All spans of this process.
    static ENDED: Mutex<Vec<SpanData>> = Mutex::new(Vec::new());

    #[derive(Debug)]
    struct Collector;

    impl SpanExporter for Collector {
        async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
            ENDED.lock().unwrap().extend(batch);
            Ok(())
        }
    }

    /// Other tests of this process make spans, too: each has a trace of its own.
    fn of_trace(trace: &str) -> Vec<SpanData> {
        let spans = ENDED.lock().unwrap();
        spans.iter().filter(|span| span.span_context.trace_id().to_string() == trace).cloned().collect()
    }

    fn caller(trace: &str, flags: &str) -> MetadataMap {
        TRACER.get_or_init(|| {
            let sampler = Sampler::ParentBased(Box::new(Sampler::AlwaysOff));
            let provider = SdkTracerProvider::builder().with_sampler(sampler).with_simple_exporter(Collector).build();
            provider.tracer("test")
        });
        let mut metadata = MetadataMap::new();
        metadata.insert("traceparent", format!("00-{trace}-00f067aa0ba902b7-{flags}").parse().unwrap());
        metadata.insert("tracestate", "ours=1".parse().unwrap());
        metadata
    }

    /// Calls another node as a part of a call; returns the metadata that it gets.
    fn call_node(call: &CallSpan, code: Code) -> MetadataMap {
        let work = async {
            let next = CallSpan::to_node(OFFERS, 2);
            let mut metadata = MetadataMap::new();
            next.around(async { continue_trace(&mut Sent(&mut metadata)) }).await;
            next.finish(code, "too late");
            metadata
        };
        call.around(work).now_or_never().expect("is ready")
    }

    #[test]
    fn a_call_and_what_it_calls_are_one_tree_in_the_callers_trace() {
        let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
        let call = CallSpan::of_client(SCORE, &caller(trace, "01"));
        let metadata = call_node(&call, Code::DeadlineExceeded);
        assert_eq!(metadata.get("tracestate").map(|state| state.to_str().unwrap()), Some("ours=1"));
        CallSpan::of_node(OFFERS, &Received(&metadata)).finish(Code::Ok, "");
        call.finish(Code::InvalidArgument, "the caller's fault");

        let spans = of_trace(trace);
        let [client, there, root] = &spans[..] else { panic!("{spans:?}") };
        assert_eq!(root.parent_span_id.to_string(), "00f067aa0ba902b7");
        assert_eq!(client.parent_span_id, root.span_context.span_id());
        assert_eq!(there.parent_span_id, client.span_context.span_id());
        assert_eq!([&*root.name, &*client.name, &*there.name], [SCORE, OFFERS, OFFERS]);
        assert_eq!([&root.span_kind, &client.span_kind], [&SpanKind::Server, &SpanKind::Client]);
        assert_eq!([&root.status, &client.status], [&Status::Unset, &Status::error("too late")]);
        let code = KeyValue::new("rpc.response.status_code", "INVALID_ARGUMENT");
        assert!(root.attributes.contains(&code), "{root:?}");
    }

    #[test]
    fn a_call_whose_caller_gives_up_ends_as_cancelled() {
        let trace = "4bf92f3577b34da6a3ce929d0e0e4737";
        drop(CallSpan::of_client(SCORE, &caller(trace, "01")));
        let spans = of_trace(trace);
        assert!(spans[0].attributes.contains(&KeyValue::new("rpc.response.status_code", "CANCELLED")), "{spans:?}");
    }

    #[test]
    fn a_trace_that_is_not_sampled_has_no_spans_and_goes_nowhere() {
        let trace = "4bf92f3577b34da6a3ce929d0e0e4738";
        let call = CallSpan::of_client(SCORE, &caller(trace, "00"));
        let metadata = call_node(&call, Code::Ok);
        assert!(metadata.is_empty(), "{metadata:?}");
        assert!(CallSpan::of_node(OFFERS, &Received(&metadata)).context.is_none());
        call.finish(Code::Ok, "");
        assert!(of_trace(trace).is_empty());
    }
}
