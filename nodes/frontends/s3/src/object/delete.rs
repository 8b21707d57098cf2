//! DeleteObject and DeleteObjects.

use super::request::Request;
use super::response::{self, Element, Response, date};
use super::target::{Target, etag};
use super::{conditions, payload};
use crate::context::Context;
use crate::error::from_client;
use futures_util::{StreamExt, TryStreamExt, stream};
use hadal_client::{Condition, ObjectOptions};
use hyper::StatusCode;
use s3s::dto::{Delete, ObjectIdentifier, Timestamp, TimestampFormat};
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};
use std::time::{Duration, SystemTime};

const KEYS_MAX: usize = 1000;
/// How many of a request's keys are deleted at once, so that they share journal syncs.
const CONCURRENCY: usize = 64;

/// What an object must be like to be deleted.
struct Expected {
    tag: Condition,
    size: Option<i64>,
    modified: Option<Timestamp>,
}

pub(super) async fn delete_object(request: Request) -> S3Result<Response> {
    let date = |text: &str| Timestamp::parse(TimestampFormat::HttpDate, text).ok();
    let expected = Expected {
        tag: conditions::for_write(&request.headers)?,
        size: parse_header(&request, "x-amz-if-match-size", |it| it.parse().ok())?,
        modified: parse_header(&request, "x-amz-if-match-last-modified-time", date)?,
    };
    delete(request.target()?, expected).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

fn parse_header<T>(
    request: &Request,
    name: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> S3Result<Option<T>> {
    let parse = |text: &str| {
        parse(text).ok_or_else(|| s3_error!(InvalidArgument, "Invalid {name}: {text:?}."))
    };
    request.headers.get(name).map(parse).transpose()
}

pub(super) async fn delete_objects(request: Request) -> S3Result<Response> {
    payload::verify_document_md5(&request)?;
    payload::verify_document_checksum(&request)?;
    let Delete { objects, quiet } = request.document()?;
    if objects.len() > KEYS_MAX {
        let count = objects.len();
        return Err(s3_error!(
            MalformedXML,
            "The request lists {count} keys, but the limit is {KEYS_MAX}."
        ));
    }
    let outcomes: Vec<_> = stream::iter(objects)
        .map(|object| delete_listed(&request.context, object, quiet == Some(true)))
        .buffered(CONCURRENCY)
        .try_collect()
        .await?;
    let result = Element::new("DeleteResult").children(outcomes.into_iter().flatten());
    Ok(result.into_response())
}

/// Deletes one key of a batch, and returns what to report about it.
async fn delete_listed(
    context: &Context,
    object: ObjectIdentifier,
    is_quiet: bool,
) -> S3Result<Option<Element>> {
    let (key, version) = (&object.key, object.version_id.as_deref());
    let expected = Expected {
        tag: object
            .e_tag
            .map_or(Condition::Any, |it| conditions::matching(it.value())),
        size: object.size,
        modified: object.last_modified_time,
    };
    let outcome = match Target::new(&context.client, &context.bucket, key, version) {
        Ok(target) => delete(target, expected).await,
        Err(error) => Err(error),
    };
    let entry = |name: &str| {
        Element::new(name)
            .field("Key", key)
            .optional("VersionId", version)
    };
    match outcome {
        Ok(()) => Ok((!is_quiet).then(|| entry("Deleted"))),
        Err(error) if affects_all_keys(&error) => Err(error),
        Err(error) => {
            let entry = entry("Error").field("Code", error.code().as_str());
            Ok(Some(entry.optional("Message", error.message())))
        }
    }
}

fn affects_all_keys(error: &S3Error) -> bool {
    use S3ErrorCode::{InvalidAccessKeyId, InvalidBucketName, NoSuchBucket};
    matches!(
        error.code(),
        InvalidAccessKeyId | InvalidBucketName | NoSuchBucket
    ) || error.status_code() == Some(StatusCode::SERVICE_UNAVAILABLE)
}

/// A missing object counts as deleted whatever was expected of it, so that a retry succeeds.
async fn delete(target: Target, expected: Expected) -> S3Result<()> {
    let removal = async {
        let condition = condition(&target, expected).await?;
        let slash = if target.key.is_directory() { "/" } else { "" };
        let path = format!("{}{slash}", target.path);
        let removed = target.client.remove_object(&path, condition).await;
        removed.map_err(from_client)
    };
    match removal.await {
        Err(error) if *error.code() != S3ErrorCode::NoSuchKey => Err(error),
        _ => Ok(()),
    }
}

/// The NameNode compares neither sizes nor times, so this finds the version that has them.
async fn condition(target: &Target, expected: Expected) -> S3Result<Condition> {
    if expected.size.is_none() && expected.modified.is_none() {
        return Ok(target.condition(expected.tag));
    }
    let object = target.describe(&ObjectOptions::new()).await?;
    let metadata = object.metadata();
    let seconds = date(metadata.modified()).timestamp().unsigned_abs();
    let modified = Timestamp::from(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
    if matches!(expected.tag, Condition::Matches(tag) if tag != etag(metadata))
        || expected
            .size
            .is_some_and(|it| u64::try_from(it) != Ok(metadata.len()))
        || expected.modified.is_some_and(|it| it != modified)
    {
        Err(conditions::failed())
    } else if metadata.is_dir() {
        Ok(Condition::Exists)
    } else {
        Ok(Condition::Version(metadata.version()))
    }
}
