//! Users on whose behalf a node or a gateway makes calls.

use crate::access_key::AccessKeyId;
use crate::{wire_enum, wire_struct};
use alloc::borrow::Cow;
use alloc::string::{String, ToString};
use core::net::IpAddr;

wire_struct! {
    /// A user who reached a node through a protocol without certificates, such as Hadoop's (HDFS: a
    /// proxy user). A node vouches for the name. A gateway cannot: the name must be that of the
    /// holder of its [`Login::AccessKey`].
    pub struct ProxiedUser {
        /// The user name that the client sent.
        pub name: String,
        /// Whether superuser privileges apply to this call. This has no effect unless the user is a
        /// superuser.
        pub may_be_superuser: bool,
        /// The user's client. `None` if the node is making the call for its own purposes, in which
        /// case the call is not audited.
        pub client: Option<ProxiedClient>,
    }
}

impl ProxiedUser {
    /// Describes a gateway's client at `address`, who has signed a request with the key `id`.
    #[must_use]
    pub fn with_access_key(id: AccessKeyId, holder: &str, address: IpAddr) -> Self {
        Self {
            name: holder.into(),
            may_be_superuser: false,
            client: Some(ProxiedClient {
                address,
                protocol: HadoopProtocol::S3,
                real_user: None,
                login: Login::AccessKey { id },
                is_redirected: false,
                router: None,
            }),
        }
    }

    /// Returns whether [`Self::with_access_key`] could have built this value. Gateways may send no
    /// others.
    #[must_use]
    pub fn is_key_holder(&self) -> bool {
        matches!(
            self,
            Self {
                name: _,
                may_be_superuser: false,
                client: Some(ProxiedClient {
                    address: _,
                    protocol: HadoopProtocol::S3,
                    real_user: None,
                    login: Login::AccessKey { .. },
                    is_redirected: false,
                    router: None,
                }),
            }
        )
    }

    /// Identifies the party whose share of a limited resource this user's requests use. A client
    /// cannot vary it by asking to impersonate others or, without Kerberos, by making up names.
    #[must_use]
    pub fn requester(&self) -> Cow<'_, str> {
        match &self.client {
            Some(client) if client.login == Login::Simple => {
                client.login_address().to_string().into()
            }
            Some(client) => client.real_user.as_ref().unwrap_or(&self.name).into(),
            None => self.name.as_str().into(),
        }
    }
}

wire_struct! {
    /// The client of a [`ProxiedUser`], for access checks and the audit log.
    pub struct ProxiedClient {
        /// The address that the client connected from.
        pub address: IpAddr,
        /// The protocol that the client used to reach the node.
        pub protocol: HadoopProtocol,
        /// The service that is impersonating the user, such as Hive (HDFS: the real user of a proxy
        /// user).
        pub real_user: Option<String>,
        /// How the client proved its identity. With a `real_user`, this describes that service.
        pub login: Login,
        /// Whether the client followed a WebHDFS redirect. A service may pass one on to its user,
        /// so `address` need not be the service's.
        @since(7, false) pub is_redirected: bool,
        /// The Hadoop Router that forwarded the call, and vouches for `address`.
        @since(8, None) pub router: Option<IpAddr>,
    }
}

impl ProxiedClient {
    /// Returns the host that logged in, to which proxy user rules and service ACLs apply.
    #[must_use]
    pub fn login_address(&self) -> IpAddr {
        self.router.unwrap_or(self.address)
    }
}

wire_enum! {
    /// How a client authenticated.
    #[derive(Copy)]
    pub enum Login {
        /// The client only stated a user name.
        0 => Simple,
        /// The client presented a Kerberos ticket.
        1 => Kerberos,
        /// The client presented a delegation token. Its calls fail once that token is cancelled.
        2 => Token { sequence: u32 },
        /// The client signed its request with an access key, which the NameNode checks on every call.
        @since(7) 237 => AccessKey { id: AccessKeyId },
    }
}

wire_enum! {
    /// A protocol whose clients have no certificates.
    #[derive(Copy)]
    pub enum HadoopProtocol {
        /// Hadoop RPC.
        0 => Rpc,
        /// WebHDFS and the node's web UI.
        1 => WebHdfs,
        /// S3, through a gateway.
        @since(7) 237 => S3,
    }
}
