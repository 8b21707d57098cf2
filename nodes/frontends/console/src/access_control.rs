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
use hadal_env::{Address, LookupPool, uptime};
use hadal_hadoop::access::{Access, Origin, may_connect};
use hadal_http::{Authenticated, Hosts, Peer, Probe};
use hadal_quic::host;
use hadal_types::LogLimit;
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
    dns_threads: LookupPool,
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
            dns_threads: LookupPool::new("web origins"),
        })
    }

    /// Returns whether `origin` belongs to one of this cluster's NameNodes. `user` is set if the
    /// browser has logged in.
    async fn is_namenode_origin(&self, origin: &str, user: Option<&str>) -> bool {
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
        let namenodes = self.namenode_addresses.iter();
        let mut candidates = namenodes.filter(|it| it.port() == address.port());
        let Some(user) = user else {
            // An anonymous request must not cause a DNS lookup, so go by the configuration alone.
            let is_listed = self.hosts.lists(&address.host());
            return candidates.any(|it| {
                if address.is_loopback() {
                    it.is_loopback()
                } else {
                    is_listed
                }
            });
        };
        // The page would act with the user's login, so its name must really be a NameNode's. An
        // outside website could make its own name resolve to one.
        if !self.hosts.owns(site) {
            return false;
        }
        let candidates: Vec<Address> = candidates.cloned().collect();
        let lookup = self.dns_threads.run(user, move || {
            let found = host::resolve(&address);
            candidates
                .iter()
                .flat_map(host::resolve)
                .any(|it| found.contains(&it))
        });
        tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await == Ok(Ok(true))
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
        if let Some(probe) = Probe::at(request.uri().path()) {
            return probe.without_details(next.run(request).await.status());
        }
        return reject(format!("clients from {} are not allowed", client.address));
    }
    let checked = access_control
        .hosts
        .check(request.method(), request.headers(), client);
    if let Err(reason) = checked {
        return reject(reason);
    }
    let page = text(request.headers(), ORIGIN).map(str::to_owned);
    let login = request.extensions().get::<Authenticated>();
    let user = login.map(|it| it.user.name.clone());
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, access_control.policy.clone());
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    if let Some(page) = page
        && access_control
            .is_namenode_origin(&page, user.as_deref())
            .await
        && let Ok(page) = HeaderValue::try_from(page)
    {
        let headers = response.headers_mut();
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, page);
        if user.is_some() {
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
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    #[tokio::test]
    async fn only_namenode_origins_may_make_cross_origin_requests() {
        let member = Member {
            name: "nn2".into(),
            address: ([127, 0, 0, 1], 8020).into(),
            http: Some(([127, 0, 0, 1], 9870).into()),
            https: false,
        };
        let hosts = Hosts::new(["alias.invalid".to_owned()]);
        let access_control = AccessControl::new(Access::default(), hosts, &[member]);
        for (origin, anonymous, logged_in) in [
            ("http://127.0.0.1:9870", true, true),
            ("http://localhost:9870", true, true),
            ("http://alias.invalid:9870", true, false),
            ("http://alias.invalid:9871", false, false),
            ("http://other.invalid:9870", false, false),
            ("http://127.0.0.1:9871", false, false),
            ("http://127.0.0.1", false, false),
            ("https://127.0.0.1:9870", false, false),
            ("null", false, false),
        ] {
            let check = |user| access_control.is_namenode_origin(origin, user);
            // A verdict that needs no waiting cannot have involved DNS.
            let verdict = pin!(check(None)).poll(&mut Context::from_waker(Waker::noop()));
            assert_eq!(verdict, Poll::Ready(anonymous), "{origin}");
            assert_eq!(check(Some("ann")).await, logged_in, "{origin}");
        }
    }
}
