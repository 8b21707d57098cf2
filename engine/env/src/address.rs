//! A node's address, as written in the configuration.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

/// The maximum length of a host name, in bytes (RFC 1035, section 2.3.4).
const NAME_MAX: usize = 253;

/// A host name or an IP address, with a port.
///
/// A host name stays unresolved until [`Net::connect`](crate::Net::connect) dials it, so the named
/// node may change its IP address at any time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Address(Repr);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Repr {
    Ip(SocketAddr),
    /// A lowercase host name and a port.
    Name(Arc<str>, u16),
}

impl Address {
    /// Returns the address of another port on the same host.
    #[must_use]
    pub fn with_port(&self, port: u16) -> Self {
        match self.ip() {
            Some(ip) => (ip, port).into(),
            None => format!("{}:{port}", self.host())
                .parse()
                .expect("the host name is valid"),
        }
    }

    pub(crate) fn repr(&self) -> &Repr {
        &self.0
    }

    /// Returns the socket address, or `None` if the host is a name.
    #[must_use]
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        match self.0 {
            Repr::Ip(address) => Some(address),
            Repr::Name(..) => None,
        }
    }

    /// Returns the IP address, or `None` if the host is a name.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        self.socket_addr().map(|address| address.ip())
    }

    /// Returns the host name in lowercase, or `None` if the host is an IP address.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match &self.0 {
            Repr::Ip(_) => None,
            Repr::Name(name, _) => Some(name),
        }
    }

    /// Returns the host name or the IP address as text, without brackets.
    #[must_use]
    pub fn host(&self) -> String {
        match &self.0 {
            Repr::Ip(address) => address.ip().to_string(),
            Repr::Name(name, _) => name.to_string(),
        }
    }

    /// Returns the port number.
    #[must_use]
    pub fn port(&self) -> u16 {
        match self.0 {
            Repr::Ip(address) => address.port(),
            Repr::Name(_, port) => port,
        }
    }

    /// Returns whether the host is a loopback address or `localhost`. Other names are not resolved.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.name() == Some("localhost") || self.ip().is_some_and(|ip| ip.is_loopback())
    }

    /// Returns whether the host is `0.0.0.0` or `[::]`, which can be bound but not dialed.
    #[must_use]
    pub fn is_wildcard(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_unspecified())
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self(Repr::Ip(address))
    }
}

impl<I: Into<IpAddr>> From<(I, u16)> for Address {
    fn from(parts: (I, u16)) -> Self {
        SocketAddr::from(parts).into()
    }
}

impl From<&Self> for Address {
    fn from(address: &Self) -> Self {
        address.clone()
    }
}

/// The error for text that is not a valid [`Address`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InvalidAddress(String);

impl fmt::Display for InvalidAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "`{}' is not an address: use a host name or an IP address with a port, as in \"nn1.example.org:8020\" or \"[fd00::1]:8020\"",
            self.0
        )
    }
}

impl std::error::Error for InvalidAddress {}

impl FromStr for Address {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(address.into());
        }
        let parts = text.rsplit_once(':').filter(|(host, _)| is_host_name(host));
        parts
            .and_then(|(host, port)| {
                let name = host.to_ascii_lowercase().into();
                Some(Self(Repr::Name(name, port.parse().ok()?)))
            })
            .ok_or_else(|| InvalidAddress(text.to_owned()))
    }
}

fn is_host_name(text: &str) -> bool {
    // RFC 1123 does not allow underscores, but Docker Compose generates names that contain them.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let mut labels = text.strip_suffix('.').unwrap_or(text).split('.');
    text.len() <= NAME_MAX
        && labels.all(|label| !label.is_empty() && label.chars().all(is_allowed))
        // The system resolver would read a mistyped IP address such as `10.0.1` as `10.0.0.1`.
        && !text.chars().all(|c| c.is_ascii_digit() || c == '.')
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Repr::Ip(address) => address.fmt(f),
            Repr::Name(name, port) => f.pad(&format!("{name}:{port}")),
        }
    }
}

impl Serialize for Address {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Address {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_ip_addresses_parse() {
        for (text, host) in [
            ("10.0.0.1:8020", "10.0.0.1"),
            ("[fd00::1]:8020", "fd00::1"),
            ("NN-0.hadal_nn.svc.:8020", "nn-0.hadal_nn.svc."),
        ] {
            let address: Address = text.parse().unwrap();
            assert_eq!((address.host().as_str(), address.port()), (host, 8020));
            assert_eq!(address.to_string(), text.to_ascii_lowercase());
        }
    }

    #[test]
    fn malformed_addresses_are_rejected() {
        for text in [
            "nn1",
            ":8020",
            "nn1:65536",
            "nn..1:8020",
            "10.0.1:8020",
            "10.0.0.256:8020",
            "fd00::1:8020",
            "hdfs://nn1:8020",
        ] {
            let error = text.parse::<Address>().unwrap_err();
            assert!(error.to_string().contains(text), "{error}");
        }
    }
}
