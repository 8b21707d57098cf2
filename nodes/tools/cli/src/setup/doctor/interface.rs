//! Checks the network interface of this host's DataNode. Its MTU and offloads determine the CPU
//! cost of QUIC.

use super::finding::{Finding, Verdict};
use hadal_config::Config;
use hadal_quic::host;
use hadal_types::shell_word;
use std::net::IpAddr;
use std::process::Command;

const JUMBO_MTU: u32 = 9000;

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
    let Some(name) = datanode_ip(config)
        .filter(|ip| !ip.is_loopback())
        .and_then(find_interface)
    else {
        let address = config.datanode.address.host();
        let reason = format!(
            "datanode.address is {address}, which does not belong to a network card on this host"
        );
        return vec![Finding::skipped("MTU and offloads", reason)];
    };
    let mtu = std::fs::read_to_string(format!("/sys/class/net/{name}/mtu"));
    let features = Command::new("ethtool").args(["-k", &name]).output();
    let features = features.ok().filter(|output| output.status.success());
    let features = features.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    let mut findings = vec![check_mtu(
        &name,
        mtu.ok().and_then(|text| text.trim().parse().ok()),
    )];
    findings.extend(check_offloads(&name, features.as_deref()));
    findings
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
}
