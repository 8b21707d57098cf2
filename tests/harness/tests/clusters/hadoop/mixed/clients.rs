//! Each user's clients for the four protocols.

use super::steps::{Call, Change, Mode, Protocol, USERS};
use hadal_client::{Access, Client, FileWriter, Permissions};
use hadal_proto::acl::access_bits;
use harness::s3::{self, Gateway};
use harness::{TestClient, TestCluster, WAIT_LIMIT};
use minreq::Method::{self, Delete, Get, Post, Put};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Write};
use std::process::Child;
use std::sync::mpsc::{self, Receiver};
use tokio::io::AsyncWriteExt;

/// What a call returned, or its error message.
pub(super) type Outcome = Result<String, String>;

/// A user and a path in one of the trees.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) user: &'a str,
    /// A top-level directory. The mixed tree's is also a bucket of the same name.
    pub(super) root: &'a str,
    pub(super) path: &'a str,
}

impl Target<'_> {
    fn full_path(self) -> String {
        [self.root, self.path].concat()
    }
}

pub(super) struct Clients {
    pub(super) superuser: String,
    java: Java,
    writers: BTreeMap<u64, FileWriter>,
    native: BTreeMap<String, (Client, TestClient)>,
    http_address: String,
    s3: BTreeMap<&'static str, s3::Client>,
}

impl Clients {
    pub(super) fn new(cluster: &TestCluster, gateway: &Gateway) -> Self {
        let java = Java::start(cluster);
        let admin = TestClient::new(cluster);
        let superuser = admin.config().cluster.superuser.clone();
        let mut native = BTreeMap::from([(superuser.clone(), (Client::from(admin.dfs()), admin))]);
        let mut s3 = BTreeMap::new();
        for user in USERS {
            let runtime = TestClient::for_user(cluster, user);
            native.insert(user.into(), (Client::from(runtime.dfs()), runtime));
            let key = cluster
                .run(&["--json", "keys", "create", "--user", user])
                .ok()
                .json();
            let [id, secret] = ["id", "secret"].map(|it| key[it].as_str().unwrap());
            s3.insert(user, gateway.client(id, secret));
        }
        Self {
            superuser,
            java,
            writers: BTreeMap::new(),
            native,
            http_address: crate::console::http_address(cluster, "nn1"),
            s3,
        }
    }

    #[track_caller]
    pub(super) fn admin<T>(&self, work: impl AsyncFnOnce(&Client) -> hadal_client::Result<T>) -> T {
        let (client, runtime) = &self.native[&self.superuser];
        runtime.block_on(work(client)).unwrap()
    }

    pub(super) fn call(&mut self, protocol: Protocol, target: Target<'_>, call: &Call) -> Outcome {
        match protocol {
            Protocol::Hadoop => self.java.call(target, call),
            Protocol::Native => {
                let (client, runtime) = &self.native[target.user];
                let work = Box::pin(call_native(client, &mut self.writers, target, call));
                runtime.block_on(work).map_err(|it| it.to_string())
            }
            Protocol::WebHdfs => call_webhdfs(&self.http_address, target, call),
        }
    }

    /// Returns a line for each file. Directories are left out, because S3 hides some of them.
    pub(super) fn list(
        &mut self,
        protocol: Protocol,
        target: Target<'_>,
        recursive: bool,
    ) -> Outcome {
        let mut lines = String::new();
        for name in self.call(protocol, target, &Call::List)?.split_whitespace() {
            let child = format!("{}/{name}", target.path);
            match child.strip_suffix('/') {
                Some(path) if recursive => {
                    lines += &self.list(protocol, Target { path, ..target }, true)?
                }
                Some(_) => {}
                None => lines.extend([child.as_str(), "\n"]),
            }
        }
        Ok(lines)
    }

    /// Like [`Self::list`], over S3.
    pub(super) fn list_objects(&self, target: Target<'_>, recursive: bool) -> Outcome {
        let request = self.s3[target.user]
            .request("GET", target.root)
            .query("prefix", &format!("{}/", target.path)[1..])
            .query("delimiter", if recursive { "" } else { "/" });
        let keys = send_s3(request)?.values("Key");
        let files = keys.iter().filter(|it| !it.ends_with('/'));
        Ok(files.flat_map(|it| ["/", it.as_str(), "\n"]).collect())
    }

    pub(super) fn get_object(&self, target: Target<'_>) -> Outcome {
        let [get, head] = ["GET", "HEAD"]
            .map(|it| send_s3(self.s3[target.user].request(it, &target.full_path())));
        for name in ["content-length", "etag"] {
            let [get, head] = [&get, &head].map(|it| it.as_ref().ok().map(|it| it.header(name)));
            assert_eq!(get, head, "GET and HEAD disagree on {name}");
        }
        Ok(get?.text())
    }

    pub(super) fn change_object(&self, target: Target<'_>, change: &Change) -> Outcome {
        let mut path = target.full_path();
        if let Change::PutDirectory | Change::Delete { slash: true } = change {
            path.push('/');
        }
        let request = |method: &str| self.s3[target.user].request(method, &path);
        let request = match change {
            Change::Put(data) => request("PUT").body(data),
            Change::PutDirectory => request("PUT"),
            Change::CopyFrom(source) => request("PUT")
                .header("x-amz-copy-source", &format!("{}{source}", target.root))
                .header("x-amz-metadata-directive", "REPLACE"),
            Change::Delete { .. } => request("DELETE"),
            Change::Upload(data) => {
                let id = send_s3(request("POST").query("uploads", ""))?
                    .values("UploadId")
                    .remove(0);
                let part = request("PUT")
                    .query("uploadId", &id)
                    .query("partNumber", "1");
                let reply = send_s3(part.body(data))?;
                return Ok(format!("{id} {}", reply.header("etag").unwrap()));
            }
            Change::Complete { receipt, .. } => {
                let (id, etag) = receipt.split_once(' ').unwrap();
                request("POST").query("uploadId", id).body(format!(
                    "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag>\
                     </Part></CompleteMultipartUpload>"
                ))
            }
        };
        send_s3(request).map(|_| String::new())
    }
}

fn send_s3(request: s3::Request) -> Result<s3::Reply, String> {
    let reply = request.send();
    assert!(reply.status < 500, "{}: {}", reply.status, reply.text());
    // A slow copy or completion reports its error with status 200.
    match reply.status < 300 && reply.code().is_empty() {
        true => Ok(reply),
        false => Err(reply.values("Message").concat()),
    }
}

/// Hadoop's client, which is killed on drop.
struct Java {
    process: Child,
    replies: Receiver<String>,
}

impl Java {
    fn start(cluster: &TestCluster) -> Self {
        let mut process = crate::hadoop::start_class(cluster, "Calls", &[]);
        let output = BufReader::new(process.stdout.take().expect("stdout is piped"));
        let (tx, replies) = mpsc::sync_channel(1);
        std::thread::spawn(move || {
            output
                .lines()
                .map_while(Result::ok)
                .try_for_each(|it| tx.send(it))
        });
        Self { process, replies }
    }

    fn call(&mut self, target: Target<'_>, call: &Call) -> Outcome {
        let Target { user, root, path } = target;
        let words = match call {
            Call::Read => "read".to_owned(),
            Call::List => "list".into(),
            Call::Write(mode, data) => format!("write {mode:?} {data}"),
            Call::Open(id, mode, data) => format!("open {id}{root} {mode:?} {data}"),
            Call::Flush(id, data) => format!("flush {id}{root} {data}"),
            Call::Close(id) => format!("close {id}{root}"),
            Call::Access(access) => format!("access {access}"),
            Call::Mkdirs => "mkdirs".into(),
            Call::Delete { recursive } => format!("delete {recursive}"),
            Call::Rename(to) => format!("rename {root}{to}"),
            Call::Chmod(mode) => format!("chmod {mode}"),
            Call::Chown(owner, group) => format!("chown {owner} {group}"),
            Call::ModifyAcl(entries) => format!("modifyAcl {entries}"),
            Call::RemoveAcl => "removeAcl".into(),
            Call::SetQuota { names, space } => {
                format!("setQuota {} {}", limit(*names), limit(*space))
            }
        };
        let input = self.process.stdin.as_mut().expect("stdin is piped");
        writeln!(input, "{user} {root}{path} {words}").expect("java reads its input");
        let reply = self.replies.recv_timeout(WAIT_LIMIT).expect("java replies");
        match reply.split_once(' ') {
            Some(("ok", result)) => Ok(result.into()),
            Some(("error", message)) => Err(message.into()),
            _ => panic!("java printed {reply:?}"),
        }
    }
}

impl Drop for Java {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Encodes a quota as Hadoop does.
fn limit(quota: Option<u64>) -> i64 {
    quota.map_or(-1, u64::cast_signed)
}

async fn call_native(
    client: &Client,
    writers: &mut BTreeMap<u64, FileWriter>,
    target: Target<'_>,
    call: &Call,
) -> io::Result<String> {
    let path = &target.full_path();
    let mut result = String::new();
    match call {
        Call::Read => result = client.read_to_string(path).await?,
        Call::List => {
            let mut entries = client.read_dir(path).await?;
            while let Some(it) = entries.next_entry().await? {
                result.extend([
                    it.file_name(),
                    if it.metadata().is_dir() { "/ " } else { " " },
                ]);
            }
        }
        Call::Write(mode, data) | Call::Open(_, mode, data) => {
            let mut writer = match mode {
                Mode::Create => client.create_new(path).await?,
                Mode::Overwrite => client.create(path).await?,
                Mode::Append => client.append(path).await?,
            };
            writer.write_all(data.as_bytes()).await?;
            if let Call::Open(id, ..) = call {
                writer.flush().await?;
                writers.insert(*id, writer);
            } else {
                writer.close().await?;
            }
        }
        Call::Flush(id, data) => {
            let writer = writers.get_mut(id).unwrap();
            writer.write_all(data.as_bytes()).await?;
            writer.flush().await?;
        }
        Call::Close(id) => writers.remove(id).unwrap().close().await?,
        Call::Access(access) => {
            let access = Access::from_bits(access_bits(access).unwrap());
            client.check_access(path, access).await?;
        }
        Call::Mkdirs => client.create_dir_all(path).await?,
        Call::Delete { recursive: true } => client.remove_dir_all(path).await?,
        Call::Delete { recursive: false } => client.remove(path).await?,
        Call::Rename(to) => client.rename(path, &format!("{}{to}", target.root)).await?,
        Call::Chmod(mode) => {
            let mode = Permissions::from_mode(u16::from_str_radix(mode, 8).unwrap());
            client.set_permissions(path, mode).await?;
        }
        Call::Chown(owner, group) => client.chown(path, Some(*owner), Some(*group)).await?,
        Call::ModifyAcl(entries) => {
            client
                .modify_acl_entries(path, &entries.parse().unwrap())
                .await?
        }
        Call::RemoveAcl => client.remove_acl(path).await?,
        Call::SetQuota { names, space } => {
            client.admin().set_name_quota(path, *names).await?;
            client.admin().set_space_quota(path, *space).await?;
        }
    }
    Ok(result)
}

fn call_webhdfs(address: &str, target: Target<'_>, call: &Call) -> Outcome {
    let Target { user, root, path } = target;
    let (method, query) = match call {
        Call::Read => (Get, "OPEN".to_owned()),
        Call::List => (Get, "LISTSTATUS".into()),
        Call::Write(Mode::Append, _) => (Post, "APPEND".into()),
        Call::Write(mode, _) => {
            let overwrite = *mode == Mode::Overwrite;
            (
                Put,
                format!("CREATE&unmaskedpermission=666&overwrite={overwrite}"),
            )
        }
        Call::Open(..) | Call::Flush(..) | Call::Close(_) => unreachable!("WebHDFS cannot flush"),
        Call::Access(access) => (Get, format!("CHECKACCESS&fsaction={access}")),
        Call::Mkdirs => (Put, "MKDIRS&unmaskedpermission=777".into()),
        Call::Delete { recursive } => (Delete, format!("DELETE&recursive={recursive}")),
        Call::Rename(to) => (
            Put,
            format!("RENAME&renameoptions=OVERWRITE&destination={root}{to}"),
        ),
        Call::Chmod(mode) => (Put, format!("SETPERMISSION&permission={mode}")),
        Call::Chown(owner, group) => (Put, format!("SETOWNER&owner={owner}&group={group}")),
        Call::ModifyAcl(entries) => (Put, format!("MODIFYACLENTRIES&aclspec={entries}")),
        Call::RemoveAcl => (Put, "REMOVEACL".into()),
        Call::SetQuota { names, space } => {
            let (names, space) = (limit(*names), limit(*space));
            (
                Put,
                format!("SETQUOTA&namespacequota={names}&storagespacequota={space}"),
            )
        }
    };
    let url = format!("http://{address}/webhdfs/v1{root}{path}?user.name={user}&op={query}");
    let mut response = send_http(method.clone(), &url, "");
    if response.status_code == 307 {
        let body = match call {
            Call::Write(_, data) => data.as_str(),
            _ => "",
        };
        response = send_http(method, response.header("location").unwrap(), body);
    }
    let text = response.as_str().unwrap();
    let json: Value = serde_json::from_str(text).unwrap_or_default();
    if response.status_code >= 300 || json["boolean"].as_bool() == Some(false) {
        return Err(text.into());
    }
    let mut result = String::new();
    if let Call::Read = call {
        result += text;
    } else if let Call::List = call {
        for it in json["FileStatuses"]["FileStatus"].as_array().unwrap() {
            let end = if it["type"] == "DIRECTORY" { "/ " } else { " " };
            result.extend([it["pathSuffix"].as_str().unwrap(), end]);
        }
    }
    Ok(result)
}

fn send_http(method: Method, url: &str, body: &str) -> minreq::Response {
    minreq::Request::new(method, url)
        .with_body(body)
        .with_follow_redirects(false)
        .with_timeout(WAIT_LIMIT.as_secs())
        .send()
        .expect("WebHDFS responds")
}
