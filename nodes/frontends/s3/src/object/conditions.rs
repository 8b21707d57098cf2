//! The `If-*` headers.

use super::request::Headers;
use super::response::{date, http_date};
use chrono::DateTime;
use hadal_client::{Condition, ETag, Metadata};
use s3s::{S3Error, S3Result, s3_error};
use std::time::SystemTime;

pub(super) fn failed() -> S3Error {
    s3_error!(
        PreconditionFailed,
        "At least one of the pre-conditions you specified did not hold"
    )
}

/// Returns an HTTP date in seconds since the Unix epoch.
fn parse_date(text: &str) -> Option<i64> {
    let date = DateTime::parse_from_rfc2822(text).or_else(|_| DateTime::parse_from_rfc3339(text));
    date.ok().map(|it| it.timestamp())
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Proceed,
    NotModified,
    Failed,
}

/// Returns the time since which an object has not changed. An open file has none, because a flush
/// does not update its modification time.
pub(super) fn unchanged_since(metadata: &Metadata) -> Option<SystemTime> {
    (!metadata.is_being_written()).then(|| metadata.modified())
}

/// Evaluates the conditions of a read, whose names start with `prefix`. As RFC 9110 specifies, a
/// tag takes precedence over the corresponding date, and an invalid date is no condition.
pub(super) fn evaluate(
    headers: &Headers,
    prefix: &'static str,
    etag: ETag,
    modified: Option<SystemTime>,
) -> Verdict {
    let get = |name: &str| Some(headers.with_prefix(prefix).find(|it| it.0 == name)?.1);
    let lists_tag = |name: &str, weak_prefix: &str| {
        let tags = get(name)?.split(',').map(str::trim);
        let mut tags = tags.map(|it| it.strip_prefix(weak_prefix).unwrap_or(it));
        Some(tags.any(|it| it == "*" || ETag::parse(it) == Some(etag)))
    };
    let is_unchanged = |name: &str| {
        let since = parse_date(get(name)?)?;
        Some(modified.is_some_and(|it| since >= date(it).timestamp()))
    };
    if lists_tag("match", "").or(is_unchanged("unmodified-since")) == Some(false) {
        Verdict::Failed
    } else if lists_tag("none-match", "W/").or(is_unchanged("modified-since")) == Some(true) {
        Verdict::NotModified
    } else {
        Verdict::Proceed
    }
}

/// Returns `false` if `If-Range` asks for the whole object because it has changed.
pub(super) fn range_applies(headers: &Headers, etag: ETag, modified: Option<SystemTime>) -> bool {
    let is_current = |it: &str| {
        ETag::parse(it) == Some(etag) || modified.is_some_and(|time| it == http_date(time))
    };
    headers.get("if-range").is_none_or(is_current)
}

/// Returns the condition of a write, which the NameNode evaluates.
pub(super) fn for_write(headers: &Headers) -> S3Result<Condition> {
    match (headers.get("if-match"), headers.get("if-none-match")) {
        (None, None) => Ok(Condition::Any),
        (None, Some("*")) => Ok(Condition::Absent),
        (Some(tag), None) if !tag.contains(',') => Ok(matching(tag)),
        _ => Err(s3_error!(
            NotImplemented,
            "A write supports either If-Match with one tag, or If-None-Match with *."
        )),
    }
}

pub(super) fn matching(tag: &str) -> Condition {
    match tag {
        "*" => Condition::Exists,
        _ => Condition::matching(tag),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn tags_take_precedence_over_dates() {
        let etag = ETag::from_md5([7; 16]);
        let modified = SystemTime::UNIX_EPOCH + Duration::from_millis(5900);
        let (same, earlier) = (http_date(modified), http_date(SystemTime::UNIX_EPOCH));
        let (list, weak) = (format!("\"other\", \"{etag}\""), format!("W/\"{etag}\""));
        let verdict =
            |pairs: &[(&str, &str)]| evaluate(&Headers::of(pairs), "", etag, Some(modified));
        use Verdict::*;
        assert_eq!(verdict(&[("match", &weak)]), Failed);
        assert_eq!(verdict(&[("none-match", &weak)]), NotModified);
        assert_eq!(verdict(&[("unmodified-since", &earlier)]), Failed);
        assert_eq!(verdict(&[("unmodified-since", &same)]), Proceed);
        assert_eq!(verdict(&[("modified-since", &same)]), NotModified);
        assert_eq!(verdict(&[("modified-since", "never")]), Proceed);
        assert_eq!(
            verdict(&[("match", &list), ("unmodified-since", &earlier)]),
            Proceed
        );
        assert_eq!(
            verdict(&[("none-match", "x"), ("modified-since", &same)]),
            Proceed
        );
        assert_eq!(verdict(&[("match", "x"), ("none-match", "*")]), Failed);
    }
}
