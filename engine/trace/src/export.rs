//! Exports spans over OTLP/HTTP, as configured by OpenTelemetry's standard environment variables.

use opentelemetry::trace::TracerProvider;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{SpanExporter, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use std::env;
use std::error::Error;
use tracing::{Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::registry::LookupSpan;

/// Setting either of these variables enables exporting.
const ENDPOINT_VARIABLES: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_ENDPOINT",
    "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
];
const REQUEST_TIMEOUT_S: u64 = 5;

/// Sends spans in batches from a dedicated thread. If the collector cannot keep up, the exporter
/// drops spans instead of blocking the traced calls. Dropping the exporter flushes the remaining
/// spans.
#[derive(Debug)]
pub struct Exporter(SdkTracerProvider);

impl Exporter {
    /// Creates an exporter with the service name `service`, unless `OTEL_SERVICE_NAME` overrides
    /// it. Returns `None` if no endpoint is configured.
    ///
    /// # Errors
    /// Fails if an `OTEL_EXPORTER_OTLP_*` variable is malformed or contains an `https` URL.
    pub fn from_env(service: &'static str) -> Result<Option<Self>, Box<dyn Error>> {
        let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
        if !ENDPOINT_VARIABLES.into_iter().any(is_set) {
            return Ok(None);
        }
        let is_https = |name| env::var(name).is_ok_and(|url| url.starts_with("https:"));
        if ENDPOINT_VARIABLES.into_iter().any(is_https) {
            let reason = "https is not supported: use a collector on this host over plain http";
            return Err(reason.into());
        }
        let exporter = SpanExporter::builder().with_http();
        let exporter = exporter.with_http_client(PlainHttp).build()?;
        let mut resource = Resource::builder();
        if !is_set("OTEL_SERVICE_NAME") {
            resource = resource.with_service_name(service);
        }
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_resource(resource.build());
        Ok(Some(Self(provider.build())))
    }

    /// Returns a layer that forwards every [`span!`](crate::span) to this exporter.
    #[must_use]
    pub fn layer<S: Subscriber + for<'a> LookupSpan<'a>>(&self) -> impl Layer<S> + use<S> {
        tracing_opentelemetry::layer()
            .with_tracer(self.0.tracer("hadal"))
            .with_location(false)
            .with_tracked_inactivity(false)
            .with_target(false)
            .with_filter(Targets::new().with_target(crate::TARGET, Level::TRACE))
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        // If this fails, `PlainHttp` has already logged the reason.
        drop(self.0.shutdown());
    }
}

/// A blocking HTTP client without TLS. Blocking is fine because the exporter has its own thread,
/// and collectors usually run on the same host.
#[derive(Debug)]
struct PlainHttp;

#[async_trait::async_trait]
impl HttpClient for PlainHttp {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let url = request.uri().to_string();
        let mut post = minreq::post(&url).with_timeout(REQUEST_TIMEOUT_S);
        for (name, value) in request.headers() {
            post = post.with_header(name.as_str(), value.to_str()?);
        }
        let response = post.with_body(request.into_body()).send();
        let response = response
            .inspect_err(|error| tracing::error!("cannot export spans to {url}: {error}"))?;
        let status = response.status_code;
        if status >= 300 {
            tracing::error!("cannot export spans to {url}: HTTP status {status}");
        }
        Ok(Response::builder()
            .status(status)
            .body(response.into_bytes().into())?)
    }
}
