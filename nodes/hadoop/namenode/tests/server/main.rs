//! The server from the view of Hadoop's clients, with a scripted NameNode.

mod world;

use crate::world::{Client, World, status};
use hadal_hadoop::access::Access;
use hadal_hadoop::client::{CompleteRequestProto, EmptyProto, FlagProto, TextProto};
use hadal_hadoop::exception;
use hadal_proto::client::{Request, Response};
use hadal_proto::{Fault, FaultClass};
use std::collections::BTreeSet;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

fn found(status: Option<hadal_proto::client::FileStatus>) -> Result<Response, Fault> {
    Ok(Response::FileInfo { status })
}

/// A namespace with a single file, `/f`.
fn tree(request: &Request) -> Result<Response, Fault> {
    match request {
        Request::GetFileInfo { path } => found(match path.as_str() {
            "/f" => Some(status("f", 4, false)),
            _ => None,
        }),
        _ => Ok(Response::Flag { value: true }),
    }
}

/// Anything assembled from several requests would not be atomic.
#[tokio::test]
async fn each_call_is_one_request_whatever_the_answer() {
    let path = TextProto { value: "/d".into() };
    let methods = [
        "getFileInfo",
        "getLocatedFileInfo",
        "getListing",
        "getBatchedListing",
        "getBlockLocations",
        "getContentSummary",
        "getQuotaUsage",
        "getPreferredBlockSize",
        "getEnclosingRoot",
        "checkAccess",
        "getAclStatus",
        "getXAttrs",
        "listXAttrs",
        "getStoragePolicy",
        "setStoragePolicy",
        "mkdirs",
        "create",
        "rename",
        "rename2",
        "delete",
        "concat",
        "setReplication",
        "setPermission",
        "setOwner",
        "setTimes",
        "setAcl",
        "setQuota",
    ];
    for (class, thrown) in [
        (FaultClass::NotFound, exception::FILE_NOT_FOUND),
        (FaultClass::AccessDenied, exception::ACCESS_CONTROL),
    ] {
        let world = World::new(move |_: &Request| Err(Fault::new(class, "refused"))).await;
        let mut client = Client::new(world.address, "ann", 1).await;
        for method in methods {
            let answer = client.call::<EmptyProto>(method, &path).await;
            assert_eq!(answer, Err(thrown.into()), "{method} hides the error");
            let requests = std::mem::take(&mut *world.asked.lock().unwrap());
            assert_eq!(requests.len(), 1, "{method}: {requests:?}");
        }
    }
}

/// Leases belong to the writer's name, whatever connection it uses. Its calls are still kept apart by process.
#[tokio::test]
async fn writers_are_known_by_name_and_calls_by_process() {
    let world = World::new(tree).await;
    let complete = CompleteRequestProto {
        src: "/f".into(),
        client_name: "DFSClient_1".into(),
        ..Default::default()
    };
    for process in [1, 2, 1] {
        let mut client = Client::new(world.address, "ann", process).await;
        let closed: FlagProto = client.call("complete", &complete).await.unwrap();
        assert!(closed.result);
    }
    let asked = world.asked.lock().unwrap();
    let [first, second, again] = &asked[..] else {
        panic!("{asked:?}");
    };
    assert_eq!(first.client, second.client);
    assert_ne!(first.call, second.call);
    assert_eq!(first.call, again.call);
    assert_eq!(first.proxied.as_ref().unwrap().name, "ann");
}

/// Who is not let in hears why, and the NameNode hears nothing of them.
#[tokio::test]
async fn clients_that_are_not_let_in_reach_no_namenode() {
    let only_ann = Access {
        users: Some(BTreeSet::from(["ann".to_owned()])),
        ..Access::default()
    };
    let elsewhere = Access {
        networks: vec!["10.0.0.0/8".parse().unwrap()],
        ..Access::default()
    };
    for (access, user) in [
        (&only_ann, "bob"),
        (&only_ann, "hdfs"),
        (&only_ann, ""),
        (&elsewhere, "ann"),
    ] {
        let world = World::with_access(access.clone(), tree).await;
        let mut client = Client::new(world.address, user, 1).await;
        let (refusal, _) = client.answer().await.expect("a reason");
        let class = refusal.exception_class_name;
        assert_eq!(class.as_deref(), Some(exception::AUTHORIZATION), "{user}");
        assert_eq!(client.answer().await, None, "{user}");
        assert!(world.asked.lock().unwrap().is_empty(), "{user}");
    }
    let world = World::with_access(only_ann, tree).await;
    let mut client = Client::new(world.address, "ann", 1).await;
    let path = TextProto { value: "/f".into() };
    let found = client.call::<EmptyProto>("getFileInfo", &path).await;
    assert!(found.is_ok());
}

#[tokio::test]
async fn what_is_not_there_is_refused_by_name() {
    let world = World::new(tree).await;
    let mut client = Client::new(world.address, "ann", 1).await;
    for (method, class) in [
        ("createSnapshot", exception::UNSUPPORTED),
        ("makeCoffee", exception::NO_SUCH_METHOD),
    ] {
        let thrown = client.call::<EmptyProto>(method, &EmptyProto {}).await;
        assert_eq!(thrown, Err(class.into()));
    }
}

/// Clients that are silent, stop within a call, or do not read their answers delay nobody else.
#[tokio::test]
async fn others_are_served_beside_clients_that_stall() {
    let world = World::new(tree).await;
    let _silent = TcpStream::connect(world.address).await.unwrap();
    let mut half = Client::new(world.address, "ann", 1).await;
    half.send(0, &[&[200]]).await;
    let mut deaf = Client::new(world.address, "ann", 2).await;
    let method = [9, 9, 9];
    deaf.send(0, &[&method]).await;
    let mut client = Client::new(world.address, "ann", 3).await;
    let path = TextProto { value: "/f".into() };
    let answer = client
        .call::<hadal_hadoop::client::FileResponseProto>("getFileInfo", &path)
        .await;
    assert!(answer.unwrap().fs.is_some());
}

/// A client that insists on Kerberos gives up when it hears that there is none. Others continue with a user name.
#[tokio::test]
async fn a_client_that_wants_kerberos_is_told_that_there_is_none() {
    let world = World::new(tree).await;
    let mut stream = TcpStream::connect(world.address).await.unwrap();
    // As Hadoop 3.5.0 sends it: the preamble, then a question for the available methods.
    stream.write_all(b"hrpc\x09\0\xdf").await.unwrap();
    let negotiate =
        b"\0\0\0\x15\x11\x08\x02\x10\0\x18\x41\x22\0\x28\x01\x3a\x05\x0a\x03CLI\x02\x10\x01";
    stream.write_all(negotiate).await.unwrap();
    let mut answer = vec![0; stream.read_u32().await.unwrap() as usize];
    stream.read_exact(&mut answer).await.unwrap();
    // The last message is RpcSaslProto { state: SUCCESS }.
    assert!(answer.ends_with(&[2, 0x10, 0]), "{answer:?}");
}

#[tokio::test]
async fn browsers_learn_that_this_is_no_web_interface() {
    let world = World::new(tree).await;
    let mut stream = TcpStream::connect(world.address).await.unwrap();
    stream
        .write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 404 Not Found\r\n"), "{answer}");
}
