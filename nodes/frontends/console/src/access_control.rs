//! Access control and browser security headers for the web UI.

use crate::options::Member;
use axum::extract::{Request, State};
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_ORIGIN, CACHE_CONTROL,
    CONTENT_SECURITY_POLICY, ORIGIN, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use hadal_env::{Address, uptime};
use hadal_hadoop::access::{Access, Origin, may_connect};
use hadal_types::LogLimit;
use hadal_webhdfs::{Authenticated, Hosts, Peer};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for the DNS lookups that check whether a request's origin is a NameNode.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The access rules for one server.
#[derive(Debug)]
pub(crate) struct AccessControl {
    pub(crate) access: Access,
    hosts: Hosts,
    /// The NameNodes' HTTP addresses. The web UI may query any of them, so that it keeps working if
    /// the NameNode that served it goes down.
    namenode_addresses: Vec<Address>,
    https: bool,
    policy: HeaderValue,
    rejection_log_limit: LogLimit,
}

impl AccessControl {
    pub(crate) fn new(access: Access, hosts: Hosts, namenodes: &[Member]) -> Arc<Self> {
        let namenode_addresses: Vec<Address> = namenodes
            .iter()
            .filter_map(|member| member.http.clone())
            .collect();
        let others: String = namenodes
            .iter()
            .filter_map(Member::page)
            .map(|page| format!(" {page}"))
            .collect();
        let policy = format!(
            "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; connect-src 'self'{others}; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
        );
        let policy = HeaderValue::try_from(policy).expect("addresses are plain text");
        Arc::new(Self {
            access,
            hosts,
            namenode_addresses,
            https: namenodes.iter().any(|member| member.https),
            policy,
            rejection_log_limit: LogLimit::default(),
        })
    }

    /// Returns whether `origin` belongs to one of this cluster's NameNodes. `is_privileged` says
    /// whether the browser has more access than an anonymous remote client.
    async fn is_namenode_origin(&self, origin: &str, is_privileged: bool) -> bool {
        let scheme = if self.https { "https://" } else { "http://" };
        let Some(site) = origin.strip_prefix(scheme) else {
            return false;
        };
        let Ok(address) = site.parse::<Address>() else {
            return false;
        };
        if self.namenode_addresses.contains(&address) {
            return true;
        }
        // The origin may contain a host name, because that is what users type. A malicious website
        // could make its own name resolve to this host, but would only gain the access that the
        // visitor's machine already has. Clients on this host and logged-in users have more,
        // however. For them, reject any name that could belong to an outside website.
        if is_privileged && !self.hosts.owns(site) {
            return false;
        }
        let found = lookup(&address).await;
        for namenode in &self.namenode_addresses {
            if lookup(namenode).await.iter().any(|it| found.contains(it)) {
                return true;
            }
        }
        false
    }
}

/// Resolves `address` to socket addresses. Returns an empty list if the DNS lookup fails or times
/// out.
async fn lookup(address: &Address) -> Vec<SocketAddr> {
    let found = tokio::net::lookup_host(address.to_string());
    match tokio::time::timeout(LOOKUP_TIMEOUT, found).await {
        Ok(Ok(found)) => found.collect(),
        _ => Vec::new(),
    }
}

/// Returns where a request came from.
pub(crate) fn origin_of(request: &axum::http::Extensions) -> Origin {
    let peer = request.get::<Peer>();
    peer.map_or_else(Origin::unknown, |Peer(client)| *client)
}

/// Rejects requests that are not allowed to access the web UI.
pub(crate) async fn guard(
    State(access_control): State<Arc<AccessControl>>,
    request: Request,
    next: Next,
) -> Response {
    let client = origin_of(request.extensions());
    let reject = |reason: String| {
        if let Some(suppressed) = access_control.rejection_log_limit.admit(uptime()) {
            let address = client.address;
            tracing::info!("rejected a request from {address}: {reason}{suppressed}");
        }
        (StatusCode::FORBIDDEN, format!("{reason}\n")).into_response()
    };
    if !may_connect(&access_control.access.networks, client.address) {
        return reject(format!("clients from {} are not allowed", client.address));
    }
    let checked = access_control
        .hosts
        .check(request.method(), request.headers(), client);
    if let Err(reason) = checked {
        return reject(reason);
    }
    let page = text(request.headers(), ORIGIN).map(str::to_owned);
    let is_logged_in = request.extensions().get::<Authenticated>().is_some();
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, access_control.policy.clone());
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    if let Some(page) = page
        && access_control
            .is_namenode_origin(&page, client.is_here || is_logged_in)
            .await
        && let Ok(page) = HeaderValue::try_from(page)
    {
        let headers = response.headers_mut();
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, page);
        if is_logged_in {
            headers.insert(
                ACCESS_CONTROL_ALLOW_CREDENTIALS,
                HeaderValue::from_static("true"),
            );
        }
        headers.insert(VARY, HeaderValue::from_static("origin"));
    }
    response
}

fn text(headers: &HeaderMap, name: axum::http::HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_namenode_origins_may_make_cross_origin_requests() {
        let member = Member {
            name: "nn2".into(),
            address: ([127, 0, 0, 1], 8020).into(),
            http: Some(([127, 0, 0, 1], 9870).into()),
            https: false,
        };
        let access_control = AccessControl::new(Access::default(), Hosts::default(), &[member]);
        assert!(
            access_control
                .is_namenode_origin("http://127.0.0.1:9870", true)
                .await
        );
        assert!(
            access_control
                .is_namenode_origin("http://localhost:9870", true)
                .await
        );
        for other in [
            "http://127.0.0.1:9871",
            "http://127.0.0.1",
            "https://127.0.0.1:9870",
            "null",
        ] {
            assert!(
                !access_control.is_namenode_origin(other, true).await,
                "{other}"
            );
        }
    }
}
