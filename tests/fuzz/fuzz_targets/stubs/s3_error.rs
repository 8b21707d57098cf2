//! A stub for the gateway's `error` module, which would pull in the client library.

use hyper::StatusCode;
use s3s::{S3Error, S3ErrorCode};

pub(crate) fn custom(_status: StatusCode, code: &str, _message: impl Into<String>) -> S3Error {
    S3Error::new(S3ErrorCode::Custom(code.into()))
}
