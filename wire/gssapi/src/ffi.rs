//! The C declarations, from `gssapi.h`, `gssapi_ext.h`, `krb5.h` and `profile.h`.

use crate::Error;
use libloading::Library;
use std::ffi::{c_char, c_int, c_long, c_void};
use std::marker::PhantomData;
use std::sync::OnceLock;

const LIBRARY: &str = "libgssapi_krb5.so.2";

/// A pointer to one of the library's opaque objects. Null stands for none, or for the default.
pub(crate) type Handle = *mut c_void;

pub(crate) const COMPLETE: u32 = 0;
pub(crate) const CONTINUE_NEEDED: u32 = 1;
/// The major status that says nothing, except that the minor status has the cause.
pub(crate) const FAILURE: u32 = 13 << 16;
pub(crate) const MAJOR_CODE: c_int = 1;
pub(crate) const MINOR_CODE: c_int = 2;
pub(crate) const INITIATE: c_int = 1;
pub(crate) const ACCEPT: c_int = 2;
/// Mutual authentication, replay and sequence detection, confidentiality and integrity.
pub(crate) const FULL_PROTECTION: u32 = 2 | 4 | 8 | 16 | 32;
pub(crate) const CACHE_NOT_FOUND: i32 = -1_765_328_243;
pub(crate) const CACHE_FILE_NOT_FOUND: i32 = -1_765_328_189;
pub(crate) const KEYTAB_END: i32 = -1_765_328_202;
pub(crate) const PREAUTH_FAILED: i32 = -1_765_328_360;
pub(crate) const BAD_INTEGRITY: i32 = -1_765_328_353;

pub(crate) const KERBEROS: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
pub(crate) const SPNEGO: Oid = Oid::new(b"\x2b\x06\x01\x05\x05\x02");
pub(crate) const PRINCIPAL_NAME: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");
pub(crate) const SERVICE_NAME: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04");

/// `gss_buffer_desc`, for bytes that the library borrows.
#[repr(C)]
pub(crate) struct Input<'a> {
    length: usize,
    value: *const u8,
    borrowed: PhantomData<&'a [u8]>,
}

impl<'a> Input<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self {
            length: bytes.len(),
            value: bytes.as_ptr(),
            borrowed: PhantomData,
        }
    }

    pub(crate) fn writable(bytes: &'a mut [u8]) -> Self {
        Self {
            length: bytes.len(),
            value: bytes.as_mut_ptr(),
            borrowed: PhantomData,
        }
    }
}

/// `gss_buffer_desc`, for bytes that the library allocates.
#[repr(C)]
#[derive(Default)]
pub(crate) struct Output {
    pub(crate) length: usize,
    pub(crate) value: *mut u8,
}

/// `gss_OID_desc`.
#[repr(C)]
pub(crate) struct Oid {
    length: u32,
    elements: *const u8,
}

impl Oid {
    const fn new(der: &'static [u8]) -> Self {
        Self {
            length: der.len() as u32,
            elements: der.as_ptr(),
        }
    }
}

/// `gss_OID_set_desc`.
#[repr(C)]
pub(crate) struct OidSet {
    pub(crate) count: usize,
    pub(crate) elements: *const Oid,
}

/// `gss_key_value_set_desc`. Each element is a key and a value.
#[repr(C)]
pub(crate) struct Store {
    pub(crate) count: u32,
    pub(crate) elements: *const [*const c_char; 2],
}

/// `krb5_keytab_entry`, with its `krb5_keyblock` inlined.
#[repr(C)]
#[derive(Default)]
pub(crate) struct KeytabEntry {
    magic: i32,
    pub(crate) principal: Handle,
    timestamp: i32,
    version: u32,
    key_header: [i32; 3],
    key: *mut u8,
}

/// Room for a `krb5_creds`, which takes 120 bytes on 64-bit hosts. Hadal reads none of its fields.
#[repr(C)]
#[derive(Default)]
pub(crate) struct Credentials([u64; 16]);

macro_rules! functions {
    ($($name:ident($($argument:ident: $Type:ty),*) $(-> $Result:ty)?;)+) => {
        /// The library's functions.
        pub(crate) struct Api {
            $(pub(crate) $name: unsafe extern "C" fn($($argument: $Type),*) $(-> $Result)?,)+
            _library: Library,
        }

        fn load() -> Result<Api, libloading::Error> {
            // SAFETY: The library's initializers have no preconditions. The signatures are those of
            // its headers, and `Api` keeps the library loaded.
            unsafe {
                let library = Library::new(LIBRARY)?;
                Ok(Api { $($name: *library.get(stringify!($name))?,)+ _library: library })
            }
        }
    };
}

functions! {
    gss_import_name(minor: &mut u32, text: &Input, kind: &Oid, name: &mut Handle) -> u32;
    gss_display_name(minor: &mut u32, name: Handle, text: &mut Output, kind: *mut Handle) -> u32;
    gss_display_status(minor: &mut u32, status: u32, kind: c_int, mechanism: *const Oid,
        cursor: &mut u32, text: &mut Output) -> u32;
    gss_acquire_cred_from(minor: &mut u32, name: Handle, seconds: u32, mechanisms: &OidSet,
        usage: c_int, store: Option<&Store>, credential: &mut Handle, actual: *mut Handle,
        valid_s: *mut u32) -> u32;
    gss_inquire_cred(minor: &mut u32, credential: Handle, name: &mut Handle, valid_s: &mut u32,
        usage: *mut c_int, mechanisms: *mut Handle) -> u32;
    gss_accept_sec_context(minor: &mut u32, context: &mut Handle, credential: Handle, token: &Input,
        bindings: Handle, client: &mut Handle, mechanism: *mut Handle, reply: &mut Output,
        flags: *mut u32, valid_s: &mut u32, delegated: *mut Handle) -> u32;
    gss_init_sec_context(minor: &mut u32, credential: Handle, context: &mut Handle, service: Handle,
        mechanism: &Oid, flags: u32, seconds: u32, bindings: Handle, reply: &Input,
        actual: *mut Handle, token: &mut Output, granted: *mut u32, valid_s: *mut u32) -> u32;
    gss_inquire_context(minor: &mut u32, context: Handle, client: *mut Handle, service: &mut Handle,
        valid_s: *mut u32, mechanism: *mut Handle, flags: *mut u32, is_local: *mut c_int,
        is_open: *mut c_int) -> u32;
    gss_wrap(minor: &mut u32, context: Handle, encrypt: c_int, quality: u32, plain: &Input,
        encrypted: &mut c_int, wrapped: &mut Output) -> u32;
    gss_unwrap(minor: &mut u32, context: Handle, wrapped: &Input, plain: &mut Output,
        encrypted: &mut c_int, quality: *mut u32) -> u32;
    gss_release_buffer(minor: &mut u32, buffer: &mut Output) -> u32;
    gss_release_name(minor: &mut u32, name: &mut Handle) -> u32;
    gss_release_cred(minor: &mut u32, credential: &mut Handle) -> u32;
    gss_delete_sec_context(minor: &mut u32, context: &mut Handle, token: *mut Output) -> u32;
    krb5_init_context(context: &mut Handle) -> i32;
    krb5_free_context(context: Handle);
    krb5_get_error_message(context: Handle, code: i32) -> *mut c_char;
    krb5_free_error_message(context: Handle, message: *mut c_char);
    krb5_get_default_realm(context: Handle, realm: &mut *mut c_char) -> i32;
    krb5_free_default_realm(context: Handle, realm: *mut c_char);
    krb5_get_host_realm(context: Handle, host: *const c_char, realms: &mut *mut *mut c_char) -> i32;
    krb5_free_host_realm(context: Handle, realms: *mut *mut c_char) -> i32;
    krb5_get_profile(context: Handle, profile: &mut Handle) -> i32;
    profile_get_string(profile: Handle, section: *const c_char, name: *const c_char,
        inner_name: *const c_char, default: *const c_char, value: &mut *mut c_char) -> c_long;
    profile_release_string(value: *mut c_char);
    profile_release(profile: Handle);
    krb5_get_init_creds_keytab(context: Handle, credentials: &mut Credentials, client: Handle,
        keytab: Handle, start_s: i32, service: *const c_char, options: Handle) -> i32;
    krb5_free_cred_contents(context: Handle, credentials: &mut Credentials);
    krb5_parse_name(context: Handle, name: *const c_char, principal: &mut Handle) -> i32;
    krb5_unparse_name(context: Handle, principal: Handle, name: &mut *mut c_char) -> i32;
    krb5_free_unparsed_name(context: Handle, name: *mut c_char);
    krb5_free_principal(context: Handle, principal: Handle);
    krb5_cc_default(context: Handle, cache: &mut Handle) -> i32;
    krb5_cc_get_principal(context: Handle, cache: Handle, principal: &mut Handle) -> i32;
    krb5_cc_close(context: Handle, cache: Handle) -> i32;
    krb5_kt_resolve(context: Handle, name: *const c_char, keytab: &mut Handle) -> i32;
    krb5_kt_close(context: Handle, keytab: Handle) -> i32;
    krb5_kt_start_seq_get(context: Handle, keytab: Handle, cursor: &mut Handle) -> i32;
    krb5_kt_next_entry(context: Handle, keytab: Handle, entry: &mut KeytabEntry,
        cursor: &mut Handle) -> i32;
    krb5_kt_end_seq_get(context: Handle, keytab: Handle, cursor: &mut Handle) -> i32;
    krb5_free_keytab_entry_contents(context: Handle, entry: &mut KeytabEntry) -> i32;
}

/// Returns the library's functions, loading the library if this is the first call.
pub(crate) fn api() -> Result<&'static Api, Error> {
    static API: OnceLock<Result<Api, String>> = OnceLock::new();
    let describe = |error: libloading::Error| {
        std::error::Error::source(&error)
            .unwrap_or(&error)
            .to_string()
    };
    let loaded = API.get_or_init(|| load().map_err(describe)).as_ref();
    loaded.map_err(|cause| Error::Library(cause.clone()))
}
