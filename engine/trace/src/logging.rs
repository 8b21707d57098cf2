//! Sets up logging to standard error, the in-memory buffer of recent lines, and trace export.

use crate::export::Exporter;
use crate::recent_log::RecentLog;
use crate::stderr::{QueuedStderr, flush_log};
use crate::{journald, levels};
use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal, Write};
use std::panic::PanicHookInfo;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::FmtContext;
use tracing_subscriber::fmt::format::{self, DefaultFields, FormatEvent};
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
    if *journald::IS_CONNECTED {
        std::panic::set_hook(Box::new(report_panic));
    }
    let writer = match queued {
        Some(queued) => BoxMakeWriter::new(move || queued),
        None => BoxMakeWriter::new(io::stderr),
    };
    let filter = EnvFilter::try_from_env("HADAL_LOG").unwrap_or_else(|_| EnvFilter::new(level));
    let filter = levels::adjustable(filter);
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
    lines.event_format(LineFormat).and_then(RecentLog)
}

/// Starts a line with the time or, for journald, which records the time itself, with the priority.
struct LineFormat;

impl<S: Subscriber + for<'a> LookupSpan<'a>> FormatEvent<S, DefaultFields> for LineFormat {
    fn format_event(
        &self,
        context: &FmtContext<'_, S, DefaultFields>,
        mut writer: format::Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        let format = format::format().with_target(false);
        if !*journald::IS_CONNECTED {
            return format.format_event(context, writer, event);
        }
        let mut text = String::new();
        format
            .without_time()
            .format_event(context, format::Writer::new(&mut text), event)?;
        writer.write_str(&journald::with_priority(*event.metadata().level(), &text))
    }
}

/// Replaces the default panic hook, whose output journald would file as `info`. This bypasses the
/// logger, which may be what panicked.
fn report_panic(info: &PanicHookInfo<'_>) {
    let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
    let mut text = format!("thread '{}' {info}\n", thread.name().unwrap_or("unnamed"));
    if backtrace.status() == BacktraceStatus::Captured {
        text += &backtrace.to_string();
    }
    drop(io::stderr().write_all(journald::mark_as_error(text).as_bytes()));
}
