//! Tests for Hadoop RPC on the NameNode.

use super::{Scene, exception_class, run, run_with};
use hadal_env::{Env, Expect, Runtime};
use hadal_hadoop::access::Access;
use hadal_hadoop::client::{
    CreateFlag, CreateRequestProto, EmptyProto, FileResponseProto, TextProto,
};
use hadal_hadoop::exception;
use hadal_hadoop_namenode::Options;
use hadal_proto::admin;
use hadal_quic::{CallClient, Limit};
use hadal_types::Role;
use sim::daemons::{namenode_address, namenode_name};
use sim::hadoop::{CLIENT_PROTOCOL, Connection};
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) fn path(value: &str) -> TextProto {
    TextProto {
        value: value.into(),
    }
}

impl Scene {
    /// Returns the number of requests that have reached the namespace.
    async fn requests(&self) -> u64 {
        self.stats()
            .await
            .requests
            .iter()
            .map(|shard| shard.requests)
            .sum()
    }

    pub(super) async fn stats(&self) -> admin::NamenodeStats {
        let expect = Expect::node(Role::Namenode, namenode_name(0));
        let namenode = namenode_address(0).into();
        let dialing = CallClient::<admin::AdminProtocol>::dial(self.env.net(), &namenode, &expect);
        let (_conn, client, driver) = dialing.await.unwrap();
        self.env.spawn("calls", async { drop(driver.await) });
        let Ok(admin::Response::NamenodeStats { stats }) =
            client.call(&admin::Request::NamenodeStats).await
        else {
            panic!("expected NameNode statistics");
        };
        *stats
    }

    async fn is_served(&self) -> bool {
        let found: FileResponseProto = self
            .java("ann")
            .call("getFileInfo", &path("/"))
            .await
            .unwrap();
        found.fs.is_some()
    }
}

/// Each Hadoop call must map to a single namespace request. A call that made several requests would
/// not be atomic.
#[test]
fn each_call_makes_one_request_and_propagates_errors() {
    let methods = [
        "getFileInfo",
        "getLocatedFileInfo",
        "getListing",
        "getContentSummary",
        "getQuotaUsage",
        "getPreferredBlockSize",
        "checkAccess",
        "getAclStatus",
        "getXAttrs",
        "listXAttrs",
        "getStoragePolicy",
        "mkdirs",
        "delete",
        "setPermission",
        "setTimes",
    ];
    // The exception is not checked for these methods. Given only a path, they either fail with a
    // different error or report errors per path.
    let others = [
        "getBlockLocations",
        "getBatchedListing",
        "getEnclosingRoot",
        "setStoragePolicy",
        "create",
        "rename",
        "rename2",
        "concat",
        "setReplication",
        "setOwner",
        "setAcl",
        "setQuota",
    ];
    run(0, async move |scene| {
        scene.dfs.mkdirs("/private/d", 0o700, true).await.unwrap();
        scene.dfs.set_permission("/private", 0o700).await.unwrap();
        let mut java = scene.java("ann");
        for method in methods.iter().chain(&others) {
            let before = scene.requests().await;
            let outcome = java.call::<EmptyProto>(method, &path("/private/d")).await;
            assert_eq!(scene.requests().await, before + 1, "{method}: {outcome:?}");
            if methods.contains(method) {
                assert_eq!(
                    exception_class(outcome),
                    exception::ACCESS_CONTROL,
                    "{method}"
                );
            }
        }
    });
}

#[test]
fn retries_are_deduplicated_across_connections_but_not_processes() {
    run(0, async |scene| {
        let request = CreateRequestProto {
            src: "/f".into(),
            client_name: "DFSClient_1".into(),
            create_flag: CreateFlag::CREATE,
            replication: 1,
            block_size: 1 << 20,
            ..CreateRequestProto::default()
        };
        let create = async |process| {
            let mut connection = scene.connect_as(namenode_address(0), "ann").await;
            connection
                .send_call((process, 0), CLIENT_PROTOCOL, "create", &request)
                .await
                .unwrap();
            connection.response::<FileResponseProto>().await
        };
        let first = create(1).await.unwrap();
        assert_eq!(first.fs.as_ref().unwrap().owner, "ann");
        assert!(exception_class(create(2).await).ends_with("Exception"));
        assert_eq!(create(1).await.unwrap(), first);
    });
}

#[test]
fn unauthorized_clients_are_rejected_before_reaching_namespace() {
    let only_ann = Access {
        users: Some(BTreeSet::from(["ann".to_owned()])),
        ..Access::default()
    };
    let other_network = Access {
        networks: vec!["10.9.0.0/16".parse().unwrap()],
        ..Access::default()
    };
    for (access, user) in [
        (&only_ann, "bob"),
        (&only_ann, "hdfs"),
        (&only_ann, ""),
        (&other_network, "ann"),
    ] {
        let options = Options {
            access: access.clone(),
            ..Options::default()
        };
        run_with(0, options, async move |scene| {
            let before = scene.requests().await;
            let mut connection = scene.connect_as(namenode_address(0), user).await;
            connection
                .send_call((1, 0), CLIENT_PROTOCOL, "getFileInfo", &path("/"))
                .await
                .unwrap();
            assert_eq!(
                exception_class(connection.response::<EmptyProto>().await),
                exception::AUTHORIZATION,
                "{user}"
            );
            assert_eq!(connection.read_to_end().await.unwrap(), "", "{user}");
            assert_eq!(scene.requests().await, before, "{user}");
        });
    }
    let options = Options {
        access: only_ann,
        ..Options::default()
    };
    run_with(0, options, async |scene| assert!(scene.is_served().await));
}

#[test]
fn unsupported_and_unknown_methods_throw_distinct_exceptions() {
    run(0, async |scene| {
        for (method, class) in [
            ("createSymlink", exception::UNSUPPORTED),
            ("makeCoffee", exception::NO_SUCH_METHOD),
        ] {
            assert_eq!(
                exception_class(
                    scene
                        .java("ann")
                        .call::<EmptyProto>(method, &EmptyProto {})
                        .await
                ),
                class
            );
        }
    });
}

/// Sends calls until the server stops reading. Returns the number of calls sent.
async fn flood(connection: &Connection) -> i32 {
    for call in 0..1_000_000 {
        if connection
            .send_call((1, call), CLIENT_PROTOCOL, "getListing", &path("/"))
            .await
            .is_err()
        {
            return call;
        }
    }
    panic!("the server accepted unlimited calls from a client that never reads responses");
}

#[test]
fn stalled_clients_are_dropped_without_delaying_others() {
    run(0, async |scene| {
        for name in 0..20 {
            scene
                .dfs
                .mkdirs(&format!("/{name:0200}"), 0o755, false)
                .await
                .unwrap();
        }
        let address = namenode_address(0);
        let silent = scene.connect(address).await;
        let partial_frame = scene.connect_as(address, "ann").await;
        partial_frame.send(&[0, 0, 1, 0, 7]).await.unwrap();
        let not_reading = scene.connect_as(address, "ann").await;
        let before = scene.requests().await;
        let others = async {
            scene.env.world().sleep(Duration::from_secs(10)).await;
            assert!(scene.is_served().await);
        };
        let (sent, ()) = futures_util::join!(flood(&not_reading), others);
        // The network buffers 1 MiB in each direction, and each response is 5 KB.
        let evaluated = scene.requests().await - before;
        assert!(
            sent > 5_000 && evaluated < 400,
            "the server should stop evaluating calls from a client that does not read: {sent} sent, {evaluated} evaluated"
        );
        // Wait until well past the timeout. Otherwise, the reads below could unblock the
        // `not_reading` connection before the server drops it.
        scene.env.world().sleep(Duration::from_secs(10)).await;
        for mut stalled in [silent, partial_frame, not_reading] {
            stalled.read_to_end().await.unwrap();
        }
    });
}

#[test]
fn idle_connections_are_evicted_at_connection_limit() {
    let options = Options {
        connections_max: 8,
        ..Options::default()
    };
    run_with(0, options, async |scene| {
        let mut idle = Vec::new();
        for _ in 0..8 {
            idle.push(
                Connection::open(&scene.env, namenode_address(0))
                    .await
                    .unwrap(),
            );
        }
        scene.env.world().sleep(Duration::from_secs(40)).await;
        assert!(scene.is_served().await);
    });
}

#[test]
fn full_server_answers_new_clients_and_closes_idle_ones_only_as_needed() {
    let descriptors = Limit::descriptors(16);
    let options = Options {
        descriptors: descriptors.clone(),
        ..Options::default()
    };
    run_with(0, options, async move |scene| {
        let wait = |seconds| scene.env.world().sleep(Duration::from_secs(seconds));
        let mut idle = Vec::new();
        while descriptors.used() < 16 {
            idle.push(scene.connect_as(namenode_address(0), "ann").await);
            wait(1).await;
        }
        let mut refused = scene.connect_as(namenode_address(0), "bob").await;
        let response = refused.read_to_end().await.unwrap();
        assert!(String::from_utf8_lossy(&response).contains(exception::RETRIABLE));
        wait(120).await;
        assert_eq!(descriptors.used(), 13);
        // From now on, each newcomer displaces one idle connection.
        for _ in 0..8 {
            idle.push(scene.connect_as(namenode_address(0), "bob").await);
            wait(1).await;
        }
        assert_eq!(descriptors.used(), 14);
        drop(idle);
        wait(1).await;
        assert_eq!(descriptors.used(), 0);
    });
}

/// The server reports that Kerberos is not available. A client that requires Kerberos then gives
/// up, and other clients continue with a plain user name.
#[test]
fn sasl_negotiation_reports_that_kerberos_is_unavailable() {
    run(0, async |scene| {
        let mut connection = scene.connect(namenode_address(0)).await;
        // Send what Hadoop 3.5.0 sends: the preamble, followed by a request for the available
        // authentication methods.
        connection.send(b"hrpc\x09\0\xdf").await.unwrap();
        let negotiate =
            b"\0\0\0\x15\x11\x08\x02\x10\0\x18\x41\x22\0\x28\x01\x3a\x05\x0a\x03CLI\x02\x10\x01";
        connection.send(negotiate).await.unwrap();
        // The last message is RpcSaslProto { state: SUCCESS }.
        let response = connection.response_frame().await.unwrap();
        assert!(response.ends_with(&[2, 0x10, 0]), "{response:?}");
    });
}

#[test]
fn http_request_to_rpc_port_returns_404() {
    run(0, async |scene| {
        let mut connection = scene.connect(namenode_address(0)).await;
        connection
            .send(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
            .await
            .unwrap();
        let response = connection.read_to_end().await.unwrap();
        assert!(
            response.starts_with(b"HTTP/1.1 404 Not Found\r\n"),
            "{response:?}"
        );
    });
}

#[test]
fn client_that_recovers_many_leases_does_not_wait_for_each() {
    use hadal_env::Clock;
    use hadal_hadoop::client::{FlagProto, RecoverLeaseRequestProto};
    run(1, async |scene| {
        let paths = || (0..10).map(|index| format!("/log{index}"));
        for path in paths() {
            let mut file = scene.dfs.create(&path, &Default::default()).await.unwrap();
            file.write_all(b"entry").await.unwrap();
            file.hflush().await.unwrap();
        }
        let (env, world) = (&scene.env, scene.env.world());
        env.sleep_until(env.now().after_ms(3_000)).await;
        world.pause(world.node("dn1").unwrap());
        let (mut java, started) = (scene.java("ann"), env.now());
        for src in paths() {
            scene.dfs.set_permission(&src, 0o666).await.unwrap();
            let client_name = "recoverer".into();
            let request = RecoverLeaseRequestProto { src, client_name };
            let closed: FlagProto = java.call("recoverLease", &request).await.unwrap();
            assert!(!closed.result);
        }
        assert!(env.now().ms_since(started) < 4_000);
    });
}
