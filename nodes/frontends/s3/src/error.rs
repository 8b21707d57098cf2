//! S3's errors, and how the client library's errors map to them.

use hadal_client::{Error, Reason};
use hyper::StatusCode;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use s3s::xml::Deserializer;
use s3s::{HttpResponse, S3Error, S3ErrorCode, s3_error};
use std::io::ErrorKind;

/// Creates an error with a code that s3s does not know.
pub(crate) fn custom(status: StatusCode, code: &str, message: impl Into<String>) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message.into());
    error.set_status_code(status);
    error
}

/// Returns the code and the message.
pub(crate) fn describe(error: &S3Error) -> String {
    let (code, message) = (error.code().as_str(), error.message().unwrap_or_default());
    format!("{code}: {message}")
}

pub(crate) fn unknown_access_key() -> S3Error {
    s3_error!(
        InvalidAccessKeyId,
        "The access key does not exist. Create one with `hadal keys create`."
    )
}

/// SDKs retry 500 and 503, so only failures that may pass get those statuses.
pub(crate) fn from_client(error: Error) -> S3Error {
    if error.is_invalid_access_key() {
        return unknown_access_key();
    }
    // The client has never seen the path under which the gateway reaches its bucket.
    let message = error.to_string().replace("/.reserved/.buckets/", "s3://");
    let code = match error.reason() {
        Some(Reason::ConditionFailed) => S3ErrorCode::PreconditionFailed,
        Some(Reason::NoSuchBucket) => {
            return s3_error!(
                NoSuchBucket,
                "{message}. Create it, or serve a directory with `hadal bucket add NAME DIRECTORY`."
            );
        }
        Some(Reason::NoSuchUpload) => S3ErrorCode::NoSuchUpload,
        Some(Reason::InvalidPart) => S3ErrorCode::InvalidPart,
        Some(Reason::NameTooLong) => S3ErrorCode::KeyTooLongError,
        Some(Reason::PartTooSmall) => S3ErrorCode::EntityTooSmall,
        _ => match error.kind() {
            ErrorKind::NotFound => S3ErrorCode::NoSuchKey,
            ErrorKind::PermissionDenied => S3ErrorCode::AccessDenied,
            ErrorKind::InvalidInput => S3ErrorCode::InvalidArgument,
            ErrorKind::Unsupported => S3ErrorCode::NotImplemented,
            ErrorKind::ResourceBusy => S3ErrorCode::OperationAborted,
            ErrorKind::NotADirectory => {
                return custom(StatusCode::CONFLICT, "ObjectParentIsFile", message);
            }
            ErrorKind::IsADirectory | ErrorKind::AlreadyExists | ErrorKind::DirectoryNotEmpty => {
                return custom(StatusCode::CONFLICT, "ExistingObjectIsDirectory", message);
            }
            ErrorKind::QuotaExceeded => {
                return custom(StatusCode::FORBIDDEN, "QuotaExceeded", message);
            }
            ErrorKind::TimedOut
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::StorageFull
            | ErrorKind::HostUnreachable
            | ErrorKind::StaleNetworkFileHandle => S3ErrorCode::ServiceUnavailable,
            _ => S3ErrorCode::InternalError,
        },
    };
    S3Error::with_message(code, message)
}

/// Recovers the error from a response, which is the only form in which s3s returns it.
pub(crate) fn from_response(response: &HttpResponse) -> Option<S3Error> {
    let body = response
        .body()
        .bytes()
        .filter(|_| response.status().as_u16() >= 400)?;
    let mut error = S3Error::new(S3ErrorCode::InternalError);
    let parsed = Deserializer::new(&body).named_element("Error", |xml| {
        xml.for_each_element(|xml, name| {
            let text: String = xml.content()?;
            match name {
                b"Code" => error.set_code(
                    S3ErrorCode::from_bytes(text.as_bytes()).unwrap_or(S3ErrorCode::InternalError),
                ),
                b"Message" => error.set_message(text),
                _ => {}
            }
            Ok(())
        })
    });
    error.set_status_code(response.status());
    error.set_headers(response.headers().clone());
    parsed.ok().map(|()| error)
}

/// Adds what S3's errors always have: a message, the request's ID and a content type.
pub(crate) fn into_response(mut error: S3Error, request_id: &str) -> HttpResponse {
    let message = error.message().unwrap_or(error.code().as_str());
    // A message can quote a key, and XML cannot represent most control characters.
    let message = message
        .replace('\n', " ")
        .replace(char::is_control, "\u{fffd}");
    error.set_message(message);
    error.set_request_id(request_id);
    let mut response = error
        .to_http_response()
        .expect("writing to memory cannot fail");
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    headers.remove(CONTENT_LENGTH);
    response
}
