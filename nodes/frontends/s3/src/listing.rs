//! ListObjects, ListObjectsV2 and ListObjectVersions, which present the same page in three forms.

use crate::bucket;
use crate::context::Context;
use crate::encoding::Encoding;
use crate::error::from_client;
use crate::object::{algorithm_name, date, etag, type_name};
use chrono::SubsecRound;
use data_encoding::BASE64URL_NOPAD;
use hadal_client::{ListKeys, Metadata};
use s3s::dto::{self, CommonPrefix, Object};
use s3s::{S3Result, s3_error};
use std::time::SystemTime;

const KEYS_MAX: i32 = 1_000;
const NULL_VERSION: &str = "null";
const STORAGE_CLASS: &str = "STANDARD";

/// What all three responses have in common.
struct Page {
    encoding: Encoding,
    max_keys: i32,
    /// The request's delimiter, encoded, unless it is empty.
    delimiter: Option<String>,
    objects: Vec<Object>,
    prefixes: Vec<CommonPrefix>,
    /// The last key or prefix, not encoded, if more follow.
    next: Option<String>,
}

impl Page {
    async fn fetch(
        cx: &Context,
        start_after: &str,
        max_keys: Option<i32>,
        with_owners: bool,
    ) -> S3Result<Self> {
        let encoding = Encoding::parse(cx.query.get("encoding-type"))?;
        let max_keys = max_keys.unwrap_or(KEYS_MAX).min(KEYS_MAX);
        let options = ListKeys {
            prefix: cx.query.get("prefix").unwrap_or_default().into(),
            delimiter: cx.query.get("delimiter").unwrap_or_default().into(),
            start_after: start_after.into(),
            limit: usize::try_from(max_keys)
                .map_err(|_| s3_error!(InvalidArgument, "max-keys cannot be negative"))?,
        };
        let path = bucket::name(&cx.bucket)?.path();
        let listed = cx
            .client
            .list_keys(&path, &options)
            .await
            .map_err(from_client)?;
        cx.thread.pace(&cx.user, listed.entries.len()).await;
        let last = listed.entries.last().filter(|_| listed.is_truncated);
        let mut page = Self {
            encoding,
            max_keys,
            delimiter: Some(encoding.apply(options.delimiter)).filter(|it| !it.is_empty()),
            objects: Vec::with_capacity(listed.entries.len()),
            prefixes: Vec::new(),
            next: last.map(|it| it.key.clone()),
        };
        for entry in listed.entries {
            let key = encoding.apply(entry.key);
            match &entry.metadata {
                Some(metadata) => page.objects.push(describe(key, metadata, with_owners)),
                None => page.prefixes.push(CommonPrefix { prefix: Some(key) }),
            }
        }
        Ok(page)
    }
}

fn describe(key: String, metadata: &Metadata, with_owner: bool) -> Object {
    let checksum = metadata.checksum_kind();
    // Clients compare this with `Last-Modified`, which has whole seconds.
    let modified = date(metadata.modified()).trunc_subsecs(0);
    Object {
        key: Some(key),
        size: Some(metadata.len().cast_signed()),
        e_tag: Some(dto::ETag::Strong(etag(metadata).to_string())),
        last_modified: Some(SystemTime::from(modified).into()),
        checksum_algorithm: checksum.map(|it| {
            vec![dto::ChecksumAlgorithm::from_static(algorithm_name(
                it.algorithm,
            ))]
        }),
        checksum_type: checksum.map(|it| dto::ChecksumType::from_static(type_name(it.composite))),
        owner: with_owner.then(|| bucket::owner(metadata.owner())),
        storage_class: Some(dto::ObjectStorageClass::from_static(STORAGE_CLASS)),
        restore_status: None,
    }
}

pub(crate) async fn v1(
    cx: &Context,
    input: dto::ListObjectsInput,
) -> S3Result<dto::ListObjectsOutput> {
    let marker = input.marker.unwrap_or_default();
    let page = Page::fetch(cx, &marker, input.max_keys, true).await?;
    let encoding = page.encoding;
    Ok(dto::ListObjectsOutput {
        name: Some(input.bucket),
        prefix: Some(encoding.apply_minimally(input.prefix.unwrap_or_default())),
        delimiter: page.delimiter,
        marker: Some(encoding.apply(marker)),
        max_keys: Some(page.max_keys),
        encoding_type: input.encoding_type,
        is_truncated: Some(page.next.is_some()),
        next_marker: page.next.map(|it| encoding.apply(it)),
        contents: Some(page.objects),
        common_prefixes: Some(page.prefixes),
        request_charged: None,
    })
}

pub(crate) async fn v2(
    cx: &Context,
    input: dto::ListObjectsV2Input,
) -> S3Result<dto::ListObjectsV2Output> {
    // A token is just the last key, so any gateway can continue the listing.
    let token = input.continuation_token.as_deref().unwrap_or_default();
    let last = BASE64URL_NOPAD
        .decode(token.as_bytes())
        .ok()
        .and_then(|it| String::from_utf8(it).ok());
    let last = last.ok_or_else(|| {
        s3_error!(
            InvalidArgument,
            "The continuation token provided is incorrect"
        )
    })?;
    let after = input
        .start_after
        .as_deref()
        .unwrap_or_default()
        .max(last.as_str());
    let page = Page::fetch(cx, after, input.max_keys, input.fetch_owner == Some(true)).await?;
    let encoding = page.encoding;
    Ok(dto::ListObjectsV2Output {
        name: Some(input.bucket),
        prefix: Some(encoding.apply(input.prefix.unwrap_or_default())),
        delimiter: page.delimiter,
        start_after: input.start_after.map(|it| encoding.apply(it)),
        continuation_token: input.continuation_token,
        max_keys: Some(page.max_keys),
        encoding_type: input.encoding_type,
        key_count: Some((page.objects.len() + page.prefixes.len()) as i32),
        is_truncated: Some(page.next.is_some()),
        next_continuation_token: page.next.map(|it| BASE64URL_NOPAD.encode(it.as_bytes())),
        contents: Some(page.objects),
        common_prefixes: Some(page.prefixes),
        request_charged: None,
    })
}

pub(crate) async fn versions(
    cx: &Context,
    input: dto::ListObjectVersionsInput,
) -> S3Result<dto::ListObjectVersionsOutput> {
    let marker = input.key_marker.unwrap_or_default();
    let version = input.version_id_marker.unwrap_or_default();
    if !version.is_empty() && (version != NULL_VERSION || marker.is_empty()) {
        return Err(s3_error!(
            InvalidArgument,
            "A version-id-marker must be null, and requires a key-marker"
        ));
    }
    let page = Page::fetch(cx, &marker, input.max_keys, true).await?;
    let encoding = page.encoding;
    let versions = page.objects.into_iter().map(|it| dto::ObjectVersion {
        version_id: Some(NULL_VERSION.into()),
        is_latest: Some(true),
        key: it.key,
        size: it.size,
        e_tag: it.e_tag,
        last_modified: it.last_modified,
        checksum_algorithm: it.checksum_algorithm,
        checksum_type: it.checksum_type,
        owner: it.owner,
        storage_class: Some(dto::ObjectVersionStorageClass::from_static(STORAGE_CLASS)),
        restore_status: None,
    });
    Ok(dto::ListObjectVersionsOutput {
        name: Some(input.bucket),
        prefix: Some(encoding.apply(input.prefix.unwrap_or_default())),
        delimiter: page.delimiter,
        key_marker: Some(encoding.apply(marker)),
        version_id_marker: Some(version),
        max_keys: Some(page.max_keys),
        encoding_type: input.encoding_type,
        is_truncated: Some(page.next.is_some()),
        next_version_id_marker: page.next.is_some().then(|| NULL_VERSION.into()),
        next_key_marker: page.next.map(|it| encoding.apply(it)),
        versions: Some(versions.collect()),
        common_prefixes: Some(page.prefixes),
        delete_markers: None,
        request_charged: None,
    })
}
