//! Both sides of a login, and the security context that results from it.

use crate::Error;
use crate::ffi::{self, Api, Handle, Input, api};
use crate::handles::{Buffer, Credential, Name, ServiceName, c_path, call};
use crate::krb5::has_cache;
use std::path::Path;
use std::ptr::null_mut;
use std::time::Duration;

/// The session keys and sequence numbers of a completed login.
pub struct Context {
    api: &'static Api,
    raw: Handle,
}

// SAFETY: A context may move between threads, and every use needs `&mut self`.
unsafe impl Send for Context {}

impl Context {
    fn none(api: &'static Api) -> Self {
        Self {
            api,
            raw: null_mut(),
        }
    }

    /// Returns the principal whose key decrypted the client's ticket.
    fn service(&mut self) -> Result<String, Error> {
        let (action, mut name) = ("identify the service", Name::none(self.api));
        // SAFETY: The context is established, and the null results are optional.
        call(self.api, action, ffi::COMPLETE, |minor| unsafe {
            (self.api.gss_inquire_context)(
                minor,
                self.raw,
                null_mut(),
                &mut name.raw,
                null_mut(),
                null_mut(),
                null_mut(),
                null_mut(),
                null_mut(),
            )
        })?;
        name.text()
    }

    /// Signs a message, and optionally encrypts it.
    ///
    /// # Errors
    /// Fails if the context cannot provide that protection.
    pub fn wrap(&mut self, encrypt: bool, plain: &[u8]) -> Result<Buffer, Error> {
        let (action, mut encrypted, mut wrapped) = ("wrap a message", 0, Buffer::new(self.api));
        // SAFETY: The context is established, and the library only reads the input.
        call(self.api, action, ffi::COMPLETE, |minor| unsafe {
            (self.api.gss_wrap)(
                minor,
                self.raw,
                encrypt.into(),
                0,
                &Input::new(plain),
                &mut encrypted,
                &mut wrapped.raw,
            )
        })?;
        if encrypt && encrypted == 0 {
            return Err(Error::failed(action, "encryption is not available"));
        }
        Ok(wrapped)
    }

    /// Verifies the peer's next message and returns its contents.
    ///
    /// # Errors
    /// Fails if the message was modified, replayed or reordered, or lacks the required encryption.
    pub fn unwrap(&mut self, must_be_encrypted: bool, wrapped: &[u8]) -> Result<Buffer, Error> {
        let (action, mut encrypted, mut plain) = ("unwrap a message", 0, Buffer::new(self.api));
        // Despite its contract, MIT Kerberos rearranges a message in place while verifying it.
        let mut scratch = wrapped.to_vec();
        let input = Input::writable(&mut scratch);
        // SAFETY: The context is established, and the last result is optional.
        call(self.api, action, ffi::COMPLETE, |minor| unsafe {
            (self.api.gss_unwrap)(
                minor,
                self.raw,
                &input,
                &mut plain.raw,
                &mut encrypted,
                null_mut(),
            )
        })?;
        if must_be_encrypted && encrypted == 0 {
            return Err(Error::failed(action, "it is not encrypted"));
        }
        Ok(plain)
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: The handle is null or owned by this value.
        unsafe { (self.api.gss_delete_sec_context)(&mut 0, &mut self.raw, null_mut()) };
    }
}

/// A client's principal, and how long its ticket remains valid.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ticket {
    /// The full name, such as `alice@EXAMPLE.COM`.
    pub principal: String,
    /// On a server, this includes the tolerated clock skew.
    pub valid_for: Duration,
}

impl Ticket {
    fn new(name: &Name, valid_s: u32) -> Result<Self, Error> {
        Ok(Self {
            principal: name.text()?,
            valid_for: Duration::from_secs(valid_s.into()),
        })
    }
}

/// A login that a server has accepted.
pub struct Login {
    /// The ticket that the client presented.
    pub ticket: Ticket,
    /// The token that proves the server's identity. Empty if the client did not ask for one.
    pub reply: Vec<u8>,
    /// Protects the rest of the conversation.
    pub context: Context,
}

/// A service's entries in a keytab. The file is read again for every login.
pub struct ServiceKeys {
    credential: Credential,
    /// The service's principal, and a credential that tries keys regardless of their version
    /// numbers. Given a full principal, MIT Kerberos insists on the number in the ticket, but Java
    /// does not, and keytabs made for Active Directory often have another one.
    any_version: Option<(String, Credential)>,
}

impl ServiceKeys {
    /// Opens a keytab. Tickets for the keytab's other services will be rejected.
    ///
    /// # Errors
    /// Fails if the keytab is unreadable or has no key for `service`.
    pub fn open(keytab: &Path, service: ServiceName<'_>) -> Result<Self, Error> {
        let (api, file) = (api()?, [(c"keytab", c_path("FILE:", keytab)?)]);
        let open = |name: Name| {
            let acquire = |mechanisms| {
                Credential::acquire("use the keytab", &name, ffi::ACCEPT, mechanisms, &file)
            };
            // If SPNEGO is in the list, its vague error can replace the real one.
            acquire(&[ffi::KERBEROS])?;
            acquire(&[ffi::KERBEROS, ffi::SPNEGO])
        };
        let credential = open(Name::import(api, service)?)?;
        let any_version = match service {
            ServiceName::Principal(principal) => {
                let pattern = match principal.split_once('/') {
                    Some((first, _)) => Name::import(api, ServiceName::AnyHost(first))?,
                    None => Name::none(api),
                };
                Some((principal.to_owned(), open(pattern)?))
            }
            ServiceName::AnyHost(_) => None,
        };
        Ok(Self {
            credential,
            any_version,
        })
    }

    /// Accepts a client's first token, which may be wrapped in SPNEGO.
    ///
    /// # Errors
    /// Fails if the ticket is invalid, expired or replayed, or if the login needs another round.
    pub fn accept(&mut self, token: &[u8]) -> Result<Login, Error> {
        Self::accept_with(&self.credential, token)
            .or_else(|error| self.accept_any_version(token).ok_or(error))
    }

    fn accept_any_version(&self, token: &[u8]) -> Option<Login> {
        let (principal, credential) = self.any_version.as_ref()?;
        let mut login = Self::accept_with(credential, token).ok()?;
        // This credential also matches other principals in the keytab.
        (login.context.service().ok()? == *principal).then_some(login)
    }

    fn accept_with(credential: &Credential, token: &[u8]) -> Result<Login, Error> {
        let api = credential.api;
        let (mut context, mut client) = (Context::none(api), Name::none(api));
        let (mut reply, mut valid_s) = (Buffer::new(api), 0);
        // SAFETY: The credential is valid. The channel bindings and the null results are optional.
        call(api, "accept the ticket", ffi::COMPLETE, |minor| unsafe {
            (api.gss_accept_sec_context)(
                minor,
                &mut context.raw,
                credential.raw,
                &Input::new(token),
                null_mut(),
                &mut client.raw,
                null_mut(),
                &mut reply.raw,
                null_mut(),
                &mut valid_s,
                null_mut(),
            )
        })?;
        Ok(Login {
            ticket: Ticket::new(&client, valid_s)?,
            reply: reply.to_vec(),
            context,
        })
    }
}

const FIND_TICKET: &str = "find a Kerberos ticket";

fn user_credential(cache: Option<&Path>) -> Result<Credential, Error> {
    if cache.is_none() {
        // MIT Kerberos 1.20 crashes if it searches a cache that it cannot read, so fail first.
        has_cache()?;
    }
    let location = cache.map(|cache| c_path("FILE:", cache)).transpose()?;
    Credential::acquire(
        FIND_TICKET,
        &Name::none(api()?),
        ffi::INITIATE,
        &[ffi::KERBEROS],
        location.map(|it| (c"ccache", it)).as_slice(),
    )
}

/// Describes the ticket in the default credential cache.
///
/// # Errors
/// Fails if there is no ticket, or if it has expired.
pub fn ticket() -> Result<Ticket, Error> {
    let credential = user_credential(None)?;
    let api = credential.api;
    let (mut name, mut valid_s) = (Name::none(api), 0);
    // SAFETY: The credential is valid, and the null results are optional.
    call(api, FIND_TICKET, ffi::COMPLETE, |minor| unsafe {
        (api.gss_inquire_cred)(
            minor,
            credential.raw,
            &mut name.raw,
            &mut valid_s,
            null_mut(),
            null_mut(),
        )
    })?;
    Ticket::new(&name, valid_s)
}

/// A client that has sent its ticket and is waiting for the server to prove its identity.
pub struct Initiator {
    credential: Credential,
    service: Name,
    context: Context,
}

impl Initiator {
    /// Starts logging in to the principal `service`, and returns the token to send.
    ///
    /// # Errors
    /// Fails if the user has no valid ticket, or if the KDC issues none for the service.
    pub fn start(service: &str) -> Result<(Self, Vec<u8>), Error> {
        Self::new(user_credential(None)?, service)
    }

    /// Like [`Self::start`], but uses the credential cache in the file `cache`.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::start`].
    pub fn start_with(cache: &Path, service: &str) -> Result<(Self, Vec<u8>), Error> {
        Self::new(user_credential(Some(cache))?, service)
    }

    /// Like [`Self::start`], but logs in as `principal` with its key in `keytab`. The tickets stay
    /// in this process's memory, and the library replaces them before they expire.
    ///
    /// # Errors
    /// Fails if the keytab has no valid key for `principal`, or if the KDC issues no ticket.
    pub fn start_with_keytab(
        keytab: &Path,
        principal: &str,
        service: &str,
    ) -> Result<(Self, Vec<u8>), Error> {
        let name = Name::import(api()?, ServiceName::Principal(principal))?;
        let stores = [
            (c"client_keytab", c_path("FILE:", keytab)?),
            // Otherwise, the library would overwrite the default cache of the daemon's account.
            (c"ccache", c_path("MEMORY:hadal-", principal.as_ref())?),
        ];
        let credential = Credential::acquire(
            "use the keytab",
            &name,
            ffi::INITIATE,
            &[ffi::KERBEROS],
            &stores,
        )?;
        Self::new(credential, service)
    }

    fn new(credential: Credential, service: &str) -> Result<(Self, Vec<u8>), Error> {
        let mut initiator = Self {
            service: Name::import(credential.api, ServiceName::Principal(service))?,
            context: Context::none(credential.api),
            credential,
        };
        let token = initiator.step("get a service ticket", ffi::CONTINUE_NEEDED, &[])?;
        Ok((initiator, token.to_vec()))
    }

    /// Completes the login with the server's reply.
    ///
    /// # Errors
    /// Fails unless the reply proves that the server has the service's key.
    pub fn finish(mut self, reply: &[u8]) -> Result<Context, Error> {
        self.step("authenticate the server", ffi::COMPLETE, reply)?;
        Ok(self.context)
    }

    fn step(&mut self, action: &'static str, expected: u32, reply: &[u8]) -> Result<Buffer, Error> {
        let api = self.context.api;
        let mut token = Buffer::new(api);
        // SAFETY: `self` owns the handles. The channel bindings and the null results are optional.
        call(api, action, expected, |minor| unsafe {
            (api.gss_init_sec_context)(
                minor,
                self.credential.raw,
                &mut self.context.raw,
                self.service.raw,
                &ffi::KERBEROS,
                ffi::FULL_PROTECTION,
                0,
                null_mut(),
                &Input::new(reply),
                null_mut(),
                &mut token.raw,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(token)
    }
}
