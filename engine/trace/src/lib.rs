//! Spans that follow a call from the client through the NameNode, JournalNodes and DataNodes.
//!
//! Each message carries the [`TraceContext`] of the sender's span, and the receiver opens a child
//! [`span!`]. Without an exporter, these spans are disabled and cost one comparison each.
//!
//! The `subscriber` feature adds the components that Hadal's own processes install: log output, the
//! buffer of recent log lines shown in the web UI, and the exporter.
#![forbid(unsafe_code)]

#[cfg(feature = "subscriber")]
mod export;
mod journald;
#[cfg(feature = "subscriber")]
mod levels;
#[cfg(feature = "subscriber")]
mod logging;
#[cfg(feature = "subscriber")]
mod recent_log;
mod stderr;

pub use hadal_types::TraceContext;
pub use journald::mark_as_error;
pub use stderr::{LogStatus, QueuedStderr, flush_log, log_status};
#[cfg(feature = "subscriber")]
pub use {
    export::Exporter,
    levels::{log_level, set_log_level},
    logging::{LogMode, Logging, init_logging},
    recent_log::{LogLine, recent_log},
};

use opentelemetry::Context;
use opentelemetry::trace::{SpanContext, TraceContextExt, TraceFlags, TraceState};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// The `tracing` target of [`span!`].
pub const TARGET: &str = "hadal_trace";

/// Opens a span as a child of the remote `parent`, an `Option<TraceContext>`. If `parent` is
/// `None`, the span starts a new trace. The remaining arguments are the name and fields, as in
/// [`tracing::span!`].
#[macro_export]
macro_rules! span {
    ($parent:expr, $($name_and_fields:tt)+) => {
        $crate::with_parent(
            ::tracing::trace_span!(target: $crate::TARGET, parent: None, $($name_and_fields)+),
            $parent,
        )
    };
}

#[doc(hidden)]
#[inline]
#[must_use]
pub fn with_parent(span: Span, parent: Option<TraceContext>) -> Span {
    if let Some(parent) = parent.filter(|_| !span.is_disabled()) {
        let remote = SpanContext::new(
            u128::from_be_bytes(parent.trace_id).into(),
            u64::from_be_bytes(parent.span_id).into(),
            TraceFlags::default().with_sampled(parent.is_sampled),
            true,
            TraceState::NONE,
        );
        // Ignore the error, which occurs if the span is logged but not exported.
        drop(span.set_parent(Context::new().with_remote_span_context(remote)));
    }
    span
}

/// Returns the context to send with a request made within `span`, or `None` if there is no
/// exporter.
#[inline]
#[must_use]
pub fn context_of(span: &Span) -> Option<TraceContext> {
    if span.is_disabled() {
        return None;
    }
    let context = span.context();
    let span = context.span();
    let ids = span.span_context();
    ids.is_valid().then(|| TraceContext {
        trace_id: ids.trace_id().to_bytes(),
        span_id: ids.span_id().to_bytes(),
        is_sampled: ids.is_sampled(),
    })
}

/// Returns the context of the caller's current span, which may belong to the application.
#[must_use]
pub fn current() -> Option<TraceContext> {
    context_of(&Span::current())
}

/// The log target for warnings that commands print by default. Commands hide all other warnings.
pub const USER_TARGET: &str = "hadal::user";
