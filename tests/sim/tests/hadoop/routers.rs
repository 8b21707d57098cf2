//! Calls as Hadoop's Router sends them: with new IDs for each attempt, and the client's IDs in the
//! caller context.

use super::rpc::path;
use super::{Scene, cluster, run_on};
use hadal_admission::Reloadable;
use hadal_env::Random;
use hadal_hadoop::client::{
    AddBlockRequestProto, EmptyProto, FlagProto, GetBlockLocationsRequestProto,
    GetBlockLocationsResponseProto, LocatedBlockResponseProto, VersionResponseProto,
};
use hadal_hadoop::rpc::{CallerContextProto, RpcResponseHeaderProto, request};
use hadal_hadoop_namenode::Options;
use hadal_namenode::{AuditLog, AuditText, OnFull};
use hadal_namesystem::{Allowed, ProxyUser};
use prost::Message;
use sim::ClusterBuilder;
use sim::daemons::{datanode_address, namenode_address};
use sim::hadoop::{CLIENT_PROTOCOL, Connection};
use std::sync::Arc;

/// Lists `ann` and `bob` as the users of Routers.
fn with_routers(datanodes: usize) -> ClusterBuilder {
    const USERS: [&str; 2] = ["ann", "bob"];
    let options = Options {
        ip_proxy_users: USERS.map(String::from).into(),
        ..Options::default()
    };
    let cluster = cluster(options, Default::default()).datanodes(datanodes);
    cluster.tune_namenode(|config| {
        let rules = USERS.map(|name| ProxyUser {
            name: name.into(),
            hosts: Allowed::Any,
            users: Allowed::Any,
            groups: Allowed::Any,
        });
        let rules = Reloadable::new("rules", rules.to_vec(), move || Ok(rules.to_vec()));
        config.proxy_users = Arc::new(rules);
    })
}

/// Forwards the same client's call 7 from a new Router.
async fn forward(scene: &Scene, user: &str, method: &str, src: &str) -> Connection {
    forward_from(scene, user, "192.0.2.1", method, &path(src)).await
}

async fn forward_from(
    scene: &Scene,
    user: &str,
    host: &str,
    method: &str,
    args: &impl Message,
) -> Connection {
    let mut header = request::header(scene.env.random_u64().into(), 0);
    (header.retry_count, header.state_id) = (Some(0), Some(i64::MIN));
    header.caller_context = Some(Box::new(CallerContextProto {
        context: format!("clientIp:{host},clientPort:1,clientId:ab,clientCallId:7").into(),
        signature: Default::default(),
    }));
    let body = request::call_body(CLIENT_PROTOCOL, method, args);
    let connection = scene.connect_as(namenode_address(0), user).await;
    connection
        .send(&request::frame(&header, &body))
        .await
        .unwrap();
    connection
}

async fn delete(scene: &Scene, user: &str, src: &str) -> bool {
    let mut connection = forward(scene, user, "delete", src).await;
    connection.response::<FlagProto>().await.unwrap().result
}

#[test]
fn retry_needs_a_listed_router_the_same_user_and_the_same_request() {
    run_on(&with_routers(0), async |scene| {
        for directory in ["/a", "/b", "/c"] {
            scene.dfs.mkdirs(directory, 0o777, false).await.unwrap();
        }
        for src in ["/a", "/b"] {
            assert!(delete(&scene, "ann", src).await);
            assert!(delete(&scene, "ann", src).await, "the retry ran again");
            // The directory is gone, and the outcome of another user's call does not apply.
            assert!(!delete(&scene, "bob", src).await);
        }
        assert!(delete(&scene, "unlisted", "/c").await);
        assert!(!delete(&scene, "unlisted", "/c").await);
    });
}

#[test]
fn response_that_needs_no_namespace_still_has_a_state_id() {
    run_on(&with_routers(0), async |scene| {
        let mut connection = forward(&scene, "ann", "getStoragePolicies", "").await;
        let frame = connection.response_frame().await.unwrap();
        let header = RpcResponseHeaderProto::decode_length_delimited(frame).unwrap();
        assert!(header.state_id > Some(0), "{header:?}");
    });
}

#[test]
fn audit_log_has_the_address_that_a_listed_router_reports() {
    let log = AuditLog::new(1_000, OnFull::Drop);
    let for_namenode = log.clone();
    let cluster = with_routers(0).tune_namenode(move |it| it.audit = Some(for_namenode.clone()));
    run_on(&cluster, async move |scene| {
        for (user, is_listed) in [("ann", true), ("unlisted", false)] {
            scene.dfs.mkdirs("/a", 0o777, false).await.unwrap();
            assert!(delete(&scene, user, "/a").await);
            let mut written = AuditText::default();
            log.take_now(&mut written);
            let text = String::from_utf8_lossy(written.text());
            let line = text.lines().find(|it| it.contains("\tcmd=delete")).unwrap();
            assert_eq!(line.contains("\tip=/192.0.2.1\t"), is_listed, "{line}");
        }
    });
}

#[test]
fn replicas_are_placed_and_sorted_for_the_client() {
    run_on(&with_routers(3), async |scene| {
        let mut java = scene.java("ann");
        let mut writer = java.create("/closed", 3, 1 << 20).await.unwrap();
        writer.write(b"x").await.unwrap();
        writer.close().await.unwrap();
        while java.locate("/closed", 0..1).await.unwrap()[0].locs.len() < 3 {}
        let locate = GetBlockLocationsRequestProto {
            src: "/closed".into(),
            offset: 0,
            length: 1,
        };
        for index in 0..3 {
            let host = datanode_address(index).ip().to_string();
            let mut router = forward_from(&scene, "ann", &host, "getBlockLocations", &locate).await;
            let found: GetBlockLocationsResponseProto = router.response().await.unwrap();
            assert_eq!(found.locations.unwrap().blocks[0].locs[0].id.ip_addr, host);

            // Each writer needs its own name, because the forwarded calls have the same IDs.
            java.name = format!("writer{index}");
            let add = AddBlockRequestProto {
                src: format!("/{index}"),
                client_name: java.name.clone(),
                ..Default::default()
            };
            java.create(&add.src, 1, 1 << 20).await.unwrap();
            let mut router = forward_from(&scene, "ann", &host, "addBlock", &add).await;
            let added: LocatedBlockResponseProto = router.response().await.unwrap();
            assert_eq!(added.block.locs[0].id.ip_addr, host);
        }
    });
}

/// A Router finds the nameservice for `updatePipeline` by this ID.
#[test]
fn version_request_names_the_pool_of_the_blocks() {
    run_on(&with_routers(1), async |scene| {
        let block = scene.new_block("/f", 1).await;
        let protocol = "org.apache.hadoop.hdfs.server.protocol.NamenodeProtocol";
        let mut monitor = scene.connect_as(namenode_address(0), "ann").await;
        monitor
            .send_call((1, 0), protocol, "versionRequest", &EmptyProto {})
            .await
            .unwrap();
        let VersionResponseProto { info } = monitor.response().await.unwrap();
        assert_eq!(info.block_pool_id, block.b.pool_id);
        assert!(!info.storage_info.cluster_id.is_empty());
    });
}
