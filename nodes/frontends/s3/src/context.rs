//! What an operation knows about its request, beyond the headers.

use crate::guard::Operation;
use crate::payload::Progress;
use crate::query::Query;
use bytes::Bytes;
use hadal_client::Client;
use hadal_http::SharedLimit;
use s3s::S3Request;
use std::sync::Arc;

/// An authenticated request for a supported operation.
#[derive(Clone)]
pub(crate) struct Context {
    /// Acts as the owner of the request's access key.
    pub(crate) client: Client,
    pub(crate) user: Arc<str>,
    /// Makes users take turns at encoding large responses.
    pub(crate) thread: Arc<SharedLimit>,
    pub(crate) operation: Operation,
    /// Empty if the request names no bucket.
    pub(crate) bucket: String,
    /// Decoded, and empty if the request names no object.
    pub(crate) key: String,
    pub(crate) query: Query,
    /// The whole body, unless that is an object's data.
    pub(crate) document: Bytes,
    pub(crate) scheme: &'static str,
    pub(crate) region: Arc<str>,
    pub(crate) bucket_root: Arc<str>,
    pub(crate) progress: Arc<Progress>,
}

impl Context {
    pub(crate) fn of<T>(request: &S3Request<T>) -> Self {
        let context = request.extensions.get::<Self>();
        context.expect("every request has a context").clone()
    }

    /// Returns the value of a trailing header, once the body has been read to its end.
    pub(crate) fn trailer(&self, name: &str) -> Option<String> {
        let (found, value) = self.progress.trailer.get()?;
        (found == name).then(|| value.clone())
    }
}
