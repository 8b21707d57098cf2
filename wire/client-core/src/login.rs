//! Chooses between the user's Kerberos ticket and a certificate.

use crate::error::ClientError;
use crate::kerberos::log_in;
use hadal_auth::kerberos;
use hadal_config::Config;
use hadal_quic::{Identity, IdentityError};
use thiserror::Error;

/// Tells a new user how to get started.
pub const HOW_TO_JOIN: &str = "To get your own certificate and configuration, ask the cluster's \
    operator to run `hadal user add NAME' or the Ansible playbook add-user.yml, and copy the \
    result to ~/.config/hadal";

/// The reason that a user has no identity.
#[derive(Debug, Error)]
pub enum LoginError {
    /// The user has neither a usable ticket nor a usable certificate.
    #[error("{0}")]
    NoCredentials(String),
    /// The user has a ticket, but no NameNode accepted it.
    #[error(transparent)]
    Refused(ClientError),
}

impl From<LoginError> for ClientError {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::NoCredentials(reason) => Self::Setup(reason),
            LoginError::Refused(error) => error,
        }
    }
}

/// Returns the user's identity, which comes from a Kerberos ticket or a certificate. A Kerberos
/// login blocks for up to the retry window.
pub fn identity(config: &Config) -> Result<Identity, LoginError> {
    let security = &config.security;
    // A user with a certificate still needs a ticket for the KMS.
    if security.kerberos && !security.krb5_conf.as_os_str().is_empty() {
        kerberos::use_config(&security.krb5_conf);
    }
    if !security.kerberos || !config.tls.prefer_ticket {
        return certificate(config);
    }
    match kerberos::ticket() {
        // A failed login does not fall back to the certificate, which may belong to another user.
        Ok(_) => log_in(config).map_err(LoginError::Refused),
        Err(error) if config.tls.name.is_empty() || has_run_kinit() => {
            Err(LoginError::NoCredentials(format!(
                "{error}; run `kinit', or select a certificate with -D tls.name=NAME"
            )))
        }
        Err(error) => certificate(config).map_err(|cause| {
            LoginError::NoCredentials(format!(
                "no Kerberos ticket or certificate; run `kinit' ({error}): {cause}"
            ))
        }),
    }
}

/// Returns whether the user appears to have obtained a ticket, even if it is no longer usable.
fn has_run_kinit() -> bool {
    !matches!(
        kerberos::has_cache(),
        Ok(false) | Err(kerberos::Error::Library(_))
    )
}

/// Loads the user's identity from the certificate that `tls.name` selects.
pub fn certificate(config: &Config) -> Result<Identity, LoginError> {
    let (tls, name) = (&config.tls, &config.tls.name);
    let path = tls.certificate_path(name);
    Identity::load(&tls.ca_path(), &path, &tls.key_path(name)).map_err(|error| {
        let advice = match error {
            IdentityError::Read { .. } => format!(". {HOW_TO_JOIN}"),
            _ => String::new(),
        };
        LoginError::NoCredentials(format!(
            "cannot load the client certificate (tls.dir = {}, tls.name = {name}): {error}{advice}",
            tls.dir.display()
        ))
    })
}
