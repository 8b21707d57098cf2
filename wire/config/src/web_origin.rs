//! The entries of `hadoop.allowed_origins`.

use hadal_env::Address;
use std::fmt;
use std::str::FromStr;

/// A website, such as `https://knox.example.org:8443`, or all subdomains of one, such as
/// `https://*.example.org`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WebOrigin {
    is_https: bool,
    is_wildcard: bool,
    address: Address,
}

impl WebOrigin {
    /// Returns whether this entry allows the site `origin`. The scheme and port must be the same.
    #[must_use]
    pub fn covers(&self, origin: &Self) -> bool {
        if !self.is_wildcard {
            return self == origin;
        }
        let names = origin.address.name().zip(self.address.name());
        let labels = names.and_then(|(host, domain)| host.strip_suffix(domain));
        labels.is_some_and(|labels| labels.ends_with('.'))
            && self.is_https == origin.is_https
            && self.address.port() == origin.address.port()
    }
}

impl FromStr for WebOrigin {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || {
            format!(
                "`{text}' is not an origin: use the form https://HOST[:PORT] or https://*.DOMAIN[:PORT]"
            )
        };
        let lowercase = text.to_ascii_lowercase();
        let (is_https, default_port, site) = match lowercase.split_once("://") {
            Some(("http", site)) => (false, 80, site),
            Some(("https", site)) => (true, 443, site),
            _ => return Err(invalid()),
        };
        let domain = site.strip_prefix("*.");
        let site = domain.unwrap_or(site);
        let address = Address::from_str(site)
            .or_else(|_| format!("{site}:{default_port}").parse::<Address>());
        Ok(Self {
            is_https,
            is_wildcard: domain.is_some(),
            address: address.map_err(|_| invalid())?,
        })
    }
}

impl fmt::Display for WebOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https { "https" } else { "http" };
        let wildcard = if self.is_wildcard { "*." } else { "" };
        write!(f, "{scheme}://{wildcard}{}", self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookalike_origins_are_not_covered() {
        for (entry, origin, expected) in [
            ("https://Hue.org:443", "https://hue.org", true),
            ("http://[::1]", "http://[::1]:80", true),
            ("https://hue.org", "https://a.hue.org", false),
            ("https://hue.org", "http://hue.org:443", false),
            ("https://*.hue.org", "https://a.b.hue.org", true),
            ("https://*.hue.org", "https://hue.org", false),
            ("https://*.hue.org", "https://evilhue.org", false),
            ("https://*.hue.org", "https://a.hue.org.evil", false),
            ("https://*.hue.org", "https://a.hue.org:8443", false),
            ("https://*.hue.org", "http://a.hue.org:443", false),
        ] {
            let entry: WebOrigin = entry.parse().unwrap();
            assert_eq!(entry.covers(&origin.parse().unwrap()), expected, "{origin}");
        }
        for text in [
            "*",
            "null",
            "https://*",
            "https://a/.hue.org",
            "https://a@hue.org",
        ] {
            assert!(text.parse::<WebOrigin>().is_err(), "{text}");
        }
    }
}
