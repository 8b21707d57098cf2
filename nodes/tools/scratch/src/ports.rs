//! Reserves ports that no other process is using.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The number of ports in a range.
const RANGE: u16 = 100;
/// The port ranges to choose from. If the usual range overlaps the ephemeral ports, the wider range
/// is used instead.
const PREFERRED_PORTS: Range<u16> = 21_000..29_000;
const FALLBACK_PORTS: Range<u16> = 10_000..65_000;
/// Linux's default ephemeral port range.
const EPHEMERAL: (u16, u16) = (32_768, 60_999);

/// A range of 100 ports, reserved until dropped. All of them were free when the range was reserved,
/// and a lock keeps other demos and tests from using them.
#[derive(Debug)]
pub struct Ports {
    base: u16,
    _lock: UnixDatagram,
}

impl Ports {
    /// Reserves a free range.
    ///
    /// # Panics
    ///
    /// Panics if no range is free.
    pub fn take() -> Self {
        Self::find().expect("all port ranges are in use")
    }

    /// Like [`Ports::take`], but returns `None` if no range is free.
    pub fn find() -> Option<Self> {
        let text = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range");
        let ephemeral = text.ok().as_deref().and_then(parse).unwrap_or(EPHEMERAL);
        let mut bases = bases(ephemeral);
        let start = std::process::id() as usize % bases.len();
        bases.rotate_left(start);
        bases.into_iter().find_map(Self::try_take)
    }

    /// Reserves the range that starts at `base`. Returns `None` if it is in use or does not fit.
    pub fn try_take(base: u16) -> Option<Self> {
        // An abstract socket has the same scope as the ports, whatever the user or TMPDIR, and
        // leaves no file behind.
        let name = SocketAddr::from_abstract_name(format!("hadal-ports-{base}")).ok()?;
        let lock = UnixDatagram::bind_addr(&name).ok()?;
        let is_free = |port| {
            UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
                && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        };
        (base..base.checked_add(RANGE)?)
            .all(is_free)
            .then_some(Self { base, _lock: lock })
    }

    /// The first port of the range.
    pub fn base(&self) -> u16 {
        self.base
    }

    /// Returns the last port in the range, which cluster nodes never use.
    pub fn spare(&self) -> u16 {
        self.base + RANGE - 1
    }
}

/// Parses the bounds of the ephemeral port range.
fn parse(text: &str) -> Option<(u16, u16)> {
    let (low, high) = text.trim().split_once(char::is_whitespace)?;
    Some((low.parse().ok()?, high.trim().parse().ok()?))
}

/// Returns the first port of each range that does not overlap the ephemeral ports. An ephemeral
/// port is unsafe for a node, because the OS could assign it to a client while the node is down.
/// Falls back to the usual ranges if every range overlaps.
fn bases((low, high): (u16, u16)) -> Vec<u16> {
    let non_ephemeral = |ranges: Range<u16>| -> Vec<u16> {
        let all = ranges.step_by(usize::from(RANGE));
        all.filter(|base| base + RANGE <= low || *base > high)
            .collect()
    };
    let found = [PREFERRED_PORTS, FALLBACK_PORTS]
        .map(non_ephemeral)
        .into_iter()
        .find(|it| !it.is_empty());
    found.unwrap_or_else(|| PREFERRED_PORTS.step_by(usize::from(RANGE)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_is_reserved_even_while_no_port_is_bound() {
        let ports = Ports::take();
        assert!(Ports::try_take(ports.base()).is_none());
    }

    #[test]
    fn range_with_a_bound_port_is_not_reserved() {
        let ports = Ports::take();
        let base = ports.base();
        let _bound = UdpSocket::bind((Ipv4Addr::LOCALHOST, base + 3)).unwrap();
        drop(ports);
        assert!(Ports::try_take(base).is_none());
    }

    #[test]
    fn ephemeral_ports_are_avoided() {
        assert_eq!(parse("32768\t60999\n"), Some(EPHEMERAL));
        assert_eq!(parse("many"), None);
        let usual = bases(EPHEMERAL);
        assert_eq!((usual.len(), usual[0], usual[79]), (80, 21_000, 28_900));
        let below = bases((15_000, 65_535));
        assert_eq!((below[0], below.last()), (10_000, Some(&14_900)));
        assert_eq!(bases((1_024, 20_999))[0], 21_000);
        assert_eq!(bases((1_024, 60_000))[0], 60_100);
        assert_eq!(
            bases((1_024, 65_535)),
            usual,
            "must fall back to the usual ranges"
        );
    }
}
