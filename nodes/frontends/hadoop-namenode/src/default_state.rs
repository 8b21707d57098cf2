//! Calls for HDFS features that Hadal supports only in their default state.
//!
//! An import drops cache directives, but Impala's metastore keeps their IDs. Impala learns from the
//! exact words of HDFS's errors that a directive is gone.

use crate::answer::{CallResult, Failure, response};
use hadal_hadoop::client::{
    CacheDirectiveInfoProto, EmptyBatchProto, ListCacheDirectivesRequestProto,
    ModifyCacheDirectiveRequestProto,
};
use hadal_hadoop::exception::INVALID_REQUEST;

/// Returns an empty page with no further pages after it.
pub(crate) fn empty_batch() -> CallResult {
    response(&EmptyBatchProto { has_more: false })
}

pub(crate) fn list_directives(request: ListCacheDirectivesRequestProto) -> CallResult {
    match request.filter.id {
        Some(id) => Err(Failure::new(
            INVALID_REQUEST,
            format!("Did not find requested id {id}"),
        )),
        None => empty_batch(),
    }
}

pub(crate) fn modify_directive(request: ModifyCacheDirectiveRequestProto) -> CallResult {
    unknown_directive(request.info)
}

pub(crate) fn unknown_directive(directive: CacheDirectiveInfoProto) -> CallResult {
    let message = match directive.id {
        None => "Must supply an ID.".into(),
        Some(..=0) => "Invalid negative ID.".into(),
        Some(id) => format!("No directive with ID {id} found."),
    };
    Err(Failure::new(INVALID_REQUEST, message))
}
