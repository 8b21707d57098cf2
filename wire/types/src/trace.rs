//! The place of a request in a distributed trace.

/// A span, as W3C Trace Context identifies it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct TraceContext {
    /// Shared by all spans of the trace.
    pub trace_id: [u8; 16],
    /// The sender's span, which becomes the parent of the receiver's.
    pub span_id: [u8; 8],
    /// Whether the trace is recorded. If not, the receiver must not start one of its own either.
    pub is_sampled: bool,
}
