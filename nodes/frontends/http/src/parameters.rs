//! Parses the file path and parameters from a URL, and validates the values using HDFS's rules.

use crate::exception::{ILLEGAL_ARGUMENT, RemoteException};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// The path prefix of the API.
pub const PREFIX: &str = "/webhdfs/v1";
/// The redirect parameter that tells the DataNode which nameservice a request is for.
pub const NAMESERVICE: &str = "namenoderpcaddress";

/// Characters that must be escaped in a URL.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
/// Characters that must be escaped in a URL path.
const ESCAPED_IN_PATHS: &AsciiSet = &ESCAPED.remove(b'/');

/// Extracts the file path from a URL path.
pub fn file_path(url_path: &str) -> Result<String, RemoteException> {
    let path = url_path.strip_prefix(PREFIX).unwrap_or(url_path);
    let path = percent_decode_str(path).decode_utf8().map_err(|_| {
        RemoteException::new(
            ILLEGAL_ARGUMENT,
            format!("the path {path} is not valid UTF-8"),
        )
    })?;
    Ok(format!("/{}", path.strip_prefix('/').unwrap_or(&path)))
}

/// Escapes a file path for use in a URL.
pub fn escape_path(path: &str) -> String {
    utf8_percent_encode(path, ESCAPED_IN_PATHS).to_string()
}

/// A URL's query parameters. Names are stored in lowercase because HDFS treats them as
/// case-insensitive.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Parameters(Vec<(String, String)>);

/// Shows only the names, because a value can be a token or a grant.
impl std::fmt::Debug for Parameters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list()
            .entries(self.0.iter().map(|(name, _)| name))
            .finish()
    }
}

impl Parameters {
    /// Decodes a query string, which fails if it is not valid UTF-8.
    pub fn parse(query: &str) -> Result<Self, RemoteException> {
        let decode = |text: &str| {
            let spaced = text.replace('+', " ");
            let decoded = percent_decode_str(&spaced).decode_utf8();
            decoded.map(String::from).map_err(|_| {
                let message = format!("the parameter {text} is not valid UTF-8");
                RemoteException::new(ILLEGAL_ARGUMENT, message)
            })
        };
        let pairs = query.split('&').filter(|pair| !pair.is_empty());
        let parsed = pairs.map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((decode(name)?.to_ascii_lowercase(), decode(value)?))
        });
        Ok(Self(parsed.collect::<Result<_, RemoteException>>()?))
    }

    /// Returns a parameter's value, or `None` if it is missing or empty.
    pub fn text(&self, name: &str) -> Option<&str> {
        let mut found = self.0.iter().filter(|(key, _)| key == name);
        found
            .next()
            .map(|(_, value)| value.as_str())
            .filter(|value| !value.is_empty())
    }

    /// Returns all values of a repeatable parameter.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        let found = self.0.iter().filter(move |(key, _)| key == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Returns a parameter's value, or an error if it is missing or empty.
    pub fn required(&self, name: &str) -> Result<&str, RemoteException> {
        self.text(name).ok_or_else(|| {
            let message = format!(
                "Required param {name} for op: {} is null or empty",
                self.op()
            );
            RemoteException::new(ILLEGAL_ARGUMENT, message)
        })
    }

    /// Returns the operation name, or `NULL` if it is missing, as HDFS does.
    pub fn op(&self) -> String {
        self.text("op").unwrap_or("NULL").to_ascii_uppercase()
    }

    /// Parses `true` or `false`, in any case.
    pub fn flag(&self, name: &str, default: bool) -> Result<bool, RemoteException> {
        match self.text(name) {
            None => Ok(default),
            Some(value) if value.eq_ignore_ascii_case("true") => Ok(true),
            Some(value) if value.eq_ignore_ascii_case("false") => Ok(false),
            Some(value) => {
                let reason = format!("Failed to parse \"{value}\" to Boolean.");
                Err(RemoteException::parameter(name, reason))
            }
        }
    }

    /// Returns the text of a numeric parameter. Java clients send `null` for a missing value.
    fn digits(&self, name: &str) -> Option<&str> {
        self.text(name).filter(|value| *value != "null")
    }

    /// Parses a number between 0 and `max`, inclusive.
    pub fn number(&self, name: &str, max: u64) -> Result<Option<u64>, RemoteException> {
        let Some(value) = self.digits(name) else {
            return Ok(None);
        };
        match value.parse::<i64>().map(u64::try_from) {
            Ok(Ok(number)) if number <= max => Ok(Some(number)),
            Ok(Ok(_)) => {
                let reason = format!("Invalid parameter range: {name} = {value} > {max}");
                Err(RemoteException::parameter(name, reason))
            }
            Ok(Err(_)) => {
                let reason = format!("Invalid parameter range: {name} = {value} < 0");
                Err(RemoteException::parameter(name, reason))
            }
            Err(_) => {
                let reason = format!("Failed to parse \"{value}\" as a radix-10 long integer.");
                Err(RemoteException::parameter(name, reason))
            }
        }
    }

    /// Parses a time in milliseconds since the Unix epoch. Returns `None` for -1, which leaves the
    /// time unchanged.
    pub fn time(&self, name: &str) -> Result<Option<u64>, RemoteException> {
        match self.digits(name) {
            Some("-1") => Ok(None),
            _ => self.number(name, i64::MAX as u64),
        }
    }

    /// Parses a replication factor up to 32,767.
    pub fn replication(&self) -> Result<Option<u16>, RemoteException> {
        let factor = self.number("replication", i16::MAX as u64)?;
        Ok(factor.map(|factor| u16::try_from(factor).expect("the range was checked above")))
    }

    /// Parses an octal mode up to 1777.
    pub fn permission(&self, name: &str) -> Result<Option<u16>, RemoteException> {
        let Some(value) = self.digits(name) else {
            return Ok(None);
        };
        let bits = u16::from_str_radix(value, 8).map_err(|_| {
            let reason = format!("Failed to parse \"{value}\" as a radix-8 short integer.");
            RemoteException::parameter(name, reason)
        })?;
        if bits > 0o1777 {
            let reason = format!("Invalid parameter range: {name} = {value} > 1777");
            return Err(RemoteException::parameter(name, reason));
        }
        Ok(Some(bits))
    }

    /// Parses a required absolute path.
    pub fn path(&self, name: &str) -> Result<String, RemoteException> {
        absolute(name, self.required(name)?)
    }

    /// Parses a comma-separated list of paths. As in HDFS, trailing commas are ignored, and the
    /// namespace validates the paths.
    pub fn paths(&self, name: &str) -> Result<Vec<String>, RemoteException> {
        let paths = self.required(name)?.trim_end_matches(',').split(',');
        Ok(paths.map(str::to_owned).collect())
    }

    /// Builds a query string from these parameters, omitting those in `omitted` and prepending
    /// those in `extra`.
    pub fn query(&self, omitted: &[&str], extra: &[(&str, &str)]) -> String {
        let escape = |text: &str| utf8_percent_encode(text, ESCAPED).to_string();
        let kept = self.0.iter().map(|(name, value)| (&**name, &**value));
        let kept = kept.filter(|(name, _)| {
            !omitted.contains(name) && extra.iter().all(|(key, _)| key != name)
        });
        let pairs = extra.iter().copied().chain(kept);
        let pairs: Vec<String> = pairs
            .map(|(name, value)| format!("{}={}", escape(name), escape(value)))
            .collect();
        pairs.join("&")
    }
}

/// Returns the nameservice that a request names or, if there is only one, that one.
pub fn select_nameservice<'a, T>(
    all: &'a [T],
    name_of: impl Fn(&T) -> &str,
    parameters: &Parameters,
) -> Result<&'a T, RemoteException> {
    if let [only] = all {
        return Ok(only);
    }
    let named = parameters.text(NAMESERVICE).unwrap_or_default();
    let found = all
        .iter()
        .find(|it| name_of(it).eq_ignore_ascii_case(named));
    found.ok_or_else(|| {
        let reason = format!(
            "this DataNode does not serve nameservice `{named}'; send the request to a NameNode"
        );
        RemoteException::parameter(NAMESERVICE, reason)
    })
}

fn absolute(name: &str, path: &str) -> Result<String, RemoteException> {
    if path.starts_with('/') {
        return Ok(path.to_owned());
    }
    let reason = format!("{name} = \"{path}\" is not an absolute path.");
    Err(RemoteException::parameter(name, reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Parameters {
        Parameters::parse(query).unwrap()
    }

    #[test]
    fn paths_are_decoded() {
        for (url, path) in [
            ("/webhdfs/v1", "/"),
            ("/webhdfs/v1/", "/"),
            ("/webhdfs/v1/a%20b/c+d", "/a b/c+d"),
            ("/webhdfs/v1//a//b/", "//a//b/"),
            ("/webhdfs/v1/%C3%BC%25", "/ü%"),
            ("/webhdfs/v1/webhdfs/v1", "/webhdfs/v1"),
        ] {
            assert_eq!(file_path(url).unwrap(), path);
        }
        assert!(file_path("/webhdfs/v1/%ff").is_err());
    }

    #[test]
    fn names_are_case_insensitive_and_values_are_decoded() {
        let found = parse("OP=mkdirs&Recursive=True&startAfter=a+b%2Bc&empty=&flag");
        assert_eq!(found.op(), "MKDIRS");
        assert!(found.flag("recursive", false).unwrap());
        assert_eq!(found.text("startafter"), Some("a b+c"));
        assert_eq!((found.text("empty"), found.text("flag")), (None, None));
        assert!(found.flag("createparent", true).unwrap());
        assert_eq!(parse("").op(), "NULL");
    }

    #[test]
    fn numeric_ranges_match_hdfs() {
        let found = parse("a=12&b=null&c=-1&d=x&replication=3&modificationtime=-1&e=300000");
        assert_eq!(found.number("a", 100).unwrap(), Some(12));
        assert_eq!(found.number("b", 100).unwrap(), None);
        assert_eq!(found.replication().unwrap(), Some(3));
        assert_eq!(found.time("modificationtime").unwrap(), None);
        for (name, reason) in [("c", "c = -1 < 0"), ("d", "radix-10"), ("e", "> 100")] {
            let error = found.number(name, 100).unwrap_err();
            assert_eq!(error.class, ILLEGAL_ARGUMENT);
            let prefix = format!("Invalid value for webhdfs parameter \"{name}\": ");
            assert!(error.message.starts_with(&prefix), "{}", error.message);
            assert!(error.message.contains(reason), "{}", error.message);
        }
    }

    #[test]
    fn permissions_are_octal() {
        let found = parse("a=755&b=1777&c=2000&d=9&e=0");
        let permission = |name| found.permission(name);
        assert_eq!(permission("a").unwrap(), Some(0o755));
        assert_eq!(permission("b").unwrap(), Some(0o1777));
        assert_eq!(permission("e").unwrap(), Some(0));
        assert_eq!(permission("f").unwrap(), None);
        assert!(permission("c").is_err() && permission("d").is_err());
    }

    #[test]
    fn paths_in_parameters_are_absolute() {
        let found = parse("destination=/a/b/&sources=/a,/b%2fc&wrong=a");
        assert_eq!(found.path("destination").unwrap(), "/a/b/");
        assert_eq!(found.paths("sources").unwrap(), ["/a", "/b/c"]);
        assert!(found.path("wrong").is_err());
        let missing = found.path("other").unwrap_err().message;
        assert_eq!(
            missing,
            "Required param other for op: NULL is null or empty"
        );
    }

    #[test]
    fn path_lists_are_split_as_in_java() {
        let paths = parse("sources=/a,,b,,").paths("sources").unwrap();
        assert_eq!(paths, ["/a", "", "b"]);
    }

    #[test]
    fn redirect_preserves_parameters() {
        let found = parse("op=create&noredirect=true&user.name=ann&x=a%26b+c");
        let query = found.query(&["noredirect"], &[("op", "CREATE")]);
        assert_eq!(query, "op=CREATE&user.name=ann&x=a%26b%20c");
        assert_eq!(parse(&query).text("x"), Some("a&b c"));
        assert_eq!(escape_path("/a b/ü%"), "/a%20b/%C3%BC%25");
    }
}
