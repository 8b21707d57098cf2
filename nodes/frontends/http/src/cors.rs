//! Cross-origin resource sharing (CORS) for the NameNodes' web UIs and the websites in
//! `hadoop.allowed_origins`.

use axum::extract::Request;
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::response::{IntoResponse, Response};
use hadal_config::{Config, WebOrigin};
use std::sync::Arc;

/// Returns the websites whose pages may use this node: those in `hadoop.allowed_origins`, and the
/// NameNodes' web UIs, which switch to another NameNode after a failover.
#[must_use]
pub fn trusted_origins(config: &Config) -> Vec<WebOrigin> {
    let security = &config.security;
    let scheme = if security.https { "https" } else { "http" };
    let mut origins = config.hadoop.allowed_origins.clone();
    for namenode in &config.cluster.namenodes {
        let Some(http) = namenode.http.as_ref().filter(|it| !it.is_wildcard()) else {
            continue;
        };
        let mut sites = vec![http.to_string()];
        let with_port = |host: &str| format!("{host}:{}", http.port());
        if http.is_loopback() {
            sites.extend(["localhost", "127.0.0.1"].map(with_port));
        }
        // These names may belong to hosts other than the NameNodes, whose pages must not act with
        // a visitor's login.
        if !security.kerberos {
            sites.extend(config.hadoop.host_names.iter().map(|it| with_port(it)));
        }
        let urls = sites.iter().map(|site| format!("{scheme}://{site}"));
        // A `*` in a host name must not admit a whole domain.
        let urls = urls.filter(|url| !url.contains('*'));
        origins.extend(urls.filter_map(|url| url.parse().ok()));
    }
    origins
}

/// The other websites that may act with their visitors' logins.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct AllowedOrigins(pub(crate) Arc<[WebOrigin]>);

/// The server adds this to the extensions of a request from one of the [`AllowedOrigins`].
#[derive(Clone, Copy)]
pub(crate) struct FromAllowedOrigin;

impl AllowedOrigins {
    /// Returns a request's `Origin` header, if it names an allowed site.
    pub(crate) fn find<'h>(&self, request: &'h HeaderMap) -> Option<&'h HeaderValue> {
        let header = request.get(ORIGIN)?;
        let origin: WebOrigin = header.to_str().ok()?.parse().ok()?;
        self.0.iter().any(|it| it.covers(&origin)).then_some(header)
    }

    /// Lets a page read a response. `origin` is the result of [`Self::find`].
    pub(crate) fn share(&self, origin: Option<HeaderValue>, response: &mut HeaderMap) {
        // A cache must not serve one site's response to another, whether it was shared or not.
        if !self.0.is_empty() {
            response.append(VARY, ORIGIN.into());
        }
        if let Some(origin) = origin {
            response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            response.insert(
                ACCESS_CONTROL_ALLOW_CREDENTIALS,
                HeaderValue::from_static("true"),
            );
        }
    }
}

/// Approves a preflight request, with which a browser asks whether a page may send the real one.
/// Returns `None` for any other request.
pub(crate) fn preflight(request: &Request) -> Option<Response> {
    let headers = request.headers();
    if request.method() != Method::OPTIONS || !headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD) {
        return None;
    }
    let fixed = [
        (ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD, PUT, POST, DELETE"),
        (ACCESS_CONTROL_MAX_AGE, "1800"),
    ];
    let mut response = fixed.into_response();
    if let Some(names) = headers.get(ACCESS_CONTROL_REQUEST_HEADERS) {
        response
            .headers_mut()
            .insert(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_config::config::Member;

    /// Guarantee: by default, only the NameNodes' own pages can make changes across origins.
    #[test]
    fn only_the_namenodes_pages_are_trusted_by_default() {
        let member = |http: &str| Member {
            id: "node".into(),
            address: "10.0.0.1:8020".parse().unwrap(),
            http: Some(http.parse().unwrap()),
        };
        let mut config = Config::default();
        config.cluster.namenodes = vec![member("nn1.invalid:9870"), member("127.0.0.1:9871")];
        config.cluster.journalnodes = vec![member("jn1.invalid:9870")];
        config.hadoop.host_names = vec!["alias.invalid".into(), "*.invalid".into()];
        for (origin, simple, kerberos) in [
            ("http://nn1.invalid:9870", true, true),
            ("http://localhost:9871", true, true),
            ("http://alias.invalid:9870", true, false),
            ("http://localhost:9870", false, false),
            ("http://nn1.invalid:9864", false, false),
            ("https://nn1.invalid:9870", false, false),
            ("http://jn1.invalid:9870", false, false),
            ("null", false, false),
        ] {
            let headers = HeaderMap::from_iter([(ORIGIN, HeaderValue::from_static(origin))]);
            for (is_secure, expected) in [(false, simple), (true, kerberos)] {
                config.security.kerberos = is_secure;
                let origins = AllowedOrigins(trusted_origins(&config).into());
                assert_eq!(origins.find(&headers).is_some(), expected, "{origin}");
            }
        }
    }
}
