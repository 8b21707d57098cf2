//! The distributed tracing context that a request carries.

/// Identifies a span, following W3C Trace Context.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct TraceContext {
    /// The ID shared by all spans in the trace.
    pub trace_id: [u8; 16],
    /// The sender's span, which becomes the parent of the receiver's span.
    pub span_id: [u8; 8],
    /// Whether the trace is being recorded. If this is `false`, the receiver must not start a new
    /// trace for the request.
    pub is_sampled: bool,
}
