//! CompleteMultipartUpload.

use super::checksum::{self, algorithm_name, type_name};
use super::request::{Headers, Request};
use super::response::{Response, keep_alive, quoted};
use super::{conditions, multipart, payload};
use crate::error::from_client;
use hadal_client::{Checksum, ChecksumKind, CompleteOptions, ETag, PartInfo, PartList, Reason};
use s3s::xml::{DeError, DeResult, Deserialize, DeserializeContent, Deserializer};
use s3s::{S3Error, S3Result, s3_error};

/// S3's minimum for each part but the last, in bytes.
const PART_LEN_MIN: u64 = 5 << 20;

pub(super) async fn complete(request: Request) -> S3Result<Response> {
    // This operation's checksum headers describe the object instead of the body.
    payload::verify_document_md5(&request)?;
    let target = request.target()?;
    let condition = conditions::for_write(&request.headers)?;
    let manifest: Manifest = request.document()?;
    let upload = multipart::upload(&request).await?;
    let (tags, checksum) = match upload.list_parts(0, u32::MAX).await {
        Ok(uploaded) => (
            manifest.tags()?,
            check(&request.headers, &manifest, &uploaded).await?,
        ),
        // This may be a repeated request, whose result the NameNode still knows.
        Err(error) if error.reason() == Some(Reason::NoSuchUpload) => {
            (manifest.tags().map_err(|_| from_client(error))?, None)
        }
        Err(error) => return Err(from_client(error)),
    };
    let options = CompleteOptions::new()
        .condition(condition)
        .checksum(checksum.clone())
        .min_part_len(PART_LEN_MIN);
    let result = multipart::result("CompleteMultipartUploadResult", &request)
        .field("Location", request.url());
    // In an encryption zone, this copies the parts.
    keep_alive(&request.context.progress, async move {
        let published = upload.complete(&tags, &options).await;
        let etag = published.map_err(from_client)?.etag();
        let checksum = match checksum {
            Some(checksum) => Some(checksum),
            // The upload has succeeded, even if its object is gone by now.
            None => match target.client.object(&target.path).await {
                Ok(object) if object.metadata().etag() == etag => object.checksum().cloned(),
                _ => None,
            },
        };
        let checksum = checksum::elements(checksum.as_ref(), etag.parts());
        Ok(result.field("ETag", quoted(etag)).children(checksum))
    })
    .await
}

/// Compares what a request says with what was uploaded, and returns the object's checksum. The
/// NameNode compares the tags again, in case a part is replaced meanwhile.
async fn check(
    headers: &Headers,
    manifest: &Manifest,
    uploaded: &PartList,
) -> S3Result<Option<Checksum>> {
    let claimed = claimed_checksum(headers, manifest.0.len())?;
    let kind = uploaded.upload.checksum.unwrap_or(checksum::DEFAULT);
    if checksum::requests_composite(headers)?.is_some_and(|it| it != kind.composite) {
        let expected = type_name(kind.composite);
        return Err(s3_error!(
            InvalidRequest,
            "The checksum type must be {expected}, as when the upload was created."
        ));
    }
    let mut parts = Vec::new();
    for listed in &manifest.0 {
        let part = listed.find_in(&uploaded.parts)?;
        listed.check_checksum(part, uploaded.upload.checksum)?;
        parts.push((part.len, part.checksum.clone()));
    }
    let len: u64 = parts.iter().map(|it| it.0).sum();
    if let Some(size) = headers.get("x-amz-mp-object-size")
        && size.parse() != Ok(len)
    {
        return Err(s3_error!(
            InvalidRequest,
            "x-amz-mp-object-size is {size}, but the parts have {len} bytes."
        ));
    }
    // Combining thousands of CRCs would stall this thread's other connections.
    let combined = tokio::task::spawn_blocking(move || checksum::combine(kind, parts));
    let computed = combined.await.map_err(S3Error::internal_error)?;
    match (&claimed, &computed) {
        (None, _) => {}
        (Some(claimed), Some(computed)) => checksum::verify(claimed, computed)?,
        (Some(_), None) => {
            return Err(s3_error!(
                InvalidRequest,
                "The checksum cannot be verified, because some parts have none."
            ));
        }
    }
    Ok(computed)
}

/// Returns the checksum that a request gives for the object. It may end with the number of parts.
fn claimed_checksum(headers: &Headers, parts: usize) -> S3Result<Option<Checksum>> {
    let Some((algorithm, text)) = checksum::in_headers(headers)? else {
        return Ok(None);
    };
    let text = text.strip_suffix(&format!("-{parts}")).unwrap_or(text);
    checksum::decode(algorithm, text).map(Some)
}

/// The request's body, which lists at least one part.
struct Manifest(Vec<ListedPart>);

impl Manifest {
    /// Returns each part's number and MD5.
    fn tags(&self) -> S3Result<Vec<(u16, [u8; 16])>> {
        if !self.0.is_sorted_by(|a, b| a.number < b.number) {
            return Err(s3_error!(
                InvalidPartOrder,
                "The parts must be listed once each, by ascending number."
            ));
        }
        self.0.iter().map(ListedPart::tag).collect()
    }
}

impl<'xml> Deserialize<'xml> for Manifest {
    fn deserialize(parser: &mut Deserializer<'xml>) -> DeResult<Self> {
        let parts =
            parser.named_element("CompleteMultipartUpload", |it| it.list_content("Part"))?;
        if parts.is_empty() {
            Err(DeError::MissingField)
        } else {
            Ok(Self(parts))
        }
    }
}

struct ListedPart {
    number: i32,
    etag: String,
    /// The algorithm's name and the value.
    checksums: Vec<(String, String)>,
}

impl ListedPart {
    fn tag(&self) -> S3Result<(u16, [u8; 16])> {
        let number = self.number;
        if number < 1 {
            return Err(s3_error!(
                InvalidArgument,
                "Part numbers start at 1, but the request lists {number}."
            ));
        }
        let md5 = ETag::parse(self.etag.trim()).and_then(ETag::md5);
        u16::try_from(number)
            .ok()
            .zip(md5)
            .ok_or_else(|| self.mismatch("ETag"))
    }

    fn find_in<'a>(&self, parts: &'a [PartInfo]) -> S3Result<&'a PartInfo> {
        let index = parts.binary_search_by_key(&self.tag()?, |it| (it.number, it.md5));
        Ok(&parts[index.map_err(|_| self.mismatch("ETag"))?])
    }

    /// `kind` is the checksum that the upload was created with.
    fn check_checksum(&self, part: &PartInfo, kind: Option<ChecksumKind>) -> S3Result<()> {
        let number = self.number;
        let invalid = || {
            s3_error!(
                InvalidArgument,
                "Part {number} has a malformed checksum, or more than one."
            )
        };
        let claimed = match (&self.checksums[..], kind) {
            ([], Some(kind)) if kind.composite => {
                let name = algorithm_name(kind.algorithm);
                return Err(s3_error!(
                    InvalidRequest,
                    "The request must list each part's {name}, but has none for part {number}."
                ));
            }
            ([], _) => return Ok(()),
            ([(name, text)], _) => {
                checksum::decode(checksum::parse_algorithm(name)?, text).map_err(|_| invalid())?
            }
            _ => return Err(invalid()),
        };
        match &part.checksum {
            Some(stored) if *stored == claimed => Ok(()),
            Some(stored) if stored.algorithm != claimed.algorithm => match kind {
                Some(_) => checksum::verify(&claimed, stored),
                // SDKs add their own checksum to each part, which was verified but not stored.
                None => Ok(()),
            },
            _ => Err(self.mismatch("checksum")),
        }
    }

    fn mismatch(&self, what: &str) -> S3Error {
        let number = self.number;
        s3_error!(
            InvalidPart,
            "The upload has no part {number} with the specified {what}."
        )
    }
}

impl<'xml> DeserializeContent<'xml> for ListedPart {
    fn deserialize_content(parser: &mut Deserializer<'xml>) -> DeResult<Self> {
        let (mut number, mut etag, mut checksums) = (None, None, Vec::new());
        parser.for_each_element(|parser, name| {
            let text: String = parser.content()?;
            match (name, name.strip_prefix(b"Checksum")) {
                (b"PartNumber", _) => number = text.trim().parse().ok(),
                (b"ETag", _) => etag = Some(text),
                (_, Some(_)) if text.is_empty() => {}
                (_, Some(name)) => checksums.push((String::from_utf8_lossy(name).into(), text)),
                (_, None) => return Err(DeError::UnexpectedTagName),
            }
            Ok(())
        })?;
        let (number, etag) = number.zip(etag).ok_or(DeError::MissingField)?;
        Ok(Self {
            number,
            etag,
            checksums,
        })
    }
}
