//! Checks the network interface of this host's DataNode. Its MTU and offloads determine the CPU
//! cost of QUIC, and its queues and hashing how many CPUs can receive.

use super::finding::{Finding, Verdict};
use hadal_config::Config;
use hadal_quic::host;
use hadal_types::{plural, shell_word};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

const JUMBO_MTU: u32 = 9000;
const NOT_REPORTED: &str = "ethtool is not installed, or the driver does not report this";

/// Offload features, listed by their `ethtool` names, each with the performance cost of having it
/// disabled.
const OFFLOADS: [(&str, &str); 3] = [
    (
        "tx-checksumming",
        "the CPU checksums every byte, and older kernels need one system call per datagram instead of one per 44",
    ),
    (
        "tx-udp-segmentation",
        "the CPU has to split each batch into datagrams",
    ),
    (
        "generic-receive-offload",
        "the kernel processes datagrams one at a time instead of in batches of up to 44",
    ),
];

pub(super) fn check(config: &Config) -> Vec<Finding> {
    let Some((ip, name)) = datanode_ip(config)
        .filter(|ip| !ip.is_loopback())
        .and_then(|ip| Some((ip, find_interface(ip)?)))
    else {
        let address = config.datanode.address.host();
        let reason = format!(
            "datanode.address is {address}, which does not belong to a network card on this host"
        );
        return vec![Finding::skipped("MTU and offloads", reason)];
    };
    let mtu = std::fs::read_to_string(format!("/sys/class/net/{name}/mtu"));
    let features = ethtool(&["-k", &name]);
    let mut findings = vec![check_mtu(
        &name,
        mtu.ok().and_then(|text| text.trim().parse().ok()),
    )];
    findings.extend(check_offloads(&name, features.as_deref()));
    // The daemon's own check reports a bad number of shards.
    let shards = hadal_datanode_launcher::datanode_shards(config).unwrap_or(1);
    let flow = if ip.is_ipv4() { "udp4" } else { "udp6" };
    for card in cards_below(Path::new("/sys/class/net"), &name) {
        findings.push(check_queues(
            &card,
            ethtool(&["-l", &card]).as_deref(),
            shards,
        ));
        let fields = ethtool(&["-n", &card, "rx-flow-hash", flow]);
        findings.push(check_hashing(&card, flow, fields.as_deref()));
    }
    findings
}

fn ethtool(arguments: &[&str]) -> Option<String> {
    let output = Command::new("ethtool").args(arguments).output().ok()?;
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the network cards behind a bond, bridge or VLAN, or else the interface itself.
fn cards_below(interfaces: &Path, name: &str) -> BTreeSet<String> {
    let entries = interfaces
        .join(name)
        .read_dir()
        .into_iter()
        .flatten()
        .flatten();
    let names = entries.filter_map(|it| it.file_name().into_string().ok());
    // The kernel allows no cycles, and limits the depth.
    let below = names.filter_map(|it| Some(cards_below(interfaces, it.strip_prefix("lower_")?)));
    // A bridge can have hundreds of virtual ports.
    let is_card = |it: &String| interfaces.join(it).join("device").exists();
    let cards: BTreeSet<_> = below.flatten().filter(is_card).collect();
    if cards.is_empty() {
        [name.to_owned()].into()
    } else {
        cards
    }
}

/// Checks that each shard can have a receive queue. `channels` is the output of `ethtool -l`.
fn check_queues(card: &str, channels: Option<&str>, shards: u16) -> Finding {
    let check = format!("receive queues of {card}");
    let Some((limits, current)) = channels.and_then(|it| it.split_once("Current hardware")) else {
        return Finding::skipped(check, NOT_REPORTED);
    };
    // A kind of channel that the card lacks is `n/a` or 0.
    let count = |section: &str, kind: &str| {
        let value = section.lines().find_map(|line| line.strip_prefix(kind));
        value
            .and_then(|it| it.trim().parse::<u32>().ok())
            .unwrap_or(0)
    };
    let (option, kind) = match count(limits, "Combined:") {
        0 => ("rx", "RX:"),
        _ => ("combined", "Combined:"),
    };
    let (queues, limit) = (
        count(current, "Combined:") + count(current, "RX:"),
        count(limits, kind),
    );
    let wanted = limit.min(shards.into());
    let detail = format!(
        "{queues} of at most {limit}, for {}",
        plural(shards, "shard")
    );
    if queues >= wanted {
        return Finding::good(check, detail);
    }
    let remedy = format!(
        "`ethtool -L {} {option} {wanted}', which briefly interrupts the link",
        shell_word(card)
    );
    Finding::new(check, Verdict::Poor, detail, remedy)
}

/// Checks that the shards' ports select the queue. `fields` is the output of `ethtool -n`.
fn check_hashing(card: &str, flow: &str, fields: Option<&str>) -> Finding {
    let check = format!("UDP hashing of {card}");
    match fields {
        None => Finding::skipped(check, NOT_REPORTED),
        Some(it) if it.contains("src port") && it.contains("dst port") => {
            Finding::good(check, "includes the ports")
        }
        Some(_) => Finding::new(
            check,
            Verdict::Poor,
            "ignores a port, so one CPU may receive everything that another host sends",
            format!("`ethtool -N {} rx-flow-hash {flow} sdfn'", shell_word(card)),
        ),
    }
}

/// Returns the local address that the DataNode uses. If it listens on all interfaces, this is the
/// address from which it reaches the NameNodes.
fn datanode_ip(config: &Config) -> Option<IpAddr> {
    let bound = hadal_launcher::bind::datanode_bind_address(config).ip();
    if !bound.is_unspecified() {
        return Some(bound);
    }
    let namenodes = config.cluster.all_namenodes();
    let namenodes = namenodes.flat_map(|member| host::resolve(&member.address));
    namenodes
        .filter_map(host::source_ip)
        .find(|ip| !ip.is_loopback())
}

fn find_interface(address: IpAddr) -> Option<String> {
    let mut interfaces = nix::ifaddrs::getifaddrs().ok()?;
    let found = interfaces.find(|interface| {
        interface.address.is_some_and(|local| match address {
            IpAddr::V4(v4) => local.as_sockaddr_in().is_some_and(|local| local.ip() == v4),
            IpAddr::V6(v6) => local
                .as_sockaddr_in6()
                .is_some_and(|local| local.ip() == v6),
        })
    });
    // An alias such as `eth0:1` shares the settings of its underlying device.
    found?.interface_name.split(':').next().map(String::from)
}

fn check_mtu(interface: &str, mtu: Option<u32>) -> Finding {
    let check = format!("MTU of {interface}");
    match mtu {
        None => Finding::skipped(check, "not available in /sys/class/net"),
        Some(mtu @ JUMBO_MTU..) => Finding::good(check, mtu.to_string()),
        // The CPU savings quoted below come from bench/results/network.json.
        Some(mtu) => Finding::new(
            check,
            Verdict::Poor,
            format!("{mtu}; jumbo frames would save DataNodes some CPU time"),
            format!(
                "if all switches support jumbo frames, run `ip link set {} mtu {JUMBO_MTU}' on every host",
                shell_word(interface)
            ),
        ),
    }
}

/// Checks an interface's offloads. `features` is the output of `ethtool -k`.
fn check_offloads(interface: &str, features: Option<&str>) -> Vec<Finding> {
    let Some(features) = features else {
        return vec![Finding::skipped(
            format!("offloads of {interface}"),
            "install ethtool to check them",
        )];
    };
    let check_feature = |(feature, cost): (&str, &str)| {
        let check = format!("{feature} of {interface}");
        let mut lines = features.lines();
        match lines.find_map(|line| line.trim().strip_prefix(feature)?.strip_prefix(": ")) {
            None => Finding::skipped(check, "not listed by ethtool"),
            Some(state) if state.starts_with("on") => Finding::good(check, "on"),
            Some(state) => {
                let remedy = if state.contains("[fixed]") {
                    "this network card or its driver does not support it".into()
                } else {
                    format!("`ethtool -K {} {feature} on'", shell_word(interface))
                };
                Finding::new(check, Verdict::Poor, format!("off: {cost}"), remedy)
            }
        }
    };
    OFFLOADS.map(check_feature).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disabled_offload_suggests_command_only_if_supported() {
        let features = "Features for eth0:\ntx-checksumming: on\ngeneric-receive-offload: off\ntx-udp-segmentation: off [fixed]\n";
        let findings = check_offloads("eth0", Some(features));
        let verdicts: Vec<_> = findings.iter().map(|finding| finding.verdict).collect();
        assert_eq!(verdicts, [Verdict::Good, Verdict::Poor, Verdict::Poor]);
        assert!(!findings[1].remedy.contains("ethtool"));
        assert_eq!(
            findings[2].remedy,
            "`ethtool -K eth0 generic-receive-offload on'"
        );
    }

    #[test]
    fn too_few_queues_come_with_the_command_that_adds_them() {
        for (limits, current, command) in [
            (["n/a", "63"], ["n/a", "4"], Some("-L eth0 combined 16'")),
            (["0", "8"], ["0", "1"], Some("-L eth0 combined 8'")),
            (["32", "n/a"], ["2", "n/a"], Some("-L eth0 rx 16'")),
            (["n/a", "63"], ["n/a", "16"], None),
            (["n/a", "1"], ["n/a", "1"], None),
        ] {
            let [limits, current] = [limits, current].map(|[rx, combined]| {
                format!("RX:\t\t{rx}\nTX:\t\tn/a\nOther:\t\t1\nCombined:\t{combined}\n")
            });
            let text = format!(
                "Channel parameters for eth0:\nPre-set maximums:\n{limits}Current hardware settings:\n{current}"
            );
            let found = check_queues("eth0", Some(&text), 16);
            assert_eq!(found.verdict == Verdict::Poor, command.is_some(), "{text}");
            assert!(found.remedy.contains(command.unwrap_or("")), "{found:?}");
        }
        assert_eq!(check_queues("eth0", None, 16).verdict, Verdict::Skipped);
    }

    #[test]
    fn hashing_on_addresses_alone_comes_with_the_command_that_adds_the_ports() {
        let addresses =
            "UDP over IPV4 flows use these fields for computing Hash flow key:\nIP SA\nIP DA\n";
        let found = check_hashing("eth0", "udp4", Some(addresses));
        assert_eq!(found.remedy, "`ethtool -N eth0 rx-flow-hash udp4 sdfn'");
        let all = format!(
            "{addresses}L4 bytes 0 & 1 [TCP/UDP src port]\nL4 bytes 2 & 3 [TCP/UDP dst port]\n"
        );
        assert_eq!(
            check_hashing("eth0", "udp4", Some(&all)).verdict,
            Verdict::Good
        );
    }

    #[test]
    fn cards_are_found_below_a_vlan_on_a_bond() {
        let root = tempfile::tempdir().unwrap();
        for dir in [
            "vlan/lower_bond",
            "bond/lower_a",
            "bond/lower_b",
            "bond/lower_veth",
            "a/device",
            "b/device",
        ] {
            std::fs::create_dir_all(root.path().join(dir)).unwrap();
        }
        assert_eq!(Vec::from_iter(cards_below(root.path(), "vlan")), ["a", "b"]);
        assert_eq!(Vec::from_iter(cards_below(root.path(), "veth")), ["veth"]);
    }
}
