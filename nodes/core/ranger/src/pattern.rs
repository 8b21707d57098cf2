//! The syntax of a policy's paths. A compiled pattern is UTF-8 text in which four bytes that UTF-8
//! never uses stand for the placeholders.

use crate::policy::Request;
use alloc::vec::Vec;
use hadal_proto::key::shown_name;

/// `*`, which matches any text, including slashes.
pub(crate) const ANY: u8 = 0xff;
/// `?`, which matches one UTF-16 code unit, including a slash.
const ONE: u8 = 0xfe;
const USER: u8 = 0xfd;
pub(crate) const OWNER: u8 = 0xfc;

/// Bounds the recursion of a match.
const PLACEHOLDERS_MAX: usize = 64;

pub(crate) fn is_placeholder(symbol: u8) -> bool {
    symbol >= OWNER
}

/// Compiles a path, or returns the feature that is not supported.
pub(crate) fn compile(text: &str, is_recursive: bool) -> Result<Vec<u8>, &'static str> {
    if text.contains("${{") {
        return Err("an expression");
    }
    // A policy may spell a colon either way. Requests are normalized to match.
    let text = shown_name(text);
    let mut pattern = Vec::new();
    let mut rest = text.as_bytes();
    while let [first, tail @ ..] = rest {
        let (symbol, length) = match (*first, tail) {
            (b'\\', [escaped @ (b'\\' | b'{'), ..]) => (*escaped, 2),
            (b'{', _) if tail.starts_with(b"USER}") => (USER, "{USER}".len()),
            (b'{', _) if tail.starts_with(b"OWNER}") => (OWNER, "{OWNER}".len()),
            (b'{', _) => return Err("a macro other than {USER} and {OWNER}"),
            (b'*', _) => (ANY, 1),
            (b'?', _) => (ONE, 1),
            (literal, _) => (literal, 1),
        };
        // Ranger's matcher, which comes from Commons IO, reads `*?` as `?`.
        if matches!(symbol, ANY | ONE) && pattern.last() == Some(&ANY) {
            pattern.pop();
        }
        pattern.push(symbol);
        rest = &rest[length..];
    }
    // So a recursive `/a/` covers everything below `/a`, but not `/a` itself.
    if is_recursive && text.ends_with('/') {
        pattern.push(ANY);
    }
    if pattern.iter().filter(|it| is_placeholder(**it)).count() > PLACEHOLDERS_MAX {
        return Err("this many wildcards and macros");
    }
    Ok(pattern)
}

/// Returns a pattern that covers all that an unsupported path could: its literal start, and `*`.
pub(crate) fn widen(text: &str) -> Vec<u8> {
    let end = text.find(['$', '{', '\\', '*', '?']).unwrap_or(text.len());
    shown_name(&text[..end]).bytes().chain([ANY]).collect()
}

/// Returns why a pattern cannot match any normalized path, for the common mistakes.
pub(crate) fn flaw(pattern: &[u8]) -> Option<&'static str> {
    if !matches!(pattern, [b'/' | ANY | ONE, ..]) {
        Some("does not start with a slash")
    } else if pattern.windows(2).any(|it| it == b"//") {
        Some("has two slashes in a row")
    } else if matches!(pattern, [b'/', .., b'/']) {
        Some("ends with a slash and is not recursive")
    } else {
        None
    }
}

/// Returns the text that a macro stands for. Unlike in Ranger, wildcards in a name are literal.
pub(crate) fn expand<'a>(symbol: u8, request: &Request<'a>) -> Option<&'a [u8]> {
    match symbol {
        USER => Some(request.user.as_bytes()),
        OWNER => Some(request.owner.unwrap_or("{OWNER}").as_bytes()),
        _ => None,
    }
}

/// Matches any symbol but [`ANY`] at the start of `text`, and returns the rest.
pub(crate) fn strip<'a>(symbol: u8, text: &'a [u8], request: &Request<'_>) -> Option<&'a [u8]> {
    debug_assert_ne!(symbol, ANY);
    if symbol != ONE {
        return text.strip_prefix(expand(symbol, request).unwrap_or(&[symbol]));
    }
    let length = match *text.first()? {
        0..=0x7f => 1,
        0xe0..=0xef => 3,
        // A four-byte character is two code units, so each `?` takes half of it.
        _ => 2,
    };
    text.get(length..)
}
