//! Checks socket buffer sizes and the ports that this host's nodes need.

use super::cluster::Cluster;
use super::finding::{Finding, Verdict};
use hadal_config::{Address, Config, hadoop_clients};
use hadal_quic::host;
use hadal_shard::udp;
use std::fmt::{self, Display, Formatter};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

/// Checks that a socket gets the buffer sizes that it requests.
pub(super) fn buffers() -> Vec<Finding> {
    let check = "UDP buffers";
    let bound = match udp::bind((Ipv4Addr::LOCALHOST, 0).into(), udp::BUFFER_BYTES) {
        Ok(bound) => bound,
        Err(error) => {
            return vec![Finding::new(
                check,
                Verdict::Bad,
                error.to_string(),
                "check that this process is allowed to use UDP sockets",
            )];
        }
    };
    let detail = format!(
        "receive {} bytes, send {} bytes",
        bound.recv_buffer_bytes, bound.send_buffer_bytes
    );
    vec![if bound.has_buffers_of(udp::BUFFER_BYTES) {
        Finding::good(check, detail)
    } else {
        Finding::new(
            check,
            Verdict::Poor,
            format!(
                "{detail}; the recommended size is {} bytes",
                udp::BUFFER_BYTES
            ),
            format!(
                "small buffers limit throughput: run `sysctl -w net.core.rmem_max={0} net.core.wmem_max={0}', or give the daemons CAP_NET_ADMIN",
                udp::BUFFER_BYTES
            ),
        )
    }]
}

/// Checks that Hadoop's clients get the send buffer that `hadal client-config` sets. [`buffers`]
/// does not show this, because a privileged process may exceed the limit.
pub(super) fn hadoop_send_buffer() -> Option<Finding> {
    // Older kernels hide this file from containers.
    let limit = std::fs::read_to_string("/proc/sys/net/core/wmem_max").ok()?;
    Some(judge_send_buffer(limit.trim().parse().ok()?))
}

fn judge_send_buffer(limit: u64) -> Finding {
    let (check, name) = ("TCP send buffer", "dfs.client.socket.send.buffer.size");
    let setting = hadoop_clients::DATANODES.iter().find(|it| it.0 == name);
    let wanted: u64 = setting
        .and_then(|it| it.1.parse().ok())
        .expect("the generated settings include a size");
    let detail = format!("net.core.wmem_max is {limit}");
    if limit >= wanted {
        return Finding::good(check, detail);
    }
    Finding::new(
        check,
        Verdict::Poor,
        format!("{detail}, which caps the generated {name} of {wanted}"),
        format!(
            "Hadoop clients on this host may write slowly, and wait minutes for a silent DataNode: run `sysctl -w net.core.wmem_max={}'",
            udp::BUFFER_BYTES
        ),
    )
}

/// The transport protocol of a port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Transport {
    Udp,
    Tcp,
}

impl Display for Transport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Udp => "UDP",
            Self::Tcp => "TCP",
        })
    }
}

/// A port that a node on this host needs.
struct Port {
    node_name: String,
    transport: Transport,
    address: SocketAddr,
    /// Whether the node responded, or `None` if it was not queried.
    responds: Option<bool>,
}

/// Returns whether an IP address or host name refers to this host.
pub(super) fn is_local_address(address: &Address) -> bool {
    let found = host::resolve(address);
    found.iter().any(|address| host::is_local(address.ip()))
}

/// Checks that each port configured for a node on this host is either free or in use by that node.
pub(super) fn ports(config: &Config, cluster: &Cluster) -> Vec<Finding> {
    let (nodes, hadoop) = (&config.cluster, &config.hadoop);
    let mut ports = Vec::new();
    let mut add = |node_name: &str, transport, address, responds| {
        ports.push(Port {
            node_name: node_name.to_owned(),
            transport,
            address,
            responds,
        });
    };
    // Hadoop clients talk only to NameNodes and DataNodes.
    let namenodes = nodes
        .all_namenodes()
        .map(|it| (it, config.namenode.bind_host, hadoop.enabled));
    let journalnodes = nodes
        .all_journalnodes()
        .map(|it| (it, config.journalnode.bind_host, false));
    for (member, bind_host, serves_hadoop_clients) in namenodes.chain(journalnodes) {
        if !is_local_address(&member.address) {
            continue;
        }
        let responds = cluster.responds_at(&member.address);
        let tcp = |port| SocketAddr::new(hadoop.listen, port);
        let udp = hadal_launcher::bind::bind_address(&member.address, bind_host);
        add(&member.id, Transport::Udp, udp, responds);
        if serves_hadoop_clients {
            let address = tcp(member.address.port());
            add(&member.id, Transport::Tcp, address, responds);
            if let Some(port) = hadoop.admin_ports_of(&member.id).and_then(|it| it.service) {
                add(&member.id, Transport::Tcp, tcp(port), responds);
            }
        }
        if let Some(http) = &member.http
            && (serves_hadoop_clients || config.console.enabled)
        {
            add(&member.id, Transport::Tcp, tcp(http.port()), responds);
        }
    }
    let section = &config.datanode;
    let responds = cluster.responds_at(&section.address);
    // Fall back to one shard if the count is invalid. Another check reports that.
    let shards = hadal_datanode_launcher::datanode_shards(config).unwrap_or(1);
    let first = hadal_launcher::bind::datanode_bind_address(config);
    for shard in 0..shards {
        let address = SocketAddr::new(first.ip(), first.port() + shard);
        let node_name = format!("DataNode, shard {shard}");
        add(&node_name, Transport::Udp, address, responds);
    }
    let mut tcp = |port| {
        let address = (hadoop.listen, port).into();
        add("DataNode", Transport::Tcp, address, responds);
    };
    if hadoop.enabled {
        tcp(section.address.port());
    }
    if hadoop.enabled || config.console.enabled {
        tcp(section.http.port());
    }
    ports.iter().map(port).collect()
}

fn bind(transport: Transport, address: SocketAddr) -> io::Result<()> {
    match transport {
        Transport::Udp => UdpSocket::bind(address).map(drop),
        Transport::Tcp => TcpListener::bind(address).map(drop),
    }
}

fn port(port: &Port) -> Finding {
    let Port {
        node_name,
        transport,
        address,
        responds,
    } = port;
    let check = format!("port {address} ({transport}, {node_name})");
    let list_command = match transport {
        Transport::Udp => "ss -ulpn",
        Transport::Tcp => "ss -tlpn",
    };
    let remedy = format!(
        "find the other program with `{list_command}' and stop it, or configure a different port"
    );
    match bind(*transport, *address) {
        Ok(()) => Finding::good(check, "free"),
        Err(error) if error.kind() == ErrorKind::AddrInUse => match responds {
            Some(true) => Finding::good(check, "in use by the node, which is responding"),
            Some(false) => Finding::new(
                check,
                Verdict::Bad,
                "in use, but the node is not responding",
                remedy,
            ),
            None => Finding::new(
                check,
                Verdict::Poor,
                "in use",
                format!("this is fine if the node itself is running; otherwise, {remedy}"),
            ),
        },
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {
            Finding::skipped(check, "not an address of this host")
        }
        Err(error) => Finding::new(
            check,
            Verdict::Bad,
            error.to_string(),
            "ports below 1024 need root or CAP_NET_BIND_SERVICE",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(address: SocketAddr, responds: Option<bool>) -> Verdict {
        let needed = Port {
            node_name: "nn1".into(),
            transport: Transport::Udp,
            address,
            responds,
        };
        port(&needed).verdict
    }

    #[test]
    fn port_must_be_free_or_used_by_its_node() {
        let is_free_after_close = || {
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            let address = socket.local_addr().unwrap();
            assert_eq!(verdict(address, Some(true)), Verdict::Good);
            assert_eq!(verdict(address, Some(false)), Verdict::Bad);
            assert_eq!(verdict(address, None), Verdict::Poor);
            drop(socket);
            verdict(address, Some(false)) == Verdict::Good
        };
        // Retry, because the system occasionally gives the port to another process right away.
        assert!((0..10).any(|_| is_free_after_close()));
    }

    #[test]
    fn addresses_of_other_hosts_are_skipped() {
        // TEST-NET-1 (RFC 5737) is never assigned to a real host.
        let address = SocketAddr::from(([192, 0, 2, 1], 8020));
        assert_eq!(verdict(address, None), Verdict::Skipped);
        assert!(!is_local_address(&address.into()));
        assert!(is_local_address(&"localhost:8020".parse().unwrap()));
    }

    #[test]
    fn capped_send_buffer_is_reported() {
        assert_eq!(judge_send_buffer(212_992).verdict, Verdict::Poor);
        assert_eq!(judge_send_buffer(4 << 20).verdict, Verdict::Good);
    }
}
