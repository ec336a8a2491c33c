//! Sends spans to a collector: OTLP over gRPC or HTTP. The standard variables `OTEL_...` are respected.

use std::{
    env, fs,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use anyhow::Context as _;
use opentelemetry::{KeyValue, trace::TracerProvider as _};
use opentelemetry_otlp::{
    Protocol, WithExportConfig as _, WithTonicConfig as _,
    tonic_types::transport::{Certificate, ClientTlsConfig, Identity},
};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    resource::TelemetryResourceDetector,
    trace::{SdkTracerProvider, SpanData, SpanExporter},
};
use percent_encoding::percent_decode_str;

use super::spans::TRACER;
use crate::config::{hide_secrets, without_secrets};

/// Time to send the last spans when the process ends.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The export of traces; dropping it sends what waits and ends it.
#[derive(Debug, Default)]
#[must_use = "dropping it ends the export"]
pub struct Traces(Option<SdkTracerProvider>);

impl Drop for Traces {
    fn drop(&mut self) {
        if let Some(provider) = &self.0
            && let Err(error) = provider.shutdown_with_timeout(FLUSH_TIMEOUT)
        {
            tracing::warn!(%error, "could not send the last traces before stopping");
        }
    }
}

/// Starts sending the spans of this process to `endpoint`, or to the one in the environment. Call it once, inside the
/// runtime. `instance` tells the nodes of all clusters apart.
///
/// Nothing is sent if there is no endpoint or if the environment disables traces. Traces are no reason not to serve: if
/// they can't be sent, the log says so.
pub fn export_traces(endpoint: Option<&str>, instance: String) -> Traces {
    let is_off = variable("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"))
        || variable("OTEL_TRACES_EXPORTER").is_some_and(|value| value == "none");
    // Only the variable for traces names the whole URL. The others name the collector.
    let is_whole_url = endpoint.is_none() && variable("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT").is_some();
    let url = endpoint.map(str::to_owned).or_else(|| setting("ENDPOINT"));
    let Some(url) = url.filter(|_| !is_off) else { return Traces::default() };
    let endpoint = without_secrets(&url);
    let hide = |text: String| hide_secrets(&text, &url);
    if let Some(ratio) = variable("OTEL_TRACES_SAMPLER_ARG")
        .filter(|ratio| !ratio.parse().is_ok_and(|ratio: f64| (0.0..=1.0).contains(&ratio)))
    {
        tracing::warn!(
            ratio,
            "OTEL_TRACES_SAMPLER_ARG must be a number from 0 to 1, such as 0.001, so no traces will be sent"
        );
        return Traces::default();
    }
    let exporter = match exporter(&url, is_whole_url) {
        Ok(exporter) => exporter,
        Err(error) => {
            tracing::warn!(
                endpoint,
                error = hide(format!("{error:#}")),
                "cannot set up the trace exporter, so no traces will be sent"
            );
            return Traces::default();
        }
    };
    tracing::info!(endpoint, "sending traces to the collector");
    let exporter = Watched { exporter, url, fails: AtomicBool::new(false) };
    // Spans wait in a bounded queue. A full queue drops them and never delays a request.
    let provider = SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource(instance)).build();
    let _first = TRACER.set(provider.tracer("andante"));
    Traces(Some(provider))
}

/// What sends the spans. The environment's attributes win over the node's own.
fn resource(instance: String) -> Resource {
    let own = [
        KeyValue::new("service.name", "andante"),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("service.instance.id", instance),
    ];
    let resource = Resource::builder_empty()
        .with_attributes(own)
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_attributes(attributes(&variable("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default()));
    match variable("OTEL_SERVICE_NAME") {
        Some(name) => resource.with_service_name(name).build(),
        None => resource.build(),
    }
}

/// Parses `KEY=VALUE,...`, where keys and values are percent-encoded.
fn attributes(list: &str) -> Vec<KeyValue> {
    let decode = |text: &str| percent_decode_str(text.trim()).decode_utf8_lossy().into_owned();
    list.split(',')
        .filter_map(|pair| pair.split_once('='))
        .map(|(key, value)| KeyValue::new(decode(key), decode(value)))
        .collect()
}

/// The library reads headers, timeout and compression from the environment.
fn exporter(endpoint: &str, is_whole_url: bool) -> anyhow::Result<opentelemetry_otlp::SpanExporter> {
    match setting("PROTOCOL").as_deref() {
        None | Some("grpc") => {}
        Some("http/protobuf") => {
            // The HTTP client takes the process's default provider. It is no error if one is installed already.
            #[allow(deprecated, reason = "Cargo.toml says why Andante uses ring")]
            let _ = rustls::crypto::ring::default_provider().install_default();
            let url = if is_whole_url {
                endpoint.to_owned()
            } else {
                format!("{}/v1/traces", endpoint.trim_end_matches('/'))
            };
            let exporter = opentelemetry_otlp::SpanExporter::builder().with_http().with_protocol(Protocol::HttpBinary);
            return Ok(exporter.with_endpoint(url).build()?);
        }
        Some(other) => anyhow::bail!("OTEL_EXPORTER_OTLP_PROTOCOL must be grpc or http/protobuf, but is {other:?}"),
    }
    let exporter = opentelemetry_otlp::SpanExporter::builder().with_tonic().with_endpoint(endpoint);
    // Without a scheme it is TLS, unless the environment says otherwise.
    let is_insecure = || setting("INSECURE").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let is_secure = endpoint.starts_with("https://") || !endpoint.contains("://") && !is_insecure();
    Ok(if is_secure { exporter.with_tls_config(tls()?).build()? } else { exporter.build()? })
}

/// Trusts the authorities of this machine, or only those that the environment names.
fn tls() -> anyhow::Result<ClientTlsConfig> {
    let read = |name: &str| {
        let path = setting(name);
        path.map(|path| fs::read(&path).with_context(|| format!("{path} can't be read"))).transpose()
    };
    let tls = match read("CERTIFICATE")? {
        Some(authorities) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authorities)),
        None => ClientTlsConfig::new().with_enabled_roots(),
    };
    Ok(match (read("CLIENT_CERTIFICATE")?, read("CLIENT_KEY")?) {
        (Some(certificate), Some(key)) => tls.identity(Identity::from_pem(certificate, key)),
        _ => tls,
    })
}

/// A variable of the exporter: the one for traces, or the one for everything.
fn setting(name: &str) -> Option<String> {
    let prefixes = ["OTEL_EXPORTER_OTLP_TRACES_", "OTEL_EXPORTER_OTLP_"];
    prefixes.iter().find_map(|prefix| variable(&format!("{prefix}{name}")))
}

/// By the specification an empty variable is an unset one.
fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// Logs when an exporter begins to fail and when it works again, not each failure.
#[derive(Debug)]
struct Watched<E> {
    exporter: E,
    /// It may contain secrets.
    url: String,
    fails: AtomicBool,
}

impl<E: SpanExporter> SpanExporter for Watched<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let result = self.exporter.export(batch).await;
        let endpoint = without_secrets(&self.url);
        let failed = self.fails.swap(result.is_err(), Ordering::Relaxed);
        match &result {
            Err(error) if !failed => {
                tracing::warn!(
                    endpoint,
                    error = hide_secrets(&error.to_string(), &self.url),
                    "cannot send traces by OTLP. They are dropped until the collector answers"
                );
            }
            Ok(()) if failed => tracing::info!(endpoint, "the collector answers, so traces are being sent again"),
            _ => {}
        }
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use futures::FutureExt as _;
    use opentelemetry_sdk::error::OTelSdkError;
    use tracing_subscriber::{fmt, layer::SubscriberExt as _};

    use super::*;

    /// Fails as told, one entry for each batch.
    #[derive(Debug)]
    struct Told(Mutex<Vec<bool>>);

    impl SpanExporter for Told {
        async fn export(&self, _batch: Vec<SpanData>) -> OTelSdkResult {
            let answers = self.0.lock().unwrap().remove(0);
            answers.then_some(()).ok_or_else(|| OTelSdkError::InternalFailure("nobody answers".to_owned()))
        }
    }

    #[test]
    fn a_collector_that_does_not_answer_is_told_once_and_its_return_too() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = fmt::layer().with_ansi(false).with_writer(Arc::new(file.reopen().unwrap()));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(lines), || {
            let answers = vec![true, false, false, false, true, true, false];
            let batches = answers.len();
            let exporter = Told(Mutex::new(answers));
            let endpoint = "http://collector:4317".to_owned();
            let watched = Watched { exporter, url: endpoint, fails: AtomicBool::new(false) };
            for _ in 0..batches {
                let _ = watched.export(Vec::new()).now_or_never().expect("is ready");
            }
        });
        let text = fs::read_to_string(file.path()).unwrap();
        let said = |what: &str| text.lines().filter(|line| line.contains(what)).count();
        assert_eq!((said("WARN"), said("sent again"), text.lines().count()), (2, 1, 3), "{text}");
        assert!(text.contains("nobody answers") && text.contains("http://collector:4317"), "{text}");
    }

    #[test]
    fn spans_say_which_node_they_are_from() {
        let resource = resource("5f-2".to_owned());
        let value = |key: &'static str| resource.get(&key.into()).map(|value| value.to_string());
        assert_eq!(value("service.instance.id").as_deref(), Some("5f-2"));
        assert_eq!(value("service.name").as_deref(), Some("andante"));
    }
}
