//! Calls as Hadoop's Router sends them: with new IDs for each attempt, and the client's IDs in the
//! caller context.

use super::rpc::path;
use super::{Scene, cluster, run_on};
use hadal_admission::Reloadable;
use hadal_env::Random;
use hadal_hadoop::client::FlagProto;
use hadal_hadoop::rpc::{CallerContextProto, RpcResponseHeaderProto, request};
use hadal_hadoop_namenode::Options;
use hadal_namesystem::{Allowed, ProxyUser};
use prost::Message;
use sim::ClusterBuilder;
use sim::daemons::namenode_address;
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
    let mut header = request::header(scene.env.random_u64().into(), 0);
    (header.retry_count, header.state_id) = (Some(0), Some(i64::MIN));
    header.caller_context = Some(Box::new(CallerContextProto {
        context: "clientIp:192.0.2.1,clientPort:1,clientId:ab,clientCallId:7".into(),
        signature: Default::default(),
    }));
    let body = request::call_body(CLIENT_PROTOCOL, method, &path(src));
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
