//! Sets up logging to standard error, the in-memory buffer of recent lines, and trace export.

use crate::export::Exporter;
use crate::recent_log::RecentLog;
use tracing::Subscriber;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

/// Starts logging at `level`, which can be `info`, `debug` or any other filter. The `HADAL_LOG`
/// environment variable overrides `level`. Call this once per process. Later calls have no effect.
///
/// If the environment specifies an OpenTelemetry collector, spans are exported under the name
/// `service` until the returned value is dropped.
pub fn init_logging(level: &str, service: &'static str) -> Option<Exporter> {
    let filter = EnvFilter::try_from_env("HADAL_LOG").unwrap_or_else(|_| EnvFilter::new(level));
    let registry = tracing_subscriber::registry();
    let exporter = Exporter::from_env(service);
    let installed = match &exporter {
        Ok(Some(exporter)) => registry
            .with(log().with_filter(filter))
            .with(exporter.layer())
            .try_init(),
        _ => registry.with(filter).with(log()).try_init(),
    };
    // This fails only if logging is already initialized.
    drop(installed);
    exporter.unwrap_or_else(|error| {
        tracing::error!(
            "trace export is disabled: {error}; check the OTEL_EXPORTER_OTLP_* variables"
        );
        None
    })
}

fn log<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    lines.with_target(false).and_then(RecentLog)
}
