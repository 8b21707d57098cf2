//! The Kerberos configuration, ticket cache and keytab contents, which GSSAPI does not expose.

use crate::Error;
use crate::ffi::{self, Api, Credentials, Handle, KeytabEntry, api};
use crate::handles::c_path;
use std::collections::BTreeSet;
use std::ffi::{CStr, CString, c_char};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::ptr::{null, null_mut};
use std::sync::atomic::{AtomicPtr, Ordering};

const CONFIG_VARIABLE: &str = "KRB5_CONFIG";

/// Makes this process and its future children use `path` as their `krb5.conf`. GSSAPI offers no way
/// to do this other than the environment.
pub fn use_config(path: &Path) {
    unsafe extern "C" {
        static environ: AtomicPtr<*mut c_char>;
    }
    if std::env::var_os(CONFIG_VARIABLE).is_some_and(|current| current == path) {
        return;
    }
    let variables = std::env::vars_os()
        .filter(|(name, _)| name != CONFIG_VARIABLE)
        .chain([(CONFIG_VARIABLE.into(), path.into())])
        .filter_map(|(name, value)| {
            CString::new([name.as_bytes(), value.as_bytes()].join(&b'=')).ok()
        });
    let variables: Vec<_> = variables
        .map(CString::into_raw)
        .chain([null_mut()])
        .collect();
    // SAFETY: POSIX allows a process to replace `environ`. Unlike `setenv`, this leaves the old
    // array intact for any thread that is reading it. The new array is never freed.
    unsafe { environ.store(variables.leak().as_mut_ptr(), Ordering::Release) };
}

/// A `krb5_context`, with a description of the work that it is used for.
struct Session {
    api: &'static Api,
    raw: Handle,
    action: &'static str,
}

impl Session {
    fn open(action: &'static str) -> Result<Self, Error> {
        let mut session = Self {
            api: api()?,
            raw: null_mut(),
            action,
        };
        // SAFETY: The function has no preconditions, and leaves the handle null if it fails.
        let code = unsafe { (session.api.krb5_init_context)(&mut session.raw) };
        session.check(code)?;
        Ok(session)
    }

    fn check(&self, code: i32) -> Result<(), Error> {
        if code == 0 {
            return Ok(());
        }
        // SAFETY: Both functions accept a null context, and the message is never null.
        let cause = unsafe {
            let message = (self.api.krb5_get_error_message)(self.raw, code);
            self.take(message, self.api.krb5_free_error_message)
        };
        Err(Error::failed(self.action, cause))
    }

    /// Copies a string and frees the original.
    ///
    /// # Safety
    /// `text` must be a string from the library that is to be released with `free`.
    unsafe fn take(
        &self,
        text: *mut c_char,
        free: unsafe extern "C" fn(Handle, *mut c_char),
    ) -> String {
        // SAFETY: Guaranteed by the caller.
        unsafe {
            let copy = CStr::from_ptr(text).to_string_lossy().into_owned();
            free(self.raw, text);
            copy
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // SAFETY: The handle is null or owned by this value.
        unsafe { (self.api.krb5_free_context)(self.raw) };
    }
}

/// Returns the default realm.
///
/// # Errors
/// Fails if `krb5.conf` is invalid or sets no default realm.
pub fn default_realm() -> Result<String, Error> {
    let session = Session::open("read the default realm from krb5.conf")?;
    let (api, mut realm) = (session.api, null_mut());
    // SAFETY: The context is valid, and `realm` is used only if the call succeeds.
    unsafe {
        session.check((api.krb5_get_default_realm)(session.raw, &mut realm))?;
        Ok(session.take(realm, api.krb5_free_default_realm))
    }
}

/// Returns the realm that `domain_realm` in `krb5.conf` gives for a host, or else the default realm.
///
/// # Errors
/// Fails for the same reasons as [`default_realm`].
pub fn host_realm(host: &str) -> Result<String, Error> {
    let session = Session::open("find the host's realm")?;
    let host = CString::new(host).map_err(|it| Error::failed(session.action, it.to_string()))?;
    let (api, mut realms) = (session.api, null_mut());
    // SAFETY: On success, `realms` is a list of strings that ends with null. It is freed once.
    let first = unsafe {
        session.check((api.krb5_get_host_realm)(
            session.raw,
            host.as_ptr(),
            &mut realms,
        ))?;
        let first =
            (!(*realms).is_null()).then(|| CStr::from_ptr(*realms).to_string_lossy().into_owned());
        (api.krb5_free_host_realm)(session.raw, realms);
        first
    };
    first
        .filter(|it| !it.is_empty())
        .map_or_else(default_realm, Ok)
}

/// Returns a setting from the `libdefaults` section of `krb5.conf`.
pub(crate) fn library_default(name: &CStr) -> Result<Option<String>, Error> {
    let session = Session::open("read krb5.conf")?;
    let (api, mut profile, mut value) = (session.api, null_mut(), null_mut());
    let (section, name) = (c"libdefaults".as_ptr(), name.as_ptr());
    // SAFETY: Each object is used only if the call that creates it succeeds, and is freed once.
    unsafe {
        session.check((api.krb5_get_profile)(session.raw, &mut profile))?;
        let code = (api.profile_get_string)(profile, section, name, null(), null(), &mut value);
        (api.profile_release)(profile);
        session.check(code as i32)?;
        if value.is_null() {
            return Ok(None);
        }
        let text = CStr::from_ptr(value).to_string_lossy().into_owned();
        (api.profile_release_string)(value);
        Ok(Some(text))
    }
}

/// Returns whether the default credential cache exists. Its tickets may have expired.
///
/// # Errors
/// Fails if `krb5.conf` is invalid, or if the cache is empty, corrupt or unreadable.
pub fn has_cache() -> Result<bool, Error> {
    let session = Session::open("read the Kerberos ticket cache")?;
    let (api, context) = (session.api, session.raw);
    let (mut cache, mut principal) = (null_mut(), null_mut());
    // SAFETY: Each object is used only if the call that creates it succeeds, and is freed once.
    let code = unsafe {
        // This fails if the host does not provide the configured type of cache, such as KCM.
        if (api.krb5_cc_default)(context, &mut cache) != 0 {
            return Ok(false);
        }
        let code = (api.krb5_cc_get_principal)(context, cache, &mut principal);
        if code == 0 {
            (api.krb5_free_principal)(context, principal);
        }
        (api.krb5_cc_close)(context, cache);
        code
    };
    match code {
        ffi::CACHE_NOT_FOUND | ffi::CACHE_FILE_NOT_FOUND => Ok(false),
        _ => session.check(code).map(|()| true),
    }
}

/// Returns whether the keytab's newest key for `principal` is the one that the KDC has. This logs
/// in and discards the ticket, so a wrong key can count toward an account lockout.
///
/// # Errors
/// Fails if the attempt says nothing about the key, as when no KDC answers within the library's
/// timeout or the principal may not log in.
pub fn is_key_current(path: &Path, principal: &str) -> Result<bool, Error> {
    let (session, location) = (Session::open("test the key")?, c_path("FILE:", path)?);
    let name =
        CString::new(principal).map_err(|it| Error::failed(session.action, it.to_string()))?;
    let (api, context) = (session.api, session.raw);
    let (mut client, mut keytab, mut ticket) = (null_mut(), null_mut(), Credentials::default());
    // SAFETY: Each object is used only if the call that creates it succeeds, and is freed once. The
    // service and the options may be null.
    let code = unsafe {
        session.check((api.krb5_parse_name)(context, name.as_ptr(), &mut client))?;
        let mut code = (api.krb5_kt_resolve)(context, location.as_ptr(), &mut keytab);
        if code == 0 {
            let log_in = api.krb5_get_init_creds_keytab;
            code = log_in(context, &mut ticket, client, keytab, 0, null(), null_mut());
            (api.krb5_kt_close)(context, keytab);
        }
        if code == 0 {
            (api.krb5_free_cred_contents)(context, &mut ticket);
        }
        (api.krb5_free_principal)(context, client);
        code
    };
    match code {
        ffi::PREAUTH_FAILED | ffi::BAD_INTEGRITY => Ok(false),
        _ => session.check(code).map(|()| true),
    }
}

/// Lists the principals in a keytab, sorted and without duplicates.
///
/// # Errors
/// Fails if the file is unreadable or is not a keytab.
pub fn keytab_principals(path: &Path) -> Result<Vec<String>, Error> {
    let (session, location) = (Session::open("read the keytab")?, c_path("FILE:", path)?);
    let (api, context) = (session.api, session.raw);
    let (mut keytab, mut cursor, mut principals) = (null_mut(), null_mut(), BTreeSet::new());
    // SAFETY: Each object is used only if the call that creates it succeeds, and is freed once.
    let code = unsafe {
        session.check((api.krb5_kt_resolve)(
            context,
            location.as_ptr(),
            &mut keytab,
        ))?;
        let mut code = (api.krb5_kt_start_seq_get)(context, keytab, &mut cursor);
        let has_cursor = code == 0;
        while code == 0 {
            let (mut entry, mut name) = (KeytabEntry::default(), null_mut());
            code = (api.krb5_kt_next_entry)(context, keytab, &mut entry, &mut cursor);
            if code == 0 {
                code = (api.krb5_unparse_name)(context, entry.principal, &mut name);
                (api.krb5_free_keytab_entry_contents)(context, &mut entry);
            }
            if code == 0 {
                principals.insert(session.take(name, api.krb5_free_unparsed_name));
            }
        }
        if has_cursor {
            (api.krb5_kt_end_seq_get)(context, keytab, &mut cursor);
        }
        (api.krb5_kt_close)(context, keytab);
        code
    };
    if code != ffi::KEYTAB_END {
        session.check(code)?;
    }
    Ok(principals.into_iter().collect())
}
