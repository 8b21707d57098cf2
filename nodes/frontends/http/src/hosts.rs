//! Restricts the host names that can be used to reach this server.
//!
//! In a DNS rebinding attack, a website points its own domain name at this server. The browser then
//! considers the site's pages and this server to be the same origin, so the pages can send requests
//! with the visitor's privileges. To prevent this, browsers must use a name that no outside website
//! can control.

use crate::cors::AllowedOrigins;
use axum::http::header::{ACCEPT_LANGUAGE, HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, Method};
use hadal_config::WebOrigin;
use hadal_hadoop::access::Origin;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// This server's host names. IP addresses and `localhost` are always included.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Hosts {
    names: BTreeSet<String>,
    origins: AllowedOrigins,
}

impl Hosts {
    /// Creates the set from host names, which must not include ports.
    #[must_use]
    pub fn new(names: impl IntoIterator<Item = String>) -> Self {
        let names = names.into_iter();
        Self {
            names: names.map(|name| normalize(&name)).collect(),
            origins: AllowedOrigins::default(),
        }
    }

    /// Exempts pages from `origins` from [`Self::check`].
    #[must_use]
    pub fn with_origins(mut self, origins: &[WebOrigin]) -> Self {
        self.origins = AllowedOrigins(origins.into());
        self
    }

    /// Returns whether `site` (a host with an optional port) is a trusted name for this server,
    /// meaning that no outside website can control it.
    #[must_use]
    pub fn owns(&self, site: &str) -> bool {
        let Ok(site) = site.parse::<Authority>() else {
            return false;
        };
        let host = normalize(site.host());
        let address = host.trim_start_matches('[').trim_end_matches(']');
        address.parse::<IpAddr>().is_ok()
            || host == "localhost"
            || host.ends_with(".localhost")
            || self.names.contains(&host)
    }

    /// Returns whether `host` is one of the names that this set was created from.
    #[must_use]
    pub fn lists(&self, host: &str) -> bool {
        self.names.contains(&normalize(host))
    }

    /// Rejects requests that may have come from a page on another website. Non-browser clients on
    /// other hosts may use any name.
    ///
    /// # Errors
    /// Returns the reason for the rejection.
    pub fn check(
        &self,
        method: &Method,
        headers: &HeaderMap,
        client: Origin,
    ) -> Result<(), String> {
        // A page cannot forge its origin, so a gateway may use any name for this server.
        if self.origins.find(headers).is_some() {
            return Ok(());
        }
        let (host, origin) = (text(headers, &HOST), text(headers, &ORIGIN));
        let is_mutation = !method.is_safe();
        if is_mutation && let Some(origin) = origin {
            let site = origin.split_once("://").map(|(_, site)| site);
            if site.is_none() || site != host {
                return Err(format!(
                    "cross-origin requests from {origin} are not allowed to make changes; if you trust the site, add it to hadoop.allowed_origins"
                ));
            }
        }
        let must_be_known = match (is_mutation, is_browser(headers)) {
            (true, true) => true,
            // Require a known name from local clients, since they can always use `localhost`.
            (true, false) | (false, true) => client.is_here,
            (false, false) => false,
        };
        match host {
            Some(host) if must_be_known && !self.owns(host) => Err(format!(
                "{host} is not a known name for this server: use the server's IP address, or add the name to hadoop.host_names"
            )),
            _ => Ok(()),
        }
    }

    /// Like [`Self::check`], for the Hadoop servlets that make changes in response to a GET. Any
    /// website can cause one with an image, so a browser must confirm that its user entered the URL.
    ///
    /// # Errors
    /// Returns the reason for the rejection.
    pub fn check_mutating_get(&self, headers: &HeaderMap, client: Origin) -> Result<(), String> {
        if is_browser(headers) && headers.get("sec-fetch-site").is_none_or(|it| it != "none") {
            return Err(
                "this change may have been requested by another website; use the command line"
                    .into(),
            );
        }
        self.check(&Method::POST, headers, client)
    }
}

/// Browsers send `Origin` with every mutating request and `Accept-Language` with every request, and
/// pages cannot suppress either header.
fn is_browser(headers: &HeaderMap) -> bool {
    headers.contains_key(ORIGIN) || headers.contains_key(ACCEPT_LANGUAGE)
}

/// Converts a host name to lowercase and strips any trailing dot.
fn normalize(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

/// Returns a header's value. A value that is not valid text cannot be a host name, so it is treated
/// as empty.
fn text<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Option<&'h str> {
    Some(headers.get(name)?.to_str().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts() -> Hosts {
        Hosts::new(["NN1".to_owned(), "files.example.org".to_owned()])
            .with_origins(&["https://knox:8443".parse().unwrap()])
    }

    fn local_client() -> Origin {
        Origin::from_addresses([127, 0, 0, 1].into(), [127, 0, 0, 1].into())
    }

    fn remote_client() -> Origin {
        Origin::from_addresses([10, 0, 0, 9].into(), [10, 0, 0, 1].into())
    }

    fn is_allowed(method: &Method, headers: &[(HeaderName, &str)], client: Origin) -> bool {
        let headers = headers.iter();
        let headers = headers.map(|(name, value)| (name.clone(), value.parse().unwrap()));
        hosts().check(method, &headers.collect(), client).is_ok()
    }

    #[test]
    fn images_and_links_cannot_make_changes_with_a_get() {
        let is_allowed =
            |headers: &HeaderMap| hosts().check_mutating_get(headers, remote_client()).is_ok();
        let mut headers = HeaderMap::new();
        assert!(is_allowed(&headers));
        headers.insert(ACCEPT_LANGUAGE, "en".parse().unwrap());
        assert!(!is_allowed(&headers));
        for site in ["cross-site", "same-site", "none"] {
            headers.insert("sec-fetch-site", site.parse().unwrap());
            assert_eq!(is_allowed(&headers), site == "none");
        }
    }

    #[test]
    fn addresses_loopback_and_own_names_are_known() {
        for trusted in [
            "127.0.0.1:9870",
            "10.1.2.3",
            "[::1]:9870",
            "localhost:9870",
            "hadal.localhost",
            "nn1:9870",
            "Files.Example.Org.:80",
        ] {
            assert!(hosts().owns(trusted), "{trusted}");
        }
        for foreign in [
            "",
            "example.org",
            "nn1.example.org:9870",
            "127.0.0.1.example.org",
            "localhost.example.org",
            "notlocalhost",
            "a b",
        ] {
            assert!(!hosts().owns(foreign), "{foreign}");
        }
    }

    /// Guarantee: websites outside [`crate::trusted_origins`] cannot change anything, even if their
    /// domain name points to the node.
    #[test]
    fn cross_origin_changes_are_rejected() {
        for origin in [
            "http://example.org",
            "null",
            "http://knox:8443",
            "http://nn1",
            "http://nn1:9864",
        ] {
            let headers = [(HOST, "nn1:9870"), (ORIGIN, origin)];
            for client in [local_client(), remote_client()] {
                assert!(!is_allowed(&Method::PUT, &headers, client), "{origin}");
                assert!(is_allowed(&Method::GET, &headers, client), "{origin}");
            }
        }
        let trusted = [(HOST, "nn1:9870"), (ORIGIN, "http://nn1:9870")];
        assert!(is_allowed(&Method::DELETE, &trusted, remote_client()));
    }

    /// After DNS rebinding, the browser considers the attacker's pages to have the same origin as
    /// this server.
    #[test]
    fn dns_rebinding_cannot_make_changes_or_read_from_this_host() {
        let site = [
            (HOST, "example.org:9870"),
            (ORIGIN, "http://example.org:9870"),
        ];
        assert!(!is_allowed(&Method::POST, &site, local_client()));
        assert!(!is_allowed(&Method::POST, &site, remote_client()));
        let page = [(HOST, "example.org:9870"), (ACCEPT_LANGUAGE, "en")];
        assert!(!is_allowed(&Method::GET, &page, local_client()));
    }

    #[test]
    fn remote_non_browser_clients_may_use_any_host_name() {
        let named = [(HOST, "namenode.example.org:9870")];
        assert!(is_allowed(&Method::PUT, &named, remote_client()));
        assert!(is_allowed(&Method::GET, &named, local_client()));
        assert!(!is_allowed(&Method::PUT, &named, local_client()));
        assert!(is_allowed(&Method::PUT, &[], local_client()), "HTTP 1.0");
    }

    #[test]
    fn gateway_can_forward_changes_from_its_own_pages() {
        let forwarded = [(HOST, "backend:9870"), (ORIGIN, "https://knox:8443")];
        assert!(is_allowed(&Method::PUT, &forwarded, remote_client()));
    }
}
