//! The web UI's static files, compiled into the binary.

use axum::extract::Path;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{Html, IntoResponse, Response};

const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! assets {
    ($($name:literal: $type:expr),* $(,)?) => {
        &[$(($name, $type, include_str!(concat!("../assets/", $name)))),*]
    };
}

/// The name, content type, and content of each file.
const ASSETS: &[(&str, &str, &str)] = assets! {
    "activity.js": SCRIPT,
    "attributes.js": SCRIPT,
    "blocks.js": SCRIPT,
    "bookmark.js": SCRIPT,
    "changes.js": SCRIPT,
    "charts.js": SCRIPT,
    "datanode.js": SCRIPT,
    "datanodes.js": SCRIPT,
    "details.js": SCRIPT,
    "dom.js": SCRIPT,
    "feed.js": SCRIPT,
    "files.js": SCRIPT,
    "format.js": SCRIPT,
    "health.js": SCRIPT,
    "icon.svg": "image/svg+xml",
    "journalnode.js": SCRIPT,
    "listing.js": SCRIPT,
    "log.js": SCRIPT,
    "missing.js": SCRIPT,
    "namenode.js": SCRIPT,
    "node.js": SCRIPT,
    "openfiles.js": SCRIPT,
    "overview.js": SCRIPT,
    "pathfield.js": SCRIPT,
    "paths.js": SCRIPT,
    "route.js": SCRIPT,
    "settings.js": SCRIPT,
    "source.js": SCRIPT,
    "space.js": SCRIPT,
    "staleness.js": SCRIPT,
    "style.css": "text/css; charset=utf-8",
    "top.js": SCRIPT,
    "topusers.js": SCRIPT,
    "uploads.js": SCRIPT,
    "user.js": SCRIPT,
    "webhdfs.js": SCRIPT,
};

// The page at `/` on each kind of node.
pub(crate) const NAMENODE: Html<&str> = Html(include_str!("../assets/namenode.html"));
pub(crate) const DATANODE: Html<&str> = Html(include_str!("../assets/datanode.html"));
pub(crate) const JOURNALNODE: Html<&str> = Html(include_str!("../assets/journalnode.html"));

/// Serves `/assets/{name}`.
pub(crate) async fn asset(Path(name): Path<String>) -> Response {
    match ASSETS.iter().find(|(known, ..)| *known == name) {
        Some((_, kind, content)) => ([(CONTENT_TYPE, *kind)], *content).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_referenced_asset_is_served() {
        let mut needed = Vec::new();
        for Html(page) in [DATANODE, JOURNALNODE, NAMENODE] {
            needed.extend(page.split("\"/assets/").skip(1));
        }
        for (_, _, content) in ASSETS {
            needed.extend(content.split("from './").skip(1));
        }
        assert!(needed.len() > 20, "{needed:?}");
        for rest in needed {
            let name = rest.split(['"', '\'']).next().unwrap_or_default();
            let is_served = ASSETS.iter().any(|(known, ..)| *known == name);
            assert!(is_served, "{name} is not served");
        }
    }

    /// Guarantee: file names are rendered as text, never as HTML. Any user can choose a file name,
    /// and could otherwise inject a script.
    #[test]
    fn scripts_never_insert_raw_html() {
        for (name, _, content) in ASSETS {
            for sink in [
                "innerHTML",
                "outerHTML",
                "insertAdjacentHTML",
                "document.write",
                "eval(",
            ] {
                assert!(!content.contains(sink), "{name} uses {sink}");
            }
        }
    }
}
