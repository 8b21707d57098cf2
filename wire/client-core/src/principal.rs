//! The Kerberos principals of nodes, which a node and its clients must derive in the same way.

use hadal_auth::{Principal, kerberos};
use hadal_config::security::Security;
use hadal_env::Address;
use std::io;
use std::net::ToSocketAddrs;

/// Applies `security.krb5_conf` to this process, and returns the default realm.
///
/// # Errors
/// Fails if Kerberos is not installed or configured.
pub fn default_realm(settings: &Security) -> Result<String, kerberos::Error> {
    let path = &settings.krb5_conf;
    if !path.as_os_str().is_empty() {
        kerberos::use_config(path);
    }
    kerberos::default_realm()
}

/// Completes `pattern`, such as `nn/_HOST`, for the node at `address`. May block on DNS.
///
/// # Errors
/// Fails if the pattern is malformed, or if the host name or the realm cannot be determined.
pub fn resolve(settings: &Security, pattern: &str, address: &Address) -> io::Result<Principal> {
    let principal = if pattern.contains("_HOST") {
        Principal::for_host(pattern, &host_name(address)?).map_err(io::Error::other)?
    } else {
        Principal::parse(pattern).map_err(io::Error::other)?
    };
    Ok(match principal.realm() {
        Some(_) => principal,
        None => principal.or_realm(&default_realm(settings).map_err(io::Error::other)?),
    })
}

/// Returns the name that `_HOST` stands for. As in HDFS, a configured name is used as it is.
///
/// # Errors
/// Fails if the address is an IP address without a reverse DNS entry.
pub fn host_name(address: &Address) -> io::Result<String> {
    let Some(ip) = address.ip() else {
        return Ok(address.host());
    };
    if ip.is_loopback() {
        return Ok("localhost".into());
    }
    let lookup = || {
        if !ip.is_unspecified() {
            return Ok(dns_lookup::lookup_addr(&ip)?);
        }
        let own = (dns_lookup::get_hostname()?, 0).to_socket_addrs()?.next();
        io::Result::Ok(dns_lookup::lookup_addr(
            &own.ok_or_else(|| io::Error::other("this host has no address"))?
                .ip(),
        )?)
    };
    lookup().map_err(|error| io::Error::other(format!("cannot replace _HOST, because {ip} has no host name; configure the node's address by name: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_placeholder_becomes_the_host_name() {
        let at = |address: &str| {
            resolve(
                &Security::default(),
                "nn/_HOST@R",
                &address.parse().unwrap(),
            )
        };
        assert_eq!(at("a.example:1").unwrap().to_string(), "nn/a.example@R");
        assert_eq!(at("127.0.0.1:1").unwrap().to_string(), "nn/localhost@R");
    }
}
