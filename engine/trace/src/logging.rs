//! Sets up logging to standard error, the in-memory buffer of recent lines, and trace export.

use crate::export::Exporter;
use crate::recent_log::RecentLog;
use crate::stderr::{QueuedStderr, flush_log};
use std::io::{self, IsTerminal};
use tracing::Subscriber;
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

/// Determines what is logged by default, and how. The `HADAL_LOG` environment variable overrides
/// the level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogMode {
    /// Logs `info` and above, and never waits for standard error.
    Daemon,
    /// Logs all errors, but logs warnings only for [`crate::USER_TARGET`], because a command prints
    /// its own messages. Each line is written immediately, so that it appears in order with those
    /// messages.
    Command,
}

/// A guard that flushes the log and the exported spans when it is dropped.
#[derive(Debug)]
pub struct Logging(Option<Exporter>);

impl Drop for Logging {
    fn drop(&mut self) {
        // The exporter may log an error while it shuts down.
        drop(self.0.take());
        flush_log();
    }
}

/// Starts logging. Call this once per process. Later calls have no effect.
///
/// If the environment specifies an OpenTelemetry collector, spans are exported under the name
/// `service` until the returned value is dropped.
pub fn init_logging(mode: LogMode, service: &'static str) -> Logging {
    let (level, queued) = match mode {
        LogMode::Daemon => ("info".to_owned(), QueuedStderr::start().ok()),
        LogMode::Command => (format!("error,{}=warn", crate::USER_TARGET), None),
    };
    let writer = match queued {
        Some(queued) => BoxMakeWriter::new(move || queued),
        None => BoxMakeWriter::new(io::stderr),
    };
    let filter = EnvFilter::try_from_env("HADAL_LOG").unwrap_or_else(|_| EnvFilter::new(level));
    let registry = tracing_subscriber::registry();
    let exporter = Exporter::from_env(service);
    let installed = match &exporter {
        Ok(Some(exporter)) => registry
            .with(log(writer).with_filter(filter))
            .with(exporter.layer())
            .try_init(),
        _ => registry.with(filter).with(log(writer)).try_init(),
    };
    // This fails only if logging is already initialized.
    drop(installed);
    Logging(exporter.unwrap_or_else(|error| {
        tracing::error!(
            "trace export is disabled: {error}; check the OTEL_EXPORTER_OTLP_* variables"
        );
        None
    }))
}

fn log<S: Subscriber + for<'a> LookupSpan<'a>>(writer: BoxMakeWriter) -> impl Layer<S> {
    let mut lines = tracing_subscriber::fmt::layer().with_writer(writer);
    if !io::stderr().is_terminal() {
        lines.set_ansi(false);
    }
    lines.with_target(false).and_then(RecentLog)
}
