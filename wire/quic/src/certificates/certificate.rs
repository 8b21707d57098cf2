//! Extracts the role and name from a certificate.

use hadal_types::{Principal, Role};
use rustls_pki_types::CertificateDer;
use std::net::IpAddr;
use thiserror::Error;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// Returns the DNS name that every certificate for `role` carries. A dialer uses it to verify the
/// peer's role.
pub(crate) fn role_name(role: Role) -> String {
    format!("{role}.hadal")
}

/// The reason no principal could be extracted from a certificate that the cluster's CA issued.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub(crate) enum NoPrincipal {
    #[error("it cannot be parsed: {0}")]
    Unparsable(String),
    #[error("its subject has {found} {attribute} attributes instead of one")]
    Attribute {
        attribute: &'static str,
        found: usize,
    },
    #[error("its organizational unit {0:?} is not a Hadal role")]
    UnknownRole(String),
    #[error("its subject has the role {role}, but it is not valid for the name {role}.hadal")]
    MissingRoleName { role: Role },
}

/// The identity and validity period stored in a certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Holder {
    pub(crate) principal: Principal,
    /// The validity period, in seconds since the Unix epoch.
    pub(crate) not_before_s: i64,
    pub(crate) not_after_s: i64,
    /// Whether the issuer is a NameNode rather than a CA. See [`crate::certificates::login`].
    pub(crate) is_login: bool,
}

/// Reads the role (organizational unit) and name (common name) from a certificate. The caller must
/// have verified the certificate chain.
pub(crate) fn holder(certificate: &CertificateDer<'_>) -> Result<Holder, NoPrincipal> {
    let (_, parsed) = X509Certificate::from_der(certificate)
        .map_err(|error| NoPrincipal::Unparsable(error.to_string()))?;
    let subject = parsed.subject();
    let unit = exactly_one(
        "organizational unit",
        subject
            .iter_organizational_unit()
            .map(|attribute| attribute.as_str()),
    )?;
    let name = exactly_one(
        "common name",
        subject
            .iter_common_name()
            .map(|attribute| attribute.as_str()),
    )?;
    let role = Role::parse(unit).ok_or_else(|| NoPrincipal::UnknownRole(unit.to_owned()))?;
    let expected = role_name(role);
    let has_role_name = parsed
        .subject_alternative_name()
        .map_err(|error| NoPrincipal::Unparsable(error.to_string()))?
        .is_some_and(|names| {
            names
                .value
                .general_names
                .iter()
                .any(|name| matches!(name, GeneralName::DNSName(dns) if *dns == expected))
        });
    if !has_role_name {
        return Err(NoPrincipal::MissingRoleName { role });
    }
    let is_login = parsed
        .issuer()
        .iter_organizational_unit()
        .any(|unit| unit.as_str().ok().and_then(Role::parse) == Some(Role::Namenode));
    Ok(Holder {
        principal: Principal {
            role,
            name: name.to_owned(),
        },
        not_before_s: parsed.validity().not_before.timestamp(),
        not_after_s: parsed.validity().not_after.timestamp(),
        is_login,
    })
}

/// The certificate fields that a CA needs in order to manage a certificate that it issued.
pub(crate) struct Details {
    /// The serial number, without leading zeros.
    pub(crate) serial: Vec<u8>,
    /// The DER-encoded issuer name.
    pub(crate) issuer: Vec<u8>,
    /// The DER-encoded subject name.
    pub(crate) subject: Vec<u8>,
    pub(crate) public_key: Vec<u8>,
    /// The DNS names and addresses that the certificate is valid for.
    pub(crate) names: Vec<String>,
}

/// Reads a certificate's details. On failure, returns the parser's error message.
pub(crate) fn details(certificate: &CertificateDer<'_>) -> Result<Details, String> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|error| error.to_string())?;
    let names = parsed
        .subject_alternative_name()
        .map_err(|error| error.to_string())?;
    let names = names.iter().flat_map(|names| &names.value.general_names);
    let names = names.filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => address(bytes).map(|address| address.to_string()),
        _ => None,
    });
    Ok(Details {
        serial: strip_leading_zeros(parsed.raw_serial()).to_vec(),
        issuer: parsed.issuer().as_raw().to_vec(),
        subject: parsed.subject().as_raw().to_vec(),
        public_key: parsed.public_key().subject_public_key.data.to_vec(),
        names: names.collect(),
    })
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

/// Strips the leading zeros from a serial number, since encodings may or may not include them.
pub(crate) fn strip_leading_zeros(serial: &[u8]) -> &[u8] {
    let zeros = serial.iter().take_while(|byte| **byte == 0).count();
    &serial[zeros..]
}

fn exactly_one<'a, E: std::fmt::Display>(
    attribute: &'static str,
    values: impl Iterator<Item = Result<&'a str, E>>,
) -> Result<&'a str, NoPrincipal> {
    let mut values: Vec<_> = values.collect();
    if values.len() != 1 {
        return Err(NoPrincipal::Attribute {
            attribute,
            found: values.len(),
        });
    }
    let value = values.remove(0);
    value.map_err(|error| NoPrincipal::Unparsable(error.to_string()))
}
