//! The options for logging in to the HTTP servers of Apache HDFS.

use clap::Args;
use hadal_rest::Login;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub(crate) struct HdfsLogin {
    /// Log in to HDFS's daemons with this keytab, instead of the ticket from kinit
    #[arg(long, value_name = "FILE", requires = "principal")]
    keytab: Option<PathBuf>,
    /// The principal in the keytab
    #[arg(long, requires = "keytab")]
    principal: Option<String>,
    /// The user name for daemons that require one, but do not use Kerberos
    #[arg(long, value_name = "USER", conflicts_with = "keytab")]
    http_user: Option<String>,
    /// Trust these CAs, in PEM format, instead of the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

impl HdfsLogin {
    pub(crate) fn login_or(&self, default: Login) -> Login {
        match self.keytab.clone().zip(self.principal.clone()) {
            Some((keytab, principal)) => Login::Keytab { keytab, principal },
            None => self.http_user.clone().map_or(default, Login::User),
        }
    }

    /// Returns an empty path for the system's CAs.
    pub(crate) fn ca_file(&self) -> PathBuf {
        self.ca_file.clone().unwrap_or_default()
    }
}
