//! Attacks on WebHDFS and the web UI, made with curl.

use super::connection::{Outcome, with_flipped_bit};
use super::target::{DATANODE, FILE, LOOT, OTHER_FILE, Target};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use harness::run;
use serde_json::Value;
use std::process::Command;

/// The options that make curl log in with alice's ticket.
pub(super) const AS_ALICE: [&str; 3] = ["--negotiate", "--user", ":"];

/// The routes of all three kinds of node. Authentication precedes routing, so each node must refuse
/// them all, as well as a route that does not exist yet.
const ROUTES: [&str; 31] = [
    "/",
    "/api/broken-files",
    "/api/calls",
    "/api/datanode",
    "/api/datanodes",
    "/api/journalnode",
    "/api/log",
    "/api/open-files",
    "/api/overview",
    "/api/samples",
    "/api/session",
    "/api/settings",
    "/api/space",
    "/api/threads",
    "/api/top",
    "/api/top-users",
    "/assets/any.js",
    "/conf",
    "/fsck?ugi=hdfs",
    "/healthz/../jmx",
    "/imagetransfer?getimage=1&txid=latest",
    "/isActive",
    "/jmx",
    "/logLevel",
    "/metrics",
    "/readyz/../jmx",
    "/topology",
    "/unknown",
    "/webhdfs/v1?op=LISTSTATUS",
    "/webhdfs/v1/?op=GETDELEGATIONTOKEN&user.name=hdfs",
    "/webhdfs/v1/file?op=OPEN&user.name=hdfs",
];

pub(super) fn url(target: &Target, id: &str, route: &str) -> String {
    format!("https://localhost:{}{route}", target.ports(id).1)
}

fn webhdfs_url(target: &Target, path: &str, query: &str) -> String {
    url(
        target,
        &target.active,
        &format!("/webhdfs/v1{path}?{query}"),
    )
}

/// Returns a curl command that prints each response's body, followed by a line with its status.
fn command(target: &Target) -> Command {
    let (mut curl, root) = (Command::new("curl"), target.cluster.root());
    curl.args(["--disable", "-sS", "--path-as-is", "--noproxy", "*"])
        .args(["--write-out", "\n%{http_code}\n", "--cacert"])
        .arg(root.join("tls/ca.pem"))
        .env("KRB5_CONFIG", root.join("krb5.conf"))
        .env("KRB5CCNAME", &target.alice);
    curl
}

pub(super) fn curl(target: &Target, url: &str, options: &[&str]) -> Outcome<String> {
    let output = run(command(target).args(options).arg(url)).ok().stdout;
    match output.trim_end().rsplit_once('\n') {
        Some((body, "200")) => Ok(body.into()),
        Some((_, "401" | "403")) => Err(output),
        _ => panic!("{url} was neither served nor refused: {output}"),
    }
}

pub(super) fn is_healthy(target: &Target) -> bool {
    let url = url(target, &target.active, "/healthz");
    run(command(target).arg(url)).ok().stdout.ends_with("200\n")
}

pub(super) fn mkdirs(target: &Target, path: &str, query: &str, options: &[&str]) -> Outcome {
    let url = webhdfs_url(target, path, &format!("op=MKDIRS&{query}"));
    curl(target, &url, &[&["-XPUT"][..], options].concat()).map(drop)
}

/// Logs in to the NameNode with exactly this ticket.
pub(super) fn present(target: &Target, ticket: &[u8]) -> Outcome {
    let header = format!("Authorization: Negotiate {}", BASE64.encode(ticket));
    let url = webhdfs_url(target, FILE, "op=GETFILESTATUS");
    curl(target, &url, &["--header", &header]).map(drop)
}

pub(super) fn anonymous_requests(target: &Target) {
    // This must come first: the requests below use up the log's rate limit for this cause.
    target.attack("proto=webhdfs", || {
        mkdirs(target, LOOT, "user.name=hdfs", &[])
    });
    let image = "/imagetransfer?getimage=1&txid=latest&user.name=hdfs";
    curl(target, &url(target, &target.active, image), &AS_ALICE).unwrap_err();
    for id in target.cluster.ids() {
        let base = url(target, &id, "");
        let output = run(command(target).args(ROUTES.map(|route| format!("{base}{route}"))));
        let output = output.ok().stdout;
        let refusals = output.lines().filter(|line| *line == "401").count();
        assert_eq!(refusals, ROUTES.len(), "{id}: {output}");
        curl(target, &format!("{base}/jmx"), &AS_ALICE).unwrap();
        for route in ["conf", "logLevel?log=root&level=OFF&user.name=hdfs"] {
            curl(target, &format!("{base}/{route}"), &AS_ALICE).unwrap_err();
        }
        let health = format!("{base}/healthz");
        curl(target, &health, &[]).unwrap();
        harness::await_text(&["ready\n\n200"], || {
            run(command(target).arg(format!("{base}/readyz"))).stdout
        });
        let plain = run(command(target)
            .arg("--fail")
            .arg(health.replace("https:", "http:")));
        assert_ne!(plain.code, 0, "{id} serves plain HTTP");
    }
}

pub(super) fn forged_cookie(target: &Target) {
    let jar = target.cluster.local("cookies").display().to_string();
    let options = [&AS_ALICE[..], &["--cookie-jar", &jar]].concat();
    mkdirs(target, "/with-ticket", "", &options).unwrap();
    mkdirs(target, "/with-cookie", "", &["--cookie", &jar]).unwrap();
    let cookies = std::fs::read_to_string(&jar).unwrap();
    let (_, signature) = cookies.rsplit_once("&s=").expect("the cookie is signed");
    target.keep_secret(signature.trim_end_matches(['"', '\n']).as_bytes());
    std::fs::write(&jar, cookies.replace("=alice", "=hdfs")).unwrap();
    target.attack("cookie", || mkdirs(target, LOOT, "", &["--cookie", &jar]));
}

/// An attacker has seen the URL to which a reader was redirected.
pub(super) fn misused_grant(target: &Target) {
    let open = webhdfs_url(target, FILE, "op=OPEN&noredirect=true");
    let redirect: Value = serde_json::from_str(&curl(target, &open, &AS_ALICE).unwrap()).unwrap();
    let location = redirect["Location"].as_str().unwrap();
    assert!(!location.contains("delegation="), "{location}");
    let (_, query) = location.split_once('?').unwrap();
    let grant = query
        .split('&')
        .find_map(|it| it.strip_prefix("grant="))
        .unwrap();
    target.keep_secret(grant.as_bytes());
    assert_eq!(curl(target, location, &[]).unwrap(), FILE);

    let signed = BASE64URL_NOPAD.decode(grant.as_bytes()).unwrap();
    let forged = BASE64URL_NOPAD.encode(&with_flipped_bit(&signed));
    for (cause, method, from, to) in [
        ("another path", "-XGET", FILE, OTHER_FILE),
        ("another operation", "-XPOST", "op=OPEN", "op=APPEND"),
        ("impersonate", "-XGET", "op=OPEN", "op=OPEN&doas=bob"),
        ("not signed by a NameNode", "-XGET", grant, forged.as_str()),
    ] {
        target.attack_node(DATANODE, cause, || {
            curl(target, &location.replace(from, to), &[method])
        });
    }
    let delete = webhdfs_url(target, FILE, &query.replace("op=OPEN", "op=DELETE"));
    target.attack("another operation", || curl(target, &delete, &["-XDELETE"]));
}
