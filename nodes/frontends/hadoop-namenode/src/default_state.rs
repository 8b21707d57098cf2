//! Calls for HDFS features that Hadal supports only in their default state.

use crate::answer::{CallResult, response};
use hadal_hadoop::client::EmptyBatchProto;

/// Returns an empty page with no further pages after it.
pub(crate) fn empty_batch() -> CallResult {
    response(&EmptyBatchProto { has_more: false })
}
