//! S3's checksums: how they are named, computed and combined.

use super::request::Headers;
use super::response::{Element, set};
use aws_lc_rs::digest;
use crc_fast::CrcAlgorithm;
use data_encoding::BASE64;
use hadal_client::{Checksum, ChecksumAlgorithm as Algorithm, ChecksumKind};
use hyper::HeaderMap;
use md5::{Digest, Md5};
use s3s::{S3Result, s3_error};
use xxhash_rust::{xxh3::Xxh3, xxh64::Xxh64};

/// The checksum that S3 gives an object whose writer chose none.
pub(super) const DEFAULT: ChecksumKind = ChecksumKind {
    algorithm: Algorithm::Crc64Nvme,
    composite: false,
};
pub(super) const HEADER_PREFIX: &str = "x-amz-checksum-";
pub(super) const ALGORITHM_HEADER: &str = "x-amz-checksum-algorithm";
pub(super) const TYPE_HEADER: &str = "x-amz-checksum-type";

pub(crate) fn algorithm_name(algorithm: Algorithm) -> &'static str {
    match algorithm {
        Algorithm::Crc32 => "CRC32",
        Algorithm::Crc32c => "CRC32C",
        Algorithm::Crc64Nvme => "CRC64NVME",
        Algorithm::Sha1 => "SHA1",
        Algorithm::Sha256 => "SHA256",
        Algorithm::Sha512 => "SHA512",
        Algorithm::Md5 => "MD5",
        Algorithm::XxHash64 => "XXHASH64",
        Algorithm::XxHash3 => "XXHASH3",
        Algorithm::XxHash128 => "XXHASH128",
    }
}

pub(crate) fn type_name(composite: bool) -> &'static str {
    if composite {
        "COMPOSITE"
    } else {
        "FULL_OBJECT"
    }
}

pub(super) fn header_name(algorithm: Algorithm) -> String {
    [HEADER_PREFIX, algorithm_name(algorithm)]
        .concat()
        .to_ascii_lowercase()
}

pub(super) fn parse_algorithm(name: &str) -> S3Result<Algorithm> {
    let is_named = |it: &Algorithm| algorithm_name(*it).eq_ignore_ascii_case(name);
    Algorithm::ALL.into_iter().find(is_named).ok_or_else(|| {
        let known = Algorithm::ALL.map(algorithm_name).join(", ");
        s3_error!(
            InvalidRequest,
            "The checksum algorithm {name:?} is not one of {known}."
        )
    })
}

pub(super) fn requested_algorithm(headers: &Headers) -> S3Result<Option<Algorithm>> {
    headers
        .get(ALGORITHM_HEADER)
        .map(parse_algorithm)
        .transpose()
}

/// Returns whether a request asks for a composite checksum, if it names a type at all.
pub(super) fn requests_composite(headers: &Headers) -> S3Result<Option<bool>> {
    match headers.get(TYPE_HEADER) {
        None => Ok(None),
        Some(name) if name.eq_ignore_ascii_case(type_name(true)) => Ok(Some(true)),
        Some(name) if name.eq_ignore_ascii_case(type_name(false)) => Ok(Some(false)),
        Some(name) => Err(s3_error!(
            InvalidRequest,
            "{TYPE_HEADER} must be COMPOSITE or FULL_OBJECT, but is {name:?}."
        )),
    }
}

/// Returns the checksum that a new multipart upload asks for.
pub(super) fn requested_kind(headers: &Headers) -> S3Result<Option<ChecksumKind>> {
    let (algorithm, composite) = match (requested_algorithm(headers)?, requests_composite(headers)?)
    {
        (Some(algorithm), composite) => (algorithm, composite),
        (None, None) => return Ok(None),
        (None, Some(_)) => {
            return Err(s3_error!(
                InvalidRequest,
                "{TYPE_HEADER} requires {ALGORITHM_HEADER}."
            ));
        }
    };
    let may_be_composite = algorithm != Algorithm::Crc64Nvme;
    let composite = composite.unwrap_or(may_be_composite);
    if (composite && !may_be_composite) || (!composite && crc(algorithm).is_none()) {
        let (kind, algorithm) = (type_name(composite), algorithm_name(algorithm));
        return Err(s3_error!(
            InvalidRequest,
            "The {kind} checksum type cannot be used with {algorithm}."
        ));
    }
    Ok(Some(ChecksumKind {
        algorithm,
        composite,
    }))
}

/// Returns the algorithm and the text of the checksum in a request's headers.
pub(super) fn in_headers(headers: &Headers) -> S3Result<Option<(Algorithm, &str)>> {
    let all = headers.with_prefix(HEADER_PREFIX);
    let mut values = all.filter(|it| !matches!(it.0, "algorithm" | "mode" | "type"));
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some((name, text)), None) => Ok(Some((parse_algorithm(name)?, text))),
        _ => Err(s3_error!(
            InvalidRequest,
            "A request can have only one checksum header."
        )),
    }
}

pub(super) fn decode(algorithm: Algorithm, text: &str) -> S3Result<Checksum> {
    let (name, width) = (algorithm_name(algorithm), algorithm.width());
    match BASE64.decode(text.as_bytes()) {
        Ok(value) if value.len() == width => Ok(Checksum {
            algorithm,
            composite: false,
            value,
        }),
        _ => Err(s3_error!(
            InvalidRequest,
            "The {name} checksum must be {width} bytes in Base64, but is {text:?}."
        )),
    }
}

/// `parts` is the number of parts that a composite checksum covers, or 0 to leave it out.
fn encode(checksum: &Checksum, parts: u16) -> String {
    let text = BASE64.encode(&checksum.value);
    if checksum.composite && parts > 0 {
        format!("{text}-{parts}")
    } else {
        text
    }
}

pub(super) fn set_header(headers: &mut HeaderMap, checksum: &Checksum, parts: u16) {
    set(
        headers,
        &header_name(checksum.algorithm),
        encode(checksum, parts),
    );
}

pub(super) fn element(checksum: &Checksum, parts: u16) -> Element {
    let name = ["Checksum", algorithm_name(checksum.algorithm)].concat();
    Element::leaf(&name, encode(checksum, parts))
}

/// Describes an object's checksum and its type.
pub(super) fn elements(checksum: Option<&Checksum>, parts: u16) -> Vec<Element> {
    checksum.map_or_else(Vec::new, |it| {
        vec![
            element(it, parts),
            Element::leaf("ChecksumType", type_name(it.composite)),
        ]
    })
}

pub(super) fn verify(claimed: &Checksum, computed: &Checksum) -> S3Result<()> {
    if (claimed.algorithm, &claimed.value) == (computed.algorithm, &computed.value) {
        return Ok(());
    }
    let show = |it: &Checksum| {
        format!(
            "{} {}",
            algorithm_name(it.algorithm),
            BASE64.encode(&it.value)
        )
    };
    let (claimed, computed) = (show(claimed), show(computed));
    Err(s3_error!(
        BadDigest,
        "The request specifies {claimed}, but the data has {computed}."
    ))
}

fn crc(algorithm: Algorithm) -> Option<CrcAlgorithm> {
    match algorithm {
        Algorithm::Crc32 => Some(CrcAlgorithm::Crc32IsoHdlc),
        Algorithm::Crc32c => Some(CrcAlgorithm::Crc32Iscsi),
        Algorithm::Crc64Nvme => Some(CrcAlgorithm::Crc64Nvme),
        _ => None,
    }
}

fn crc_bytes(algorithm: Algorithm, crc: u64) -> Vec<u8> {
    crc.to_be_bytes()[8 - algorithm.width()..].into()
}

/// Computes an object's checksum from the length and checksum of each part. Returns `None` if they
/// do not determine it, which takes a writer other than a gateway.
pub(super) fn combine(kind: ChecksumKind, parts: Vec<(u64, Option<Checksum>)>) -> Option<Checksum> {
    let ChecksumKind {
        algorithm,
        composite,
    } = kind;
    let (mut hasher, mut whole) = (Hasher::new(algorithm), 0);
    for (len, checksum) in parts {
        let value = checksum.filter(|it| it.algorithm == algorithm)?.value;
        if composite {
            hasher.update(&value);
        } else if len > 0 {
            let part = value.iter().fold(0, |crc, it| (crc << 8) | u64::from(*it));
            whole = crc_fast::checksum_combine(crc(algorithm)?, whole, part, len);
        }
    }
    let value = if composite {
        hasher.finish().value
    } else {
        crc(algorithm).map(|_| crc_bytes(algorithm, whole))?
    };
    Some(Checksum {
        algorithm,
        composite,
        value,
    })
}

pub(super) struct Hasher {
    algorithm: Algorithm,
    state: HashState,
}

enum HashState {
    Crc(Box<crc_fast::Digest>),
    Sha(digest::Context),
    Md5(Md5),
    XxHash64(Xxh64),
    XxHash3(Box<Xxh3>),
    XxHash128(Box<Xxh3>),
}

impl Hasher {
    pub(super) fn new(algorithm: Algorithm) -> Self {
        let sha = |function| HashState::Sha(digest::Context::new(function));
        let state = match algorithm {
            Algorithm::Crc32 | Algorithm::Crc32c | Algorithm::Crc64Nvme => {
                let crc = crc(algorithm).expect("these are the CRCs");
                HashState::Crc(Box::new(crc_fast::Digest::new(crc)))
            }
            Algorithm::Sha1 => sha(&digest::SHA1_FOR_LEGACY_USE_ONLY),
            Algorithm::Sha256 => sha(&digest::SHA256),
            Algorithm::Sha512 => sha(&digest::SHA512),
            Algorithm::Md5 => HashState::Md5(Md5::new()),
            Algorithm::XxHash64 => HashState::XxHash64(Xxh64::new(0)),
            Algorithm::XxHash3 => HashState::XxHash3(Box::default()),
            Algorithm::XxHash128 => HashState::XxHash128(Box::default()),
        };
        Self { algorithm, state }
    }

    pub(super) fn update(&mut self, data: &[u8]) {
        match &mut self.state {
            HashState::Crc(it) => it.update(data),
            HashState::Sha(it) => it.update(data),
            HashState::Md5(it) => it.update(data),
            HashState::XxHash64(it) => it.update(data),
            HashState::XxHash3(it) | HashState::XxHash128(it) => it.update(data),
        }
    }

    pub(super) fn finish(self) -> Checksum {
        let value = match self.state {
            HashState::Crc(it) => crc_bytes(self.algorithm, it.finalize()),
            HashState::Sha(it) => it.finish().as_ref().into(),
            HashState::Md5(it) => it.finalize().to_vec(),
            HashState::XxHash64(it) => it.digest().to_be_bytes().into(),
            HashState::XxHash3(it) => it.digest().to_be_bytes().into(),
            HashState::XxHash128(it) => it.digest128().to_be_bytes().into(),
        };
        Checksum {
            algorithm: self.algorithm,
            composite: false,
            value,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(algorithm: Algorithm, data: &str) -> Checksum {
        let mut hasher = Hasher::new(algorithm);
        data.as_bytes().chunks(3).for_each(|it| hasher.update(it));
        hasher.finish()
    }

    #[test]
    fn every_algorithm_computes_its_known_value() {
        let starts = [
            ("crc32", "MSpqpg=="),
            ("crc32c", "5if0QQ=="),
            ("crc64nvme", "SmzZ/LTp1CA="),
            ("sha1", "L7XhNBn8iSRo"),
            ("sha256", "fRpUEnsiJQL1"),
            ("sha512", "1xakGIVptoqx"),
            ("md5", "esZsDxSN6VGb"),
            ("xxhash64", "GGCUDikCgi0="),
            ("xxhash3", "WkDcP9RMBS8="),
            ("xxhash128", "Kq/YOGmlnDE/"),
        ];
        for (name, start) in starts {
            let checksum = hash(parse_algorithm(name).unwrap(), "abcdefg");
            let text = encode(&checksum, 0);
            assert!(text.starts_with(start), "{name}: {text}");
            assert_eq!(decode(checksum.algorithm, &text).unwrap(), checksum);
        }
    }

    #[test]
    fn crcs_of_parts_combine_to_the_crc_of_the_object() {
        let parts = ["uneven ", "parts", ""];
        for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme] {
            let whole = hash(algorithm, &parts.concat());
            let parts = parts.map(|it| (it.len() as u64, Some(hash(algorithm, it))));
            assert_eq!(combine(whole.kind(), parts.into()), Some(whole));
        }
    }
}
