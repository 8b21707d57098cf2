//! Checks a file of frozen encodings. The namesystem's tests use this module too.
//!
//! A sample is a line with a type, the first and last format versions that it applies to, and the
//! bytes in hex, which must never change. The indented line below each sample shows what it decodes
//! to, which reveals reordered fields. It may lack fields that were added later. After you rename a
//! field, refresh those lines with `UPDATE_EXPECT=1`.
//!
//! If `FREEZE_FORMAT` is also set to [`NEWEST`], the samples of that version are
//! generated again, which is allowed only until it is released.

extern crate alloc;
extern crate std;

use alloc::{collections::BTreeMap, format, string::String, vec, vec::Vec};
use bytes::Bytes;
use core::fmt::Debug;
use data_encoding::HEXLOWER;
use hadal_proto::{DecodeError, Input, Wire, encode};
use hadal_types::FormatVersion;

/// The newest frozen version. Each of its variants must have a sample.
const NEWEST: u16 = 9;

pub(crate) type RoundTrip = fn(&mut Input) -> Result<(String, Bytes), DecodeError>;

/// Returns a description of the value at the start of `input`, and its new encoding.
pub(crate) fn round_trip<T: Wire + Debug>(
    input: &mut Input,
) -> Result<(String, Bytes), DecodeError> {
    let value = T::decode(input)?;
    Ok((format!("{value:?}"), encode(&value, input.version())))
}

fn input(bytes: &[u8], version: u16) -> Input {
    Input::new(Bytes::copy_from_slice(bytes), FormatVersion(version))
}

struct Sample<'a> {
    name: &'a str,
    check: RoundTrip,
    first: u16,
    last: u16,
    bytes: Vec<u8>,
}

impl<'a> Sample<'a> {
    fn parse(line: &'a str, types: &[(&str, RoundTrip)]) -> Self {
        let words: Vec<_> = line.split(' ').collect();
        let [name, first, last, hex] = words[..] else {
            panic!("malformed sample: {line}");
        };
        Self {
            name,
            check: types.iter().find(|it| it.0 == name).expect(line).1,
            first: first.parse().unwrap(),
            last: last.parse().unwrap(),
            bytes: HEXLOWER.decode(hex.as_bytes()).unwrap(),
        }
    }

    fn round_trip(&self, version: u16) -> Result<(String, Bytes), DecodeError> {
        (self.check)(&mut input(&self.bytes, version))
    }
}

/// Returns the tag of each variant of an enum, or a single empty prefix for a struct.
fn prefixes(name: &str, check: RoundTrip) -> Vec<Vec<u8>> {
    let is_unknown = |tag: &[u8]| match check(&mut input(tag, NEWEST)) {
        Err(DecodeError::UnknownTag { what, .. }) => name.rsplit(':').next() == Some(what),
        _ => false,
    };
    let tags = (0..=u8::MAX).map(|tag| vec![tag]);
    let tags: Vec<_> = tags.filter(|it| !is_unknown(it)).collect();
    if tags.len() == 256 {
        vec![vec![]]
    } else {
        tags
    }
}

/// Makes up a value in which every option is set and every list has one element. It starts as a run
/// of letters, and whatever the decoder rejects is replaced.
fn generate(prefix: &[u8], check: RoundTrip) -> Vec<u8> {
    let text = |it: &str| encode(&String::from(it), FormatVersion(NEWEST)).to_vec();
    let mut bytes = prefix.to_vec();
    bytes.extend((b'a'..=b'w').cycle().take(1 << 14));
    loop {
        let mut input = input(&bytes, NEWEST);
        let (rejected, replacement) = match check(&mut input) {
            Ok((_, encoded)) => return encoded.to_vec(),
            Err(DecodeError::TooLong { .. }) => (4, vec![1, 0, 0, 0]),
            Err(DecodeError::UnknownTag { tag, .. }) => (1, vec![tag.wrapping_sub(1)]),
            Err(DecodeError::Invalid { what }) => match what {
                "bool" => (1, vec![1]),
                "address" | "HTTP address" => (5, text("10.0.0.1:2")),
                "DataNode state" => (5, text("live")),
                "erasure coding policy" => (8, vec![0, 1, 6, 3, 0, 0, 16, 0]),
                "user shares" => (4, vec![200, 0, 1, 50]),
                _ => panic!("add a valid {what} here"),
            },
            Err(error) => panic!("{error}"),
        };
        let end = bytes.len() - input.remaining();
        bytes.splice(end - rejected..end, replacement);
    }
}

/// Returns the indented lines below each sample.
fn descriptions(file: &str) -> BTreeMap<&str, Vec<&str>> {
    let (mut found, mut sample) = (BTreeMap::<_, Vec<_>>::new(), "");
    for line in file.lines() {
        match line.strip_prefix("  ") {
            Some(description) => found.entry(sample).or_default().push(description),
            None => sample = line,
        }
    }
    found
}

/// Returns whether `new` has all names and values of `old`, in the same order. The round trip has
/// already shown that the additional fields take no bytes.
fn only_adds_fields(old: &str, new: &str) -> bool {
    let mut new = new.split([' ', ',']);
    old.split([' ', ','])
        .all(|word| word.is_empty() || new.any(|it| it == word))
}

/// Checks that every sample round-trips, and returns the text that `file` should have.
pub(crate) fn decode_all(file: &str, types: &[(&str, RoundTrip)]) -> String {
    let lines = file.lines().filter(|line| !line.starts_with(' '));
    let mut samples: Vec<_> = lines.map(|line| Sample::parse(line, types)).collect();
    let is_freezing = std::env::var("FREEZE_FORMAT").is_ok_and(|it| it.parse() == Ok(NEWEST));
    if is_freezing {
        samples.retain(|it| it.first < NEWEST);
        for it in samples.iter_mut().filter(|it| it.last >= NEWEST - 1) {
            let is_same = it.round_trip(NEWEST) == it.round_trip(NEWEST - 1);
            it.last = if is_same { NEWEST } else { NEWEST - 1 };
        }
    }
    for &(name, check) in types {
        for prefix in prefixes(name, check) {
            let covers = |it: &Sample<'_>| {
                it.name == name && it.last == NEWEST && it.bytes.starts_with(&prefix)
            };
            if !samples.iter().any(covers) {
                assert!(
                    is_freezing,
                    "{name} {prefix:?} is new, but version {NEWEST} is frozen"
                );
                let bytes = generate(&prefix, check);
                samples.push(Sample {
                    name,
                    check,
                    first: NEWEST,
                    last: NEWEST,
                    bytes,
                });
            }
        }
    }

    let descriptions = descriptions(if is_freezing { "" } else { file });
    let mut lines = Vec::new();
    for it in samples {
        let line = format!(
            "{} {} {} {}\n",
            it.name,
            it.first,
            it.last,
            HEXLOWER.encode(&it.bytes)
        );
        lines.push(line.clone());
        for version in it.first..=it.last {
            let (value, encoded) = it.round_trip(version).expect(&line);
            assert_eq!(encoded, it.bytes, "version {version} of {line}");
            let recorded = descriptions.get(line.trim_end()).into_iter().flatten();
            let kept = recorded.copied().find(|it| only_adds_fields(it, &value));
            lines.push(format!("  {}\n", kept.unwrap_or(&value)));
        }
    }
    lines.dedup();
    lines.concat()
}
