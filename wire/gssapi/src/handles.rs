//! Owners of the library's buffers, names and credentials.

use crate::Error;
use crate::ffi::{self, Api, Handle, Input, Oid, OidSet, Output, Store};
use std::ffi::{CStr, CString, c_int};
use std::ops::Deref;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::ptr::{null, null_mut};

/// Bytes that the library allocated.
pub struct Buffer {
    api: &'static Api,
    pub(crate) raw: Output,
}

impl Buffer {
    pub(crate) fn new(api: &'static Api) -> Self {
        Self {
            api,
            raw: Output::default(),
        }
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        if self.raw.value.is_null() {
            return &[];
        }
        // SAFETY: The library filled this many bytes, and only `drop` frees them.
        unsafe { std::slice::from_raw_parts(self.raw.value, self.raw.length) }
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        // SAFETY: The buffer is empty or came from the library.
        unsafe { (self.api.gss_release_buffer)(&mut 0, &mut self.raw) };
    }
}

/// Makes a GSSAPI call, which receives a place for the minor status and returns the major status.
/// Anything but `expected` is an error. That includes the "supplementary" statuses with which the
/// library flags a replayed or reordered message.
pub(crate) fn call(
    api: &'static Api,
    action: &'static str,
    expected: u32,
    function: impl FnOnce(&mut u32) -> u32,
) -> Result<(), Error> {
    let mut minor = 0;
    let major = function(&mut minor);
    if major == expected {
        return Ok(());
    }
    let describe = |status, kind| {
        let mut text = Buffer::new(api);
        // SAFETY: A null mechanism selects the default.
        unsafe { (api.gss_display_status)(&mut 0, status, kind, null(), &mut 0, &mut text.raw) };
        String::from_utf8_lossy(&text).into_owned()
    };
    let detail = (minor != 0).then(|| describe(minor, ffi::MINOR_CODE));
    // The library maps a mechanism's minor status of 0 to a nonzero one.
    let cause = match (major, detail.filter(|detail| detail != "Success")) {
        (ffi::CONTINUE_NEEDED, _) => "the peer sent something other than a Kerberos ticket".into(),
        (ffi::FAILURE, Some(detail)) => detail,
        (_, Some(detail)) => format!("{} ({detail})", describe(major, ffi::MAJOR_CODE)),
        (_, None) => describe(major, ffi::MAJOR_CODE),
    };
    Err(Error::failed(action, cause))
}

/// Returns `prefix` followed by `path`.
pub(crate) fn c_path(prefix: &str, path: &Path) -> Result<CString, Error> {
    CString::new([prefix.as_bytes(), path.as_os_str().as_bytes()].concat())
        .map_err(|_| Error::failed("use a path", format!("{path:?} contains a null byte")))
}

/// Selects the principals of a service.
#[derive(Clone, Copy, Debug)]
pub enum ServiceName<'a> {
    /// One principal, such as `nn/host@REALM`. The realm defaults to the default realm.
    Principal(&'a str),
    /// Every principal with this first component, such as `HTTP`.
    AnyHost(&'a str),
}

pub(crate) struct Name {
    api: &'static Api,
    pub(crate) raw: Handle,
}

impl Name {
    pub(crate) fn none(api: &'static Api) -> Self {
        Self {
            api,
            raw: null_mut(),
        }
    }

    pub(crate) fn import(api: &'static Api, service: ServiceName<'_>) -> Result<Self, Error> {
        let (text, kind) = match service {
            ServiceName::Principal(text) => (text, ffi::PRINCIPAL_NAME),
            ServiceName::AnyHost(text) => (text, ffi::SERVICE_NAME),
        };
        let mut name = Self::none(api);
        // SAFETY: The library copies the text and the OID.
        call(api, "parse the principal", ffi::COMPLETE, |minor| unsafe {
            (api.gss_import_name)(minor, &Input::new(text.as_bytes()), &kind, &mut name.raw)
        })?;
        Ok(name)
    }

    pub(crate) fn text(&self) -> Result<String, Error> {
        let (action, mut text) = ("read the principal", Buffer::new(self.api));
        // SAFETY: The library rejects a null name, and the last result is optional.
        call(self.api, action, ffi::COMPLETE, |minor| unsafe {
            (self.api.gss_display_name)(minor, self.raw, &mut text.raw, null_mut())
        })?;
        // A lossy conversion could give two principals the same name.
        String::from_utf8(text.to_vec()).map_err(|_| Error::failed(action, "it is not valid UTF-8"))
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        // SAFETY: The handle is null or owned by this value.
        unsafe { (self.api.gss_release_name)(&mut 0, &mut self.raw) };
    }
}

pub(crate) struct Credential {
    pub(crate) api: &'static Api,
    pub(crate) raw: Handle,
}

// SAFETY: MIT Kerberos allows a credential to be used from any thread.
unsafe impl Send for Credential {}

impl Credential {
    /// Acquires a credential. `stores` has the kind and location of each keytab or cache to use
    /// instead of the default.
    pub(crate) fn acquire(
        action: &'static str,
        name: &Name,
        usage: c_int,
        mechanisms: &[Oid],
        stores: &[(&CStr, CString)],
    ) -> Result<Self, Error> {
        let api = name.api;
        let elements: Vec<_> = stores
            .iter()
            .map(|(kind, location)| [kind.as_ptr(), location.as_ptr()])
            .collect();
        let store = (!elements.is_empty()).then_some(Store {
            count: elements.len() as u32,
            elements: elements.as_ptr(),
        });
        let mechanisms = OidSet {
            count: mechanisms.len(),
            elements: mechanisms.as_ptr(),
        };
        let mut credential = Self {
            api,
            raw: null_mut(),
        };
        // SAFETY: The store and the mechanisms outlive the call. The null results are optional.
        call(api, action, ffi::COMPLETE, |minor| unsafe {
            (api.gss_acquire_cred_from)(
                minor,
                name.raw,
                u32::MAX,
                &mechanisms,
                usage,
                store.as_ref(),
                &mut credential.raw,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(credential)
    }
}

impl Drop for Credential {
    fn drop(&mut self) {
        // SAFETY: The handle is null or owned by this value.
        unsafe { (self.api.gss_release_cred)(&mut 0, &mut self.raw) };
    }
}
