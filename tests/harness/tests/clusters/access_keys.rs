//! Tests what an access key allows over S3, and what a stolen gateway certificate does not.

use crate::service_acls::PolicyFile;
use hadal_client::Client;
use hadal_client_core::FaultClass::{AccessDenied, Forbidden};
use hadal_proto::access_key::AccessKeyId;
use hadal_proto::client::{Login, ProxiedUser, Request};
use harness::kms::FakeKms;
use harness::s3::{Gateway, Reply};
use harness::{
    TestClient, TestCluster, assert_contains, await_text, eventually, find_files, take_turn,
};
use serde_json::json;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

/// Ann is in `staff` and in the supergroup. `/lake` is the bucket `lake`.
struct Fixture {
    gateway: Gateway,
    cluster: TestCluster,
    kms: FakeKms,
    /// Ann's key.
    id: String,
    secret: String,
}

#[track_caller]
fn assert_denied(reply: &Reply) {
    assert_eq!((reply.status, &*reply.code()), (403, "AccessDenied"));
}

#[test]
fn keys_have_the_access_of_their_holders_and_no_more() {
    let _turn = take_turn();
    let (kms, dir) = (FakeKms::start(), tempfile::tempdir().unwrap());
    kms.create_key("key", 128);
    let policy = |id: u32, path: &str, kind: &str| {
        let accesses = ["read", "write", "execute"].map(|it| json!({ "type": it }));
        json!({
            "id": id,
            "resources": {"path": {"values": [path], "isRecursive": true}},
            kind: [{"accesses": accesses, "users": ["ann"]}],
        })
    };
    let policies = [
        policy(1, "/lake/granted", "policyItems"),
        policy(2, "/lake/pii", "denyPolicyItems"),
    ];
    let policies = json!({"serviceName": "lake", "policyVersion": 1, "policies": policies});
    let [ranger, groups] = ["ranger", "groups"].map(|it| dir.path().join(it));
    fs::write(&ranger, policies.to_string()).unwrap();
    fs::write(&groups, "staff: ann\nsupergroup: ann").unwrap();
    let service_acls = PolicyFile::new(&[("client.protocol.hosts.blocked", "10.9.9.9")]);
    let cluster = TestCluster::start_with_environment(
        1,
        &[
            ("HADAL_KMS__URI", &*kms.uri()),
            ("HADAL_RANGER__POLICY_FILE", ranger.to_str().unwrap()),
            ("HADAL_CLUSTER__GROUPS", groups.to_str().unwrap()),
            service_acls.variable(),
        ],
    );
    drop(TestClient::for_user(&cluster, "ann"));
    let setup = cluster.script(
        "hadal dfs -mkdir -p /lake/{admins,staff,acl,granted,pii,open,names,space,zone}
         hadal dfs -touchz /lake/{admins,staff,acl,granted,pii}/old
         hadal dfs -chmod -R 770 /lake/{admins,staff,acl,granted}
         hadal dfs -chmod -R 777 /lake/{pii,open,names,space,zone}
         hadal dfs -chgrp -R staff /lake/staff
         hadal dfs -setfacl -R -m user:ann:rwx /lake/acl
         hadal dfs -setfacl -m default:user:bob:r-- /lake/acl
         hadal dfsadmin -setQuota 2 /lake/names
         hadal dfsadmin -setSpaceQuota 1 /lake/space
         hadal crypto -createZone -keyName key -path /lake/zone
         hadal bucket add lake /lake",
    );
    setup.ok();
    let key = cluster
        .hadal("-D tls.name=ann --json keys create")
        .ok()
        .json();
    let [id, secret] = ["id", "secret"].map(|it| key[it].as_str().unwrap().to_owned());
    let fixture = Fixture {
        gateway: Gateway::start(&cluster, &[]),
        cluster,
        kms,
        id,
        secret,
    };
    fixture.modes_acls_and_ranger();
    fixture.quotas();
    fixture.dev_user_shares_files_with_the_shell();
    fixture.zones();
    fixture.restricted_keys();
    fixture.each_request_has_its_own_origin();
    attack_with_gateway_certificate(&fixture.cluster, &fixture.id, "ann");
    fixture.secret_does_not_leak();
    fixture.revocation();
}

impl Fixture {
    /// A PUT writes the key as the object's content.
    fn send(&self, method: &str, key: &str) -> Reply {
        let s3 = self.gateway.client(&self.id, &self.secret);
        let body = if method == "PUT" { key } else { "" };
        s3.request(method, &format!("/lake/{key}"))
            .body(body)
            .send()
    }

    fn modes_acls_and_ranger(&self) {
        let s3 = self.gateway.client(&self.id, &self.secret);
        for dir in ["admins", "pii", "staff", "acl", "granted"] {
            let (old, source) = (format!("{dir}/old"), format!("/lake/{dir}/old"));
            let replies = [
                self.send("GET", &old),
                s3.request("GET", "/lake")
                    .query("prefix", &format!("{dir}/"))
                    .send(),
                s3.request("PUT", "/lake/open/copy")
                    .header("x-amz-copy-source", &source)
                    .send(),
                s3.request("POST", &source).query("uploads", "").send(),
                self.send("PUT", &format!("{dir}/new")),
                self.send("PUT", &format!("{dir}/marker/new")),
                self.send("PUT", &old),
                self.send("DELETE", &old),
            ];
            let expected = match dir {
                "admins" | "pii" => [403; 8],
                _ => [200, 200, 200, 200, 200, 200, 200, 204],
            };
            assert_eq!(replies.map(|it| it.status), expected, "{dir}");
        }
        let acls = self.cluster.hadal("dfs -getfacl /lake/*/new");
        assert_contains(
            &acls.ok().stdout,
            &["owner: ann", "group: staff", "user:bob:r--"],
        );
    }

    fn dev_user_shares_files_with_the_shell(&self) {
        let s3 = self.gateway.dev_client();
        s3.request("PUT", "/shared").send().ok();
        self.cluster.hadal("dfs -mkdir /buckets/shared/dir").ok();
        s3.request("PUT", "/shared/dir/file")
            .body("data")
            .send()
            .ok();
        assert_eq!(self.cluster.cat("/buckets/shared/dir/file"), "data");
    }

    fn quotas(&self) {
        self.send("PUT", "names/first").ok();
        for key in ["names/second", "space/first"] {
            assert_contains(&self.send("PUT", key).text(), &["quota"]);
            assert_eq!(self.send("HEAD", key).status, 404);
        }
    }

    fn zones(&self) {
        self.send("PUT", "zone/file").ok();
        assert_eq!(self.send("GET", "zone/file").text(), "zone/file");
        assert_eq!(self.kms.decrypters(), ["ann", "ann"]);
        let raw = self.cluster.hadal("dfs -cat /.reserved/raw/lake/zone/file");
        assert_ne!(raw.ok().bytes, b"zone/file");
        self.kms.deny("ann");
        assert_denied(&self.send("GET", "zone/file"));
        assert_denied(&self.send("PUT", "zone/file"));
        assert_eq!(self.cluster.cat("/lake/zone/file"), "zone/file");
    }

    fn restricted_keys(&self) {
        let cluster = &self.cluster;
        cluster.hadal("bucket add zone /lake/zone").ok();
        let [reader, scoped] = ["--read-only --expires-in 1d", "--bucket zone"].map(|options| {
            let key = cluster
                .hadal(&format!("--json keys create --user cat {options}"))
                .ok()
                .json();
            let [id, secret] = ["id", "secret"].map(|it| key[it].as_str().unwrap());
            self.gateway.client(id, secret)
        });
        assert_contains(
            &cluster.hadal("keys list --user cat").ok().stdout,
            &["read-only", "zone"],
        );
        cluster.hadal("dfs -touchz /lake/open/kept").ok();
        let kept = "/lake/open/kept";

        scoped
            .request("PUT", "/zone/a")
            .body(vec![7; 5 << 20])
            .send()
            .ok();
        // Completing an encrypted upload reads its parts back by inode.
        let upload = scoped
            .request("POST", "/zone/b")
            .query("uploads", "")
            .send()
            .ok()
            .values("UploadId");
        let in_upload = |method| {
            scoped
                .request(method, "/zone/b")
                .query("uploadId", &upload[0])
        };
        let copy_part = |number, source| {
            in_upload("PUT")
                .query("partNumber", number)
                .header("x-amz-copy-source", source)
                .send()
        };
        assert_denied(&copy_part("1", kept));
        let parts = ["1", "2"]
            .map(|number| {
                let tag = copy_part(number, "/zone/a").ok().values("ETag").concat();
                format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>")
            })
            .concat();
        let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        in_upload("POST").body(document).send().ok();
        assert_eq!(
            scoped.request("GET", "/zone/b").send().ok().body.len(),
            10 << 20
        );
        let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
        for (method, body) in [("PUT", tags), ("DELETE", "")] {
            let [allowed, denied] =
                [&scoped, &reader].map(|s3| s3.request(method, "/zone/b").query("tagging", ""));
            allowed.body(body).send().ok();
            assert_denied(&denied.body(body).send());
        }
        assert_eq!(scoped.request("DELETE", "/zone/b").send().status, 204);
        assert_eq!(scoped.request("GET", "/").send().values("Name"), ["zone"]);

        let mut denied = vec![
            scoped.request("GET", kept),
            scoped.request("GET", "/lake"),
            scoped.request("GET", "/lake").query("uploads", ""),
            scoped
                .request("PUT", "/zone/c")
                .header("x-amz-copy-source", kept),
        ];
        for s3 in [&reader, &scoped] {
            denied.extend([
                s3.request("PUT", kept),
                s3.request("PUT", kept)
                    .header("x-amz-copy-source", "/zone/a"),
                s3.request("PUT", "/lake/open/dir/"),
                s3.request("POST", kept).query("uploads", ""),
                s3.request("DELETE", kept),
                s3.request("PUT", "/another"),
                s3.request("DELETE", "/zone"),
            ]);
        }
        for request in denied {
            for reply in [request.send(), request.presigned(600).send()] {
                assert_denied(&reply);
                assert_contains(&reply.text(), &["The access key"]);
            }
        }
        assert_eq!(reader.request("GET", kept).send().ok().text(), "");
    }

    fn each_request_has_its_own_origin(&self) {
        let client = TestClient::with_certificate(&self.cluster, "gateway");
        let gateway = Client::from(client.dfs()).gateway();
        client.block_on(async {
            let key = gateway.look_up(&self.id).await.unwrap().unwrap();
            let blocked = gateway.client(&key, [10, 9, 9, 9].into(), "first");
            let allowed = gateway.client(&key, [10, 1, 2, 3].into(), "second");
            allowed.metadata("/lake").await.unwrap();
            let error = blocked.metadata("/lake").await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::PermissionDenied);
        });
        let line = "ugi=ann (auth:ACCESS_KEY)\tip=/10.1.2.3\tcmd=getfileinfo\tsrc=/lake\tdst=null\t\
                    perm=null\tproto=s3\tcallerContext=second";
        let created = format!("cmd=createAccessKey\tsrc={}\tdst=ann", self.id);
        let log = self.cluster.root().join("logs/nn1-audit.log");
        await_text(&[line, &created], || fs::read_to_string(&log).unwrap());
    }

    fn secret_does_not_leak(&self) {
        let cluster = &self.cluster;
        cluster.hadal("dfsadmin -rollEdits").ok();
        let edits = eventually("a finalized segment has the key", || {
            let segments = find_files(&cluster.data("jn1"), "edits_0");
            let dump = |it: &PathBuf| cluster.run(&["oev", "-i", it.to_str().unwrap()]).stdout;
            let mut dumps = segments.iter().map(dump);
            dumps
                .find(|it| it.contains(&self.id))
                .ok_or(format!("{segments:?}"))
        });
        let listing = cluster.hadal("keys list --all").ok().stdout;
        assert_contains(&listing, &[&self.id, "ann"]);
        let logs = find_files(&cluster.root().join("logs"), "");
        let logs = logs.iter().map(|it| fs::read_to_string(it).unwrap());
        for text in logs.chain([edits, listing, self.gateway.log()]) {
            assert!(!text.contains(&self.secret));
        }
    }

    fn revocation(&self) {
        // This leaves the secret in the gateway's cache.
        self.send("GET", "staff/new").ok();
        let command = format!("-D tls.name=ann keys revoke {}", self.id);
        self.cluster.hadal(&command).ok();
        for method in ["GET", "PUT"] {
            assert_eq!(self.send(method, "staff/new").code(), "InvalidAccessKeyId");
        }
    }
}

/// `id` is a key of `holder`, which the attacker has seen in a request.
pub(crate) fn attack_with_gateway_certificate(cluster: &TestCluster, id: &str, holder: &str) {
    let id = AccessKeyId::parse(id).unwrap();
    let thief = TestClient::with_certificate(cluster, "gateway");
    let (dfs, superuser) = (thief.dfs(), &thief.config().cluster.superuser);
    let claim = |id, name: &str| ProxiedUser::with_access_key(id, name, [127, 0, 0, 1].into());
    let refusal = |user: Option<&ProxiedUser>, request| {
        let dfs = user.map_or(dfs.clone(), |user| dfs.as_user(user));
        let outcome = thief.block_on(dfs.call(request));
        outcome.err().map(|error| error.class().unwrap())
    };
    let (genuine, stat) = (claim(id, holder), || Request::GetFileInfo {
        path: "/".into(),
    });
    assert_eq!(refusal(Some(&genuine), stat()), None);
    assert_eq!(refusal(None, stat()), Some(Forbidden));
    for user in [
        claim(id, superuser),
        claim(id, "bob"),
        claim(AccessKeyId::default(), holder),
    ] {
        assert_eq!(refusal(Some(&user), stat()), Some(AccessDenied), "{user:?}");
    }
    let forgeries: [fn(&mut ProxiedUser); 5] = [
        |it| it.may_be_superuser = true,
        |it| it.client = None,
        |it| it.client.as_mut().unwrap().login = Login::Simple,
        |it| it.client.as_mut().unwrap().login = Login::Kerberos,
        |it| it.client.as_mut().unwrap().real_user = Some("hive".into()),
    ];
    for forge in forgeries {
        let mut user = genuine.clone();
        forge(&mut user);
        assert_eq!(refusal(Some(&user), stat()), Some(Forbidden), "{user:?}");
    }
    let empty = String::new;
    for request in [
        Request::CheckSuperuser { request: None },
        Request::GetDataEncryptionKey,
        Request::GetDelegationToken {
            owner: empty(),
            real_user: empty(),
            renewer: empty(),
        },
        Request::CreateAccessKey {
            user: holder.into(),
            comment: empty(),
        },
        Request::ListAccessKeys {
            user: None,
            from: id,
        },
        Request::RevokeAccessKey { id },
    ] {
        for user in [None, Some(&genuine)] {
            let class = refusal(user, request.clone());
            assert!(
                matches!(class, Some(Forbidden | AccessDenied)),
                "{request:?}: {class:?}"
            );
        }
    }
    let admin = cluster.hadal("-D tls.name=gateway haadmin -checkHealth nn1");
    assert_contains(&admin.stderr, &["Forbidden"]);

    // Not even the superuser can ask for a secret.
    let admin = TestClient::with_certificate(cluster, superuser);
    let secret = admin.block_on(admin.dfs().look_up_access_key(id));
    assert_eq!(secret.unwrap_err().class(), Some(Forbidden));
}
