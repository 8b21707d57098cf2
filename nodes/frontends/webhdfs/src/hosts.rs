//! By which host names this server may be called.
//!
//! A web site can let its own name point to this server (DNS rebinding). Browsers then take its pages for pages of this
//! server, and they could act for everybody who has access here. So a browser must use a name that no web site can have.

use axum::http::header::{ACCEPT_LANGUAGE, HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, Method};
use hadal_hadoop::access::Origin;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The names of this server. Addresses and `localhost` always belong to them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Hosts(BTreeSet<String>);

impl Hosts {
    /// With these host names, without ports.
    #[must_use]
    pub fn new(names: impl IntoIterator<Item = String>) -> Self {
        let names = names.into_iter();
        Self(names.map(|name| normal(&name)).collect())
    }

    /// Whether `site` (a host, and perhaps a port) is this server and cannot be a web site elsewhere.
    #[must_use]
    pub fn owns(&self, site: &str) -> bool {
        let Ok(site) = site.parse::<Authority>() else {
            return false;
        };
        let host = normal(site.host());
        let address = host.trim_start_matches('[').trim_end_matches(']');
        address.parse::<IpAddr>().is_ok()
            || host == "localhost"
            || host.ends_with(".localhost")
            || self.0.contains(&host)
    }

    /// Refuses what a page of another web site may have asked for. Programs on other hosts may use any name.
    ///
    /// # Errors
    /// The reason.
    pub fn check(
        &self,
        method: &Method,
        headers: &HeaderMap,
        client: Origin,
    ) -> Result<(), String> {
        let (host, origin) = (text(headers, &HOST), text(headers, &ORIGIN));
        let is_change = !method.is_safe();
        if is_change && let Some(origin) = origin {
            let site = origin.split_once("://").map(|(_, site)| site);
            if site.is_none() || site != host {
                return Err(format!("pages of {origin} cannot change anything here"));
            }
        }
        // Browsers send an origin with every change and a language with every request, and no page can prevent it.
        let is_browser = origin.is_some() || headers.contains_key(ACCEPT_LANGUAGE);
        let must_be_known = match (is_change, is_browser) {
            (true, true) => true,
            // On this host everybody can say `localhost`.
            (true, false) | (false, true) => client.is_here,
            (false, false) => false,
        };
        match host {
            Some(host) if must_be_known && !self.owns(host) => Err(format!(
                "this server does not know that it is called {host}: use its address, or add the name to hadoop.host_names"
            )),
            _ => Ok(()),
        }
    }
}

/// A host name in lower case, without the dot that may end it.
fn normal(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

/// A header. One that is no text is no host either.
fn text<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Option<&'h str> {
    Some(headers.get(name)?.to_str().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts() -> Hosts {
        Hosts::new(["NN1".to_owned(), "files.example.org".to_owned()])
    }

    fn here() -> Origin {
        Origin::of([127, 0, 0, 1].into(), [127, 0, 0, 1].into())
    }

    fn elsewhere() -> Origin {
        Origin::of([10, 0, 0, 9].into(), [10, 0, 0, 1].into())
    }

    fn is_let_in(method: &Method, headers: &[(HeaderName, &str)], client: Origin) -> bool {
        let headers = headers.iter();
        let headers = headers.map(|(name, value)| (name.clone(), value.parse().unwrap()));
        hosts().check(method, &headers.collect(), client).is_ok()
    }

    #[test]
    fn addresses_loopback_and_own_names_are_known() {
        for own in [
            "127.0.0.1:9870",
            "10.1.2.3",
            "[::1]:9870",
            "localhost:9870",
            "hadal.localhost",
            "nn1:9870",
            "Files.Example.Org.:80",
        ] {
            assert!(hosts().owns(own), "{own}");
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

    #[test]
    fn pages_of_other_sites_change_nothing() {
        for origin in [
            "http://example.org",
            "null",
            "http://nn1",
            "http://nn1:9864",
        ] {
            let headers = [(HOST, "nn1:9870"), (ORIGIN, origin)];
            for client in [here(), elsewhere()] {
                assert!(!is_let_in(&Method::PUT, &headers, client), "{origin}");
                assert!(is_let_in(&Method::GET, &headers, client), "{origin}");
            }
        }
        let own = [(HOST, "nn1:9870"), (ORIGIN, "http://nn1:9870")];
        assert!(is_let_in(&Method::DELETE, &own, elsewhere()));
    }

    /// Its pages and this server have the same origin as far as the browser knows.
    #[test]
    fn a_site_whose_name_points_here_changes_nothing_and_reads_nothing_on_this_host() {
        let site = [
            (HOST, "example.org:9870"),
            (ORIGIN, "http://example.org:9870"),
        ];
        assert!(!is_let_in(&Method::POST, &site, here()));
        assert!(!is_let_in(&Method::POST, &site, elsewhere()));
        let page = [(HOST, "example.org:9870"), (ACCEPT_LANGUAGE, "en")];
        assert!(!is_let_in(&Method::GET, &page, here()));
    }

    #[test]
    fn programs_on_other_hosts_use_the_names_that_they_know() {
        let named = [(HOST, "namenode.example.org:9870")];
        assert!(is_let_in(&Method::PUT, &named, elsewhere()));
        assert!(is_let_in(&Method::GET, &named, here()));
        assert!(!is_let_in(&Method::PUT, &named, here()));
        assert!(is_let_in(&Method::PUT, &[], here()), "HTTP 1.0");
    }
}
