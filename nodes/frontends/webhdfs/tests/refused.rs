//! Tests that the NameNode and DataNode servers reject unauthorized requests.

use hadal_client_core::{ClientOptions, Identity, NamenodeAddress};
use hadal_http::{Hosts, Server};
use hadal_quic::{ClusterCa, Validity};
use hadal_types::Role;
use hadal_webhdfs::{Access, DataPath, Options, datanode, namenode};
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::SystemTime;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const OPERATIONS: [(&str, &[&str]); 4] = [
    (
        "GET",
        &[
            "OPEN",
            "GETFILESTATUS",
            "LISTSTATUS",
            "LISTSTATUS_BATCH",
            "GETCONTENTSUMMARY",
            "GETFILECHECKSUM",
            "GETFILEBLOCKLOCATIONS",
            "CHECKACCESS",
        ],
    ),
    (
        "PUT",
        &[
            "CREATE",
            "MKDIRS",
            "RENAME",
            "SETREPLICATION",
            "SETOWNER",
            "SETPERMISSION",
            "SETTIMES",
        ],
    ),
    ("POST", &["APPEND", "CONCAT", "TRUNCATE"]),
    ("DELETE", &["DELETE"]),
];

/// Sends a request with the given header and returns the entire response.
async fn send_request(server: SocketAddr, method: &str, path: &str, header: &str) -> String {
    let mut stream = TcpStream::connect(server).await.unwrap();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: {server}\r\n{header}Connection: close\r\nContent-Length: 0\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// The server rejects requests from unlisted users, disallowed networks and cross-origin pages. It
/// does so without contacting a NameNode.
#[tokio::test]
async fn rejected_requests_never_reach_a_namenode() {
    let (ca, _) = ClusterCa::generate("test", Validity::days(1)).unwrap();
    let issued = ca.issue(Role::Namenode, "nn1", &[], Validity::days(1));
    let issued = issued.unwrap();
    let identity = Identity::from_pem(
        ca.certificate_pem(),
        &issued.certificate_pem,
        &issued.key_pem,
        SystemTime::now(),
    );
    let identity = identity.unwrap();
    let nn1 = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    nn1.set_nonblocking(true).unwrap();
    let address = nn1.local_addr().unwrap();

    let only_ann = Access {
        users: Some(BTreeSet::from(["ann".to_owned()])),
        ..Access::default()
    };
    let other_network = Access {
        networks: vec!["10.0.0.0/8".parse().unwrap()],
        ..Access::default()
    };
    let other_site = "Origin: http://example.org\r\n";
    for (access, user, header) in [
        (&only_ann, "bob", ""),
        (&only_ann, "hdfs", ""),
        (&only_ann, "ann", other_site),
        (&other_network, "ann", ""),
    ] {
        let options = Options {
            client: ClientOptions::new([("nn1", address)]),
            identity: identity.clone(),
            authority: "test".into(),
            access: access.clone(),
            service_acls: Default::default(),
            limits: hadal_webhdfs::Limits::new(16 << 20),
            hosts: Hosts::default(),
            https: false,
            encrypt_data_transfer: false,
            authenticator: None,
        };
        let local_namenode = NamenodeAddress {
            name: "nn1".into(),
            address: address.into(),
        };
        let namenode_routes = namenode(
            options.clone(),
            local_namenode,
            DataPath::default(),
            Default::default(),
        );
        for routes in [namenode_routes.unwrap(), datanode(vec![options]).unwrap()] {
            let limits = hadal_http::ConnectionLimits {
                control: 4096,
                data: 4096,
                descriptors: hadal_quic::Limit::descriptors(usize::MAX),
                memory: hadal_http::ServerMemory::new(64 << 20),
            };
            let mut server =
                Server::bind((Ipv4Addr::LOCALHOST, 0).into(), None, None, limits).unwrap();
            server.data_routes(|_| Ok(routes));
            let server = server.start("nn1").unwrap();
            let all = OPERATIONS.into_iter();
            // Skip cross-origin reads, because browsers already hide those responses from the page.
            for (method, names) in all.filter(|(method, _)| header.is_empty() || *method != "GET") {
                for name in names {
                    let path = format!("/webhdfs/v1/f?op={name}&user.name={user}");
                    let response = send_request(server, method, &path, header).await;
                    let is_refused = response.starts_with("HTTP/1.1 403")
                        && response.contains("\"AuthorizationException\"");
                    assert!(
                        is_refused,
                        "{name} should be rejected for {user}: {response}"
                    );
                }
            }
        }
    }
    assert!(
        nn1.recv_from(&mut [0]).is_err(),
        "the server must not contact the NameNode"
    );
}
