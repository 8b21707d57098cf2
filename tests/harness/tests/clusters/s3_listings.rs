//! Tests buckets, keys and listings over S3, including failures that were reported for other
//! gateways.

use harness::s3::{Client, Gateway, Reply};
use harness::{TestClient, TestCluster, assert_contains, await_text, take_turn};
use tokio::io::AsyncWriteExt;

fn list(s3: &Client, bucket: &str, query: &[(&str, &str)]) -> Reply {
    let request = s3.request("GET", bucket);
    query
        .iter()
        .fold(request, |it, (name, value)| it.query(name, value))
        .send()
}

fn code(s3: &Client, method: &str, path: &str) -> String {
    s3.request(method, path).send().code()
}

fn fill(s3: &Client, bucket: &str, keys: &[&str]) {
    s3.request("PUT", bucket).send().ok();
    for key in keys {
        s3.request("PUT", &format!("{bucket}/{key}")).send().ok();
    }
}

#[test]
fn buckets_keys_and_listings_behave_as_in_s3() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let gateways = [(); 2].map(|()| Gateway::start(&cluster, &[]));
    let clients = gateways.each_ref().map(Gateway::dev_client);
    pages_are_sorted_across_gateways(&clients);
    prefix_disappears_with_its_last_key(&clients[0]);
    keys_with_colons_round_trip(&cluster, &clients[0]);
    keys_stay_in_their_bucket(&clients[0]);
    deleted_bucket_is_gone_from_every_gateway(&clients);
    existing_directory_can_be_a_bucket(&cluster, &clients[0]);
    nothing_is_lost_in_xml(&clients[0]);
    new_bucket_is_private(&cluster, &gateways[0]);
}

/// versitygw#1283 and #1515: `obj/` came before `obj+`, and pagination never ended.
fn pages_are_sorted_across_gateways(clients: &[Client; 2]) {
    let keys = [
        "a-b", "a/b", "a:", "ab", "aé", "obj+", "obj/", "obj/x", "z", "é",
    ];
    let grouped = ["a-b", "a/", "a:", "ab", "aé", "obj+", "obj/", "z", "é"];
    fill(&clients[0], "/order", &keys);
    for (delimiter, expected) in [("", &keys[..]), ("/", &grouped[..])] {
        for (form, parameter, element) in [
            (("prefix", ""), "marker", "NextMarker"),
            (
                ("list-type", "2"),
                "continuation-token",
                "NextContinuationToken",
            ),
            (("versions", ""), "key-marker", "NextKeyMarker"),
        ] {
            let mut next = Some(String::new());
            for (entry, s3) in expected.iter().zip(clients.iter().cycle()) {
                let cursor = next.expect("more entries follow");
                let query = [
                    form,
                    ("delimiter", delimiter),
                    ("max-keys", "1"),
                    (parameter, &cursor),
                ];
                let page = list(s3, "/order", &query).ok();
                assert_eq!(
                    [page.values("Key"), page.values("Prefix")]
                        .concat()
                        .concat(),
                    *entry
                );
                next = page.values(element).pop();
                assert_eq!(page.values("IsTruncated"), [next.is_some().to_string()]);
            }
            assert_eq!(next, None);
        }
    }
    let v2 = |name, value| list(&clients[0], "/order", &[("list-type", "2"), (name, value)]);
    assert_eq!(v2("start-after", "a-b").values("Key"), keys[1..]);
    assert_eq!(
        v2("encoding-type", "url").values("Key")[4..7],
        ["a%C3%A9", "obj%2B", "obj/"]
    );
    assert_eq!(v2("max-keys", "0").values("IsTruncated"), ["false"]);
    assert_eq!(v2("fetch-owner", "true").values("ID"), ["s3"; 10]);
    for name in ["max-keys", "encoding-type", "continuation-token"] {
        assert_eq!(v2(name, "-1").code(), "InvalidArgument", "{name}");
    }
}

/// seaweedfs#1637: empty directories made a container registry list deleted tags.
fn prefix_disappears_with_its_last_key(s3: &Client) {
    fill(
        s3,
        "/registry",
        &["tags/v1/current/link", "tags/v2/current/link"],
    );
    s3.request("DELETE", "/registry/tags/v1/current/link")
        .send()
        .ok();
    let page = list(s3, "/registry", &[("prefix", "tags/"), ("delimiter", "/")]);
    assert_eq!(page.values("CommonPrefixes"), ["<Prefix>tags/v2/</Prefix>"]);
    assert!(page.values("Key").is_empty());
}

/// loki#14600: keys with colons were rejected.
fn keys_with_colons_round_trip(cluster: &TestCluster, s3: &Client) {
    let keys = ["1%3A2/3", "1:2/3:4"];
    fill(s3, "/loki", &keys);
    assert_eq!(list(s3, "/loki", &[]).values("Key"), keys);
    assert_eq!(
        list(s3, "/loki", &[("prefix", "1:2/3:")]).values("Key"),
        keys[1..]
    );
    cluster
        .dfs(&["-cat", "/buckets/loki/1\u{f03a}2/3\u{f03a}4"])
        .ok();
}

/// SeaweedFS's CVE-2026-54917: `/a/../b/key` reached another bucket.
fn keys_stay_in_their_bucket(s3: &Client) {
    fill(s3, "/one", &["f"]);
    fill(s3, "/two", &["key"]);
    for path in [
        "/one/../two/key",
        "/one/./f",
        "/one//f",
        "/one/.snapshot/s/f",
    ] {
        for method in ["GET", "PUT", "DELETE"] {
            assert_eq!(
                s3.request(method, path).send().status,
                400,
                "{method} {path}"
            );
        }
        let copy = s3
            .request("PUT", "/one/copy")
            .header("x-amz-copy-source", path);
        assert_eq!(copy.send().status, 400, "{path}");
    }
    assert!(
        list(s3, "/one", &[("prefix", "../two/")])
            .ok()
            .values("Key")
            .is_empty()
    );
    assert_eq!(s3.request("PUT", "/one/f/g").send().status, 409);
    assert_eq!(list(s3, "/one", &[]).values("Key"), ["f"]);
}

fn deleted_bucket_is_gone_from_every_gateway([first, second]: &[Client; 2]) {
    fill(first, "/gone", &["a/", "a/b"]);
    assert_eq!(code(second, "DELETE", "/gone"), "BucketNotEmpty");
    for path in ["/gone/a/", "/gone/a/b", "/gone"] {
        assert_eq!(second.request("DELETE", path).send().status, 204, "{path}");
    }
    for (method, path) in [
        ("PUT", "/gone/a"),
        ("GET", "/gone/a"),
        ("GET", "/gone"),
        ("DELETE", "/gone"),
    ] {
        assert_eq!(code(first, method, path), "NoSuchBucket", "{method} {path}");
    }
    let page = list(first, "/", &[("max-buckets", "2")]);
    assert_eq!(page.values("Name"), ["loki", "one"]);
    let token = page.values("ContinuationToken").concat();
    let page = list(
        second,
        "/",
        &[("continuation-token", &token), ("prefix", "o")],
    );
    assert_eq!(page.values("Name"), ["order"]);
}

/// The default ACL of a development cluster's bucket root names the user `s3`.
fn new_bucket_is_private(cluster: &TestCluster, gateway: &Gateway) {
    let key = cluster.hadal("--json keys create --user ann").ok().json();
    let [id, secret] = ["id", "secret"].map(|it| key[it].as_str().unwrap());
    fill(&gateway.client(id, secret), "/private", &["key"]);
    let s3 = gateway.dev_client();
    assert_eq!(code(&s3, "GET", "/private/key"), "AccessDenied");
    assert!(!list(&s3, "/", &[]).ok().text().contains("private"));
    cluster.hadal("dfs -chmod 770 /buckets/private").ok();
    s3.request("GET", "/private/key").send().ok();
}

fn nothing_is_lost_in_xml(s3: &Client) {
    let tagged = "<CreateBucketConfiguration><Tags><Tag><Key>a</Key><Value>b</Value></Tag></Tags>\
                  </CreateBucketConfiguration>";
    assert_eq!(s3.request("PUT", "/xml").body(tagged).send().status, 501);
    fill(s3, "/xml", &["Icon\r"]);
    assert_eq!(list(s3, "/xml", &[]).values("Key"), ["Icon&#13;"]);

    fill(s3, "/emoji", &["😀😀<&#128512;"]);
    let xml = "<Delete><Object><Key>&#128512;&#x1F600;&#60;&amp;#128512;</Key></Object></Delete>";
    let delete = s3.request("POST", "/emoji").query("delete", "");
    delete.body(xml).send().ok();
    assert!(list(s3, "/emoji", &[]).ok().values("Key").is_empty());
}

/// Includes versitygw#2218 and ozone#6563: files that were written outside S3 had no ETags.
fn existing_directory_can_be_a_bucket(cluster: &TestCluster, s3: &Client) {
    let client = TestClient::new(cluster);
    let dfs = hadal_client::Client::from(client.dfs());
    let _writer = client.block_on(async {
        let mut writer = dfs.create("/warehouse/open").await.unwrap();
        writer.write_all(b"recorded").await.unwrap();
        writer.sync_all().await.unwrap();
        writer.write_all(b", and flushed").await.unwrap();
        writer.flush().await.unwrap();
        writer
    });
    for _ in 0..2 {
        cluster.run(&["bucket", "add", "sales", "/warehouse"]).ok();
    }
    assert_contains(
        cluster.run(&["bucket", "add", "sales", "/"]).error(),
        &["another directory"],
    );
    let table = cluster.run(&["bucket", "list"]).ok().stdout;
    assert_contains(&table, &["DIRECTORY\n", "/warehouse\n"]);
    let page = list(s3, "/sales", &[]).ok();
    for method in ["HEAD", "GET"] {
        let object = s3.request(method, "/sales/open").send().ok();
        assert_eq!(
            page.values("Size"),
            [object.header("content-length").unwrap()]
        );
        assert_eq!(page.values("ETag"), [object.header("etag").unwrap()]);
    }
    assert_eq!(code(s3, "DELETE", "/sales/open"), "AccessDenied");
    let log = cluster.root().join("logs/nn1-audit.log");
    let lines = ["open", "delete"]
        .map(|it| format!("cmd={it}\tsrc=/warehouse/open\tdst=null\tperm=null\tproto=s3"));
    await_text(&[&lines[0], &lines[1]], || {
        std::fs::read_to_string(&log).unwrap()
    });
    assert_eq!(code(s3, "PUT", "/sales"), "BucketAlreadyExists");
    assert_eq!(code(s3, "DELETE", "/sales"), "AccessDenied");
    assert_eq!(list(s3, "/", &[("prefix", "s")]).values("Name"), ["sales"]);

    cluster.dfs(&["-chmod", "711", "/warehouse"]).ok();
    assert!(
        list(s3, "/", &[("prefix", "s")])
            .ok()
            .values("Name")
            .is_empty()
    );
    assert_eq!(s3.request("HEAD", "/sales").send().status, 403);
    cluster.run(&["bucket", "remove", "sales"]).ok();
    assert_eq!(s3.request("HEAD", "/sales").send().status, 404);
}
