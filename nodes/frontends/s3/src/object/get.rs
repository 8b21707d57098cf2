//! The operations that read an object.

use super::conditions::{self, Verdict};
use super::request::{Request, count, page_size};
use super::response::{self, Element, Response, http_date, quoted, set};
use super::target::etag;
use super::{attributes, checksum};
use crate::error::{self, from_client};
use futures_util::{StreamExt, TryStreamExt, stream};
use hadal_client::{Checksum, Object, ObjectOptions, ObjectPart};
use hyper::{HeaderMap, StatusCode};
use s3s::{S3Result, dto, s3_error};
use std::ops::Range;

const ATTRIBUTES: [&str; 5] = [
    "ETag",
    "Checksum",
    "ObjectParts",
    "StorageClass",
    "ObjectSize",
];

/// The bytes that a request asks for.
#[derive(Clone, Copy)]
enum Selection {
    Whole,
    Range(dto::Range),
    /// Parts are counted from 1, whatever numbers they were uploaded under.
    Part(u16),
}

impl Selection {
    fn parse(request: &Request) -> S3Result<Self> {
        match (request.headers.get("range"), request.query("partNumber")) {
            (None, None) => Ok(Self::Whole),
            // S3 answers a malformed range, or a list of ranges, with the whole object.
            (Some(range), None) => Ok(dto::Range::parse(range).map_or(Self::Whole, Self::Range)),
            (None, Some(_)) => request.part_number().map(Self::Part),
            _ => Err(s3_error!(
                InvalidRequest,
                "A request cannot have both a Range and a partNumber."
            )),
        }
    }

    fn options(self) -> ObjectOptions {
        match self {
            Self::Range(dto::Range::Int { first, .. }) => ObjectOptions::new().offset(first),
            _ => ObjectOptions::new().parts(matches!(self, Self::Part(_))),
        }
    }

    /// Returns the selected bytes, and their checksum if it is known.
    fn apply(self, object: &Object) -> S3Result<(Range<u64>, Option<&Checksum>)> {
        let (len, parts) = (object.metadata().len(), object.parts());
        match self {
            Self::Whole => Ok((0..len, object.checksum())),
            Self::Part(1) if parts.is_empty() => Self::Whole.apply(object),
            Self::Part(number) => {
                let Some([before @ .., part]) = parts.get(..usize::from(number)) else {
                    let last = parts.len().max(1);
                    let message = format!("There is no part {number}. The last one is {last}.");
                    let status = StatusCode::RANGE_NOT_SATISFIABLE;
                    return Err(error::custom(status, "InvalidPartNumber", message));
                };
                let start: u64 = before.iter().map(|it| it.len).sum();
                Ok((start..start + part.len, part.checksum.as_ref()))
            }
            Self::Range(range) => range.check(len).map(|it| (it, None)).map_err(|_| {
                let mut error = s3_error!(InvalidRange, "The requested range is not satisfiable");
                let mut headers = HeaderMap::new();
                set(&mut headers, "content-type", "application/xml");
                set(&mut headers, "content-range", format!("bytes */{len}"));
                error.set_headers(headers);
                error
            }),
        }
    }
}

pub(super) async fn head_object(request: Request) -> S3Result<Response> {
    let selection = Selection::parse(&request)?;
    let object = request.target()?.describe(&selection.options()).await?;
    Ok(respond(&request, &object, selection)?.0)
}

pub(super) async fn get_object(request: Request) -> S3Result<Response> {
    let selection = Selection::parse(&request)?;
    let (object, file) = request.target()?.open(&selection.options()).await?;
    let (mut response, range) = respond(&request, &object, selection)?;
    if let Some(file) = file.filter(|_| !range.is_empty()) {
        let mut chunks = file.relay(range);
        // Once the status has been sent, an error can only close the connection.
        let first = chunks.try_next().await.map_err(from_client)?;
        response.output = response::streamed(stream::iter(first.map(Ok)).chain(chunks));
    }
    Ok(response)
}

/// Returns a response without its body, and the bytes that belong in the body.
fn respond(
    request: &Request,
    object: &Object,
    mut selection: Selection,
) -> S3Result<(Response, Range<u64>)> {
    let metadata = object.metadata();
    let (etag, modified) = (etag(metadata), conditions::unchanged_since(metadata));
    let mut response = response::empty(StatusCode::OK);
    let headers = &mut response.headers;
    set(headers, "etag", quoted(etag));
    set(headers, "last-modified", http_date(metadata.modified()));
    attributes::write(request, object, headers)?;
    match conditions::evaluate(&request.headers, "if-", etag, modified) {
        Verdict::Proceed => {}
        Verdict::Failed => return Err(conditions::failed()),
        Verdict::NotModified => {
            response.status = Some(StatusCode::NOT_MODIFIED);
            return Ok((response, 0..0));
        }
    }

    if !conditions::range_applies(&request.headers, etag, modified) {
        selection = Selection::Whole;
    }
    let (range, checksum) = selection.apply(object)?;
    set(headers, "accept-ranges", "bytes");
    set(headers, "content-length", range.end - range.start);
    // `Content-Range` cannot express an empty range.
    if !matches!(selection, Selection::Whole) && !range.is_empty() {
        let (first, last, len) = (range.start, range.end - 1, metadata.len());
        set(
            headers,
            "content-range",
            format!("bytes {first}-{last}/{len}"),
        );
        response.status = Some(StatusCode::PARTIAL_CONTENT);
    }
    if !object.parts().is_empty() {
        set(headers, "x-amz-mp-parts-count", object.parts().len());
    }
    if wants_checksum(request)?
        && let (Some(selected), Some(whole)) = (checksum, object.checksum())
    {
        checksum::set_header(headers, selected, etag.parts());
        set(
            headers,
            checksum::TYPE_HEADER,
            checksum::type_name(whole.composite),
        );
    }
    Ok((response, range))
}

fn wants_checksum(request: &Request) -> S3Result<bool> {
    match request.headers.get("x-amz-checksum-mode") {
        None => Ok(false),
        Some(mode) if mode.eq_ignore_ascii_case("ENABLED") => Ok(true),
        Some(mode) => Err(s3_error!(
            InvalidRequest,
            "x-amz-checksum-mode must be ENABLED, but is {mode:?}."
        )),
    }
}

pub(super) async fn get_attributes(request: Request) -> S3Result<Response> {
    let names = request.headers.get("x-amz-object-attributes");
    let names = names.unwrap_or_default().split(',').map(str::trim);
    let names: Vec<&str> = names.filter(|it| !it.is_empty()).collect();
    if let Some(name) = names.iter().find(|it| !ATTRIBUTES.contains(it)) {
        return Err(s3_error!(
            InvalidArgument,
            "The attribute {name:?} is not one of {ATTRIBUTES:?}."
        ));
    }
    let [tag, checksum, parts, class, size] = ATTRIBUTES.map(|it| names.contains(&it));
    let options = ObjectOptions::new().parts(parts);
    let object = request.target()?.describe(&options).await?;
    if names.is_empty() {
        return Err(s3_error!(
            InvalidRequest,
            "x-amz-object-attributes must name some of {ATTRIBUTES:?}."
        ));
    }

    let (metadata, etag) = (object.metadata(), etag(object.metadata()));
    let modified = conditions::unchanged_since(metadata);
    match conditions::evaluate(&request.headers, "if-", etag, modified) {
        Verdict::Proceed => {}
        Verdict::Failed => return Err(conditions::failed()),
        Verdict::NotModified => return Ok(response::empty(StatusCode::NOT_MODIFIED)),
    }
    let checksum = object.checksum().filter(|_| checksum);
    // Only in this response does S3 leave the number of parts off a composite checksum.
    let checksum = checksum.map(|it| checksum::elements(Some(it), 0));
    let mut response = Element::new("GetObjectAttributesResponse")
        .optional("ETag", tag.then_some(etag))
        .children(checksum.map(|it| Element::new("Checksum").children(it)))
        .children(page_of_parts(&request, object.parts())?)
        .optional("StorageClass", class.then_some("STANDARD"))
        .optional("ObjectSize", size.then_some(metadata.len()))
        .into_response();
    set(
        &mut response.headers,
        "last-modified",
        http_date(metadata.modified()),
    );
    Ok(response)
}

fn page_of_parts(request: &Request, parts: &[ObjectPart]) -> S3Result<Option<Element>> {
    if parts.is_empty() {
        return Ok(None);
    }
    let (limit, marker) = ("x-amz-max-parts", "x-amz-part-number-marker");
    let limit = page_size(limit, request.headers.get(limit))?;
    let marker = count(marker, request.headers.get(marker))?.unwrap_or(0);
    let rest = &parts[parts.partition_point(|it| u32::from(it.number) <= marker)..];
    let page = &rest[..rest.len().min(limit as usize)];
    let describe = |part: &ObjectPart| {
        Element::new("Part")
            .field("PartNumber", part.number)
            .field("Size", part.len)
            .children(part.checksum.as_ref().map(|it| checksum::element(it, 0)))
    };
    let element = Element::new("ObjectParts")
        .field("PartsCount", parts.len())
        .field("PartNumberMarker", marker)
        .optional("NextPartNumberMarker", page.last().map(|it| it.number))
        .field("MaxParts", limit)
        .field("IsTruncated", page.len() < rest.len())
        .children(page.iter().map(describe));
    Ok(Some(element))
}
