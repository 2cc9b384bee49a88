//! Safe calls of MIT's GSSAPI library (RFC 2744), restricted to the Kerberos mechanism.
//!
//! The first call loads the library, which is never unloaded. Any call may read files, and those
//! that need a ticket wait for the KDC. Invariant: each handle has one owner, which releases it.

#![allow(unsafe_code, reason = "the library has a C interface")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::ptr::{self, null, null_mut};
use std::sync::OnceLock;
use std::time::Duration;

const LIBRARY: &CStr = c"libgssapi_krb5.so.2";

const KERBEROS: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
const PRINCIPAL_NAME: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");
const HOST_SERVICE_NAME: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04");

/// The bits of a major status that report a failure. The others are supplementary.
const FAILURE_BITS: u32 = 0xffff_0000;
const CONTINUE_NEEDED: u32 = 1;
const MUTUAL_AUTHENTICATION_AND_INTEGRITY: u32 = 2 | 32;

/// A failed call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// A Kerberos error code, which is negative, an `errno`, or 0 if there is neither.
    pub code: i32,
    message: String,
}

impl Error {
    fn new(message: impl Into<String>) -> Error {
        Error {
            code: 0,
            message: message.into(),
        }
    }
}

type Result<T> = std::result::Result<T, Error>;

#[repr(C)]
struct Oid(u32, *const u8);

impl Oid {
    const fn new(bytes: &'static [u8]) -> Oid {
        Oid(bytes.len() as u32, bytes.as_ptr())
    }
}

#[repr(C)]
struct OidSet(usize, *const Oid);

#[repr(C)]
struct KeyValue(*const c_char, *const c_char);

#[repr(C)]
struct KeyValueSet(u32, *const KeyValue);

#[repr(C)]
struct Buffer(usize, *const u8);

impl Buffer {
    const EMPTY: Buffer = Buffer(0, null());

    /// The library only reads an input buffer, and only during the call.
    fn input(bytes: &[u8]) -> Buffer {
        Buffer(bytes.len(), bytes.as_ptr())
    }
}

type Raw = *mut c_void;
type Status = *mut u32;

/// Declares the functions with the signatures of MIT's headers.
macro_rules! functions {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        struct Library {
            $($name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
        }

        fn load() -> Result<Library> {
            // SAFETY: the name is a C string, and the library is safe to initialize on any thread.
            let library = unsafe { libc::dlopen(LIBRARY.as_ptr(), libc::RTLD_NOW) };
            if library.is_null() {
                return Err(load_error());
            }
            Ok(Library {$(
                // SAFETY: the handle is open, and the symbol is a function with this signature.
                $name: unsafe {
                    let name = concat!(stringify!($name), "\0");
                    let symbol = libc::dlsym(library, name.as_ptr().cast());
                    type Function = unsafe extern "C" fn($($argument),*) $(-> $result)?;
                    std::mem::transmute::<Raw, Option<Function>>(symbol).ok_or_else(load_error)?
                },
            )*})
        }
    };
}

functions! {
    gss_import_name(Status, *const Buffer, *const Oid, *mut Raw) -> u32;
    gss_canonicalize_name(Status, Raw, *const Oid, *mut Raw) -> u32;
    gss_display_name(Status, Raw, *mut Buffer, Raw) -> u32;
    gss_release_name(Status, *mut Raw) -> u32;
    gss_acquire_cred_from(Status, Raw, u32, *const OidSet, c_int, *const KeyValueSet, *mut Raw, Raw, *mut u32) -> u32;
    gss_release_cred(Status, *mut Raw) -> u32;
    gss_init_sec_context(Status, Raw, *mut Raw, Raw, *const Oid, u32, u32, Raw, *const Buffer, Raw, *mut Buffer, Raw, *mut u32) -> u32;
    gss_accept_sec_context(Status, *mut Raw, Raw, *const Buffer, Raw, Raw, Raw, *mut Buffer, Raw, Raw, Raw) -> u32;
    gss_inquire_context(Status, Raw, *mut Raw, *mut Raw, Raw, Raw, Raw, Raw, Raw) -> u32;
    gss_wrap(Status, Raw, c_int, u32, *const Buffer, Raw, *mut Buffer) -> u32;
    gss_unwrap(Status, Raw, *const Buffer, *mut Buffer, Raw, Raw) -> u32;
    gss_delete_sec_context(Status, *mut Raw, Raw) -> u32;
    gss_display_status(Status, u32, c_int, *const Oid, *mut u32, *mut Buffer) -> u32;
    gss_release_buffer(Status, *mut Buffer) -> u32;
    krb5_init_context(*mut Raw) -> i32;
    krb5_get_host_realm(Raw, *const c_char, *mut *mut *const c_char) -> i32;
    krb5_free_host_realm(Raw, *mut *const c_char) -> i32;
    krb5_cc_resolve(Raw, *const c_char, *mut Raw) -> i32;
    krb5_cc_destroy(Raw, Raw) -> i32;
    krb5_free_context(Raw);
}

fn load_error() -> Error {
    // SAFETY: the result is null, or a C string that is valid until this thread's next call.
    let reason = unsafe { libc::dlerror().as_ref().map(|text| CStr::from_ptr(text)) };
    Error::new(format!(
        "Kerberos needs MIT's GSSAPI library, which cannot be loaded ({}); install the package libgssapi-krb5-2 or krb5-libs",
        reason.unwrap_or(LIBRARY).to_string_lossy()
    ))
}

fn library() -> Result<&'static Library> {
    static LOADED: OnceLock<Library> = OnceLock::new();
    match LOADED.get() {
        Some(library) => Ok(library),
        None => load().map(|library| LOADED.get_or_init(|| library)),
    }
}

/// Loads the library.
pub fn require() -> Result<()> {
    library().map(drop)
}

impl Library {
    /// Copies and releases a buffer that the library has filled.
    fn take(&self, mut buffer: Buffer) -> Vec<u8> {
        if buffer.1.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has allocated the buffer with this length.
        unsafe {
            let bytes = std::slice::from_raw_parts(buffer.1, buffer.0).to_vec();
            (self.gss_release_buffer)(&mut 0, &mut buffer);
            bytes
        }
    }

    /// Runs a call, which receives the minor status and an output buffer. Returns the major status
    /// and the output.
    fn call(&self, call: impl FnOnce(Status, &mut Buffer) -> u32) -> Result<(u32, Vec<u8>)> {
        let (mut minor, mut output) = (0, Buffer::EMPTY);
        let major = call(&mut minor, &mut output);
        let output = self.take(output);
        if major & FAILURE_BITS == 0 {
            return Ok((major, output));
        }
        // The library numbers "no minor status" from 100,000, to tell its mechanisms apart.
        let code = if (100_000..101_000).contains(&minor) {
            0
        } else {
            minor
        };
        let (status, kind) = if code == 0 { (major, 1) } else { (minor, 2) };
        let mut text = Buffer::EMPTY;
        // SAFETY: all pointers are valid. The details are thread-local, so they are read at once.
        unsafe { (self.gss_display_status)(&mut 0, status, kind, &KERBEROS, &mut 0, &mut text) };
        Err(Error {
            code: code.cast_signed(),
            message: String::from_utf8_lossy(&self.take(text)).into_owned(),
        })
    }
}

/// An object of the library, or null.
struct Handle {
    raw: Raw,
    library: &'static Library,
    release: unsafe fn(&Library, *mut Raw) -> u32,
}

// SAFETY: the library's objects belong to no thread, and `Handle` is not `Sync`.
unsafe impl Send for Handle {}

impl Handle {
    fn empty(release: unsafe fn(&Library, *mut Raw) -> u32) -> Result<Handle> {
        Ok(Handle {
            raw: null_mut(),
            library: library()?,
            release,
        })
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if !self.raw.is_null() {
            // SAFETY: the object is live, and `release` is the function for its type.
            unsafe { (self.release)(self.library, &mut self.raw) };
        }
    }
}

fn c_string(text: &str) -> Result<CString> {
    CString::new(text).map_err(|_| Error::new("a name or path contains a NUL character"))
}

/// The name of a principal.
pub struct Name(Handle);

impl Name {
    fn empty() -> Result<Name> {
        // SAFETY: `Handle::drop` passes a live name.
        Handle::empty(|library, raw| unsafe { (library.gss_release_name)(&mut 0, raw) }).map(Name)
    }

    /// Parses `NAME/INSTANCE@REALM`. Without a realm, the default one applies.
    pub fn principal(text: &str) -> Result<Name> {
        Name::import(text, &PRINCIPAL_NAME)
    }

    /// Resolves `SERVICE@HOST` by the rules of `krb5.conf`, which may use DNS.
    pub fn host_service(text: &str) -> Result<Name> {
        Name::import(text, &HOST_SERVICE_NAME)
    }

    fn import(text: &str, kind: &Oid) -> Result<Name> {
        let text = c_string(text)?;
        let (mut parsed, mut resolved) = (Name::empty()?, Name::empty()?);
        let library = parsed.0.library;
        let input = Buffer::input(text.as_bytes());
        // SAFETY: all pointers are valid during the calls, and the handles own the new names.
        unsafe {
            library.call(|minor, _| {
                (library.gss_import_name)(minor, &input, kind, &mut parsed.0.raw)
            })?;
            library.call(|minor, _| {
                (library.gss_canonicalize_name)(minor, parsed.0.raw, &KERBEROS, &mut resolved.0.raw)
            })?;
        }
        Ok(resolved)
    }

    /// Returns the name with its realm.
    pub fn text(&self) -> Result<String> {
        let Handle { raw, library, .. } = self.0;
        // SAFETY: the name is live, and the name type is optional.
        let (_, bytes) = library.call(|minor, output| unsafe {
            (library.gss_display_name)(minor, raw, output, null_mut())
        })?;
        String::from_utf8(bytes).map_err(|_| Error::new("the principal's name is not UTF-8"))
    }
}

/// The side of the exchange that a credential is for.
#[derive(Clone, Copy)]
pub enum Usage {
    /// Requests tickets.
    Initiate = 1,
    /// Verifies tickets.
    Accept = 2,
}

/// A keytab or a ticket cache, with an identity in it.
pub struct Credential(Handle);

impl Credential {
    /// Opens the files in `store`, whose keys are `keytab`, `rcache`, `ccache` and `client_keytab`.
    /// With the latter, it fills an empty cache from the KDC.
    pub fn acquire(
        name: Option<&Name>,
        usage: Usage,
        store: &[(&CStr, &str)],
    ) -> Result<Credential> {
        let values = store.iter().map(|(_, value)| c_string(value));
        let values = values.collect::<Result<Vec<_>>>()?;
        let pairs = store.iter().zip(&values);
        let pairs =
            Vec::from_iter(pairs.map(|((key, _), value)| KeyValue(key.as_ptr(), value.as_ptr())));
        let set = KeyValueSet(pairs.len() as u32, pairs.as_ptr());
        let set = if pairs.is_empty() {
            null()
        } else {
            ptr::from_ref(&set)
        };
        let name = name.map_or(null_mut(), |name| name.0.raw);
        // SAFETY: `Handle::drop` passes a live credential.
        let mut handle =
            Handle::empty(|library, raw| unsafe { (library.gss_release_cred)(&mut 0, raw) })?;
        let (library, mechanism) = (handle.library, KERBEROS);
        let mechanisms = OidSet(1, &mechanism);
        // SAFETY: all pointers are valid during the call, or null where that is allowed. Asking for
        // the lifetime makes the library report a missing ticket now.
        library.call(|minor, _| unsafe {
            let (usage, raw) = (usage as c_int, &mut handle.raw);
            (library.gss_acquire_cred_from)(
                minor,
                name,
                0,
                &mechanisms,
                usage,
                set,
                raw,
                null_mut(),
                &mut 0,
            )
        })?;
        Ok(Credential(handle))
    }
}

/// Runs calls of the Kerberos library below GSSAPI. They receive its context, and `name` as a C string.
fn with_kerberos<T>(
    name: &str,
    calls: impl FnOnce(&Library, Raw, *const c_char) -> Option<T>,
) -> Option<T> {
    let (library, name) = (library().ok()?, c_string(name).ok()?);
    let mut context = null_mut();
    // SAFETY: the context is used only after its creation has succeeded, and is released once.
    unsafe {
        ((library.krb5_init_context)(&mut context) == 0).then_some(())?;
        let result = calls(library, context, name.as_ptr());
        (library.krb5_free_context)(context);
        result
    }
}

/// Deletes a ticket cache. One in memory would otherwise last as long as the process.
pub fn destroy_cache(name: &str) {
    let mut cache = null_mut();
    // SAFETY: the arguments are live, and destroying the cache releases its handle.
    with_kerberos(name, |library, context, name| unsafe {
        ((library.krb5_cc_resolve)(context, name, &mut cache) == 0)
            .then(|| (library.krb5_cc_destroy)(context, cache))
    });
}

/// Returns the realm that `krb5.conf` assigns to a host, if any. It does not use DNS.
pub fn host_realm(host: &str) -> Option<String> {
    let mut realms = null_mut();
    // SAFETY: on success, `realms` is a list of C strings that ends with null, and is released once.
    let realm = with_kerberos(host, |library, context, host| unsafe {
        ((library.krb5_get_host_realm)(context, host, &mut realms) == 0).then_some(())?;
        let first =
            (!(*realms).is_null()).then(|| CStr::from_ptr(*realms).to_string_lossy().into_owned());
        (library.krb5_free_host_realm)(context, realms);
        first
    });
    realm.filter(|realm| !realm.is_empty())
}

/// The keys that a client and a service share.
pub struct Context(Handle);

impl Context {
    fn empty() -> Result<Context> {
        // SAFETY: `Handle::drop` passes a live context.
        Handle::empty(|library, raw| unsafe {
            (library.gss_delete_sec_context)(&mut 0, raw, null_mut())
        })
        .map(Context)
    }

    /// Begins a login with mutual authentication. Returns the token for the service, and the
    /// remaining lifetime of the ticket.
    pub fn initiate(
        credential: &Credential,
        service: &Name,
    ) -> Result<(Context, Vec<u8>, Duration)> {
        let mut context = Context::empty()?;
        let (_, token, lifetime) = context.step(credential.0.raw, service, &[])?;
        Ok((context, token, lifetime))
    }

    /// Verifies the service's reply to the token of [`Context::initiate`].
    pub fn complete(&mut self, service: &Name, reply: &[u8]) -> Result<()> {
        match self.step(null_mut(), service, reply)? {
            (0, ..) => Ok(()),
            _ => Err(Error::new("the service has not proved its identity")),
        }
    }

    fn step(
        &mut self,
        credential: Raw,
        service: &Name,
        input: &[u8],
    ) -> Result<(u32, Vec<u8>, Duration)> {
        let (library, input, mut seconds) = (self.0.library, Buffer::input(input), 0);
        let (flags, none) = (MUTUAL_AUTHENTICATION_AND_INTEGRITY, null_mut());
        // SAFETY: the handles are live or null, and only optional arguments are null.
        let (major, token) = library.call(|minor, output| unsafe {
            let (raw, name) = (&mut self.0.raw, service.0.raw);
            (library.gss_init_sec_context)(
                minor,
                credential,
                raw,
                name,
                &KERBEROS,
                flags,
                0,
                none,
                &input,
                none,
                output,
                none,
                &mut seconds,
            )
        })?;
        Ok((major, token, Duration::from_secs(seconds.into())))
    }

    /// Verifies a client's token. Returns the reply, which is empty without mutual authentication.
    pub fn accept(credential: &Credential, token: &[u8]) -> Result<(Context, Vec<u8>)> {
        let mut context = Context::empty()?;
        let (library, input, none) = (context.0.library, Buffer::input(token), null_mut());
        // SAFETY: the credential is live, and only optional arguments are null.
        let (major, reply) = library.call(|minor, output| unsafe {
            let (raw, credential) = (&mut context.0.raw, credential.0.raw);
            (library.gss_accept_sec_context)(
                minor, raw, credential, &input, none, none, none, output, none, none, none,
            )
        })?;
        if major & CONTINUE_NEEDED != 0 {
            return Err(Error::new("the token is not a complete Kerberos login"));
        }
        Ok((context, reply))
    }

    /// Returns the principals of the client and of the service.
    pub fn principals(&self) -> Result<(String, String)> {
        let (mut client, mut service) = (Name::empty()?, Name::empty()?);
        let Handle { raw, library, .. } = self.0;
        let none = null_mut();
        // SAFETY: the context is live, and only optional arguments are null.
        library.call(|minor, _| unsafe {
            (library.gss_inquire_context)(
                minor,
                raw,
                &mut client.0.raw,
                &mut service.0.raw,
                none,
                none,
                none,
                none,
                none,
            )
        })?;
        Ok((client.text()?, service.text()?))
    }

    /// Signs a message, without encrypting it.
    pub fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>> {
        let Handle { raw, library, .. } = self.0;
        let input = Buffer::input(message);
        // SAFETY: the context is live, and only an optional argument is null.
        let result = library.call(|minor, output| unsafe {
            (library.gss_wrap)(minor, raw, 0, 0, &input, null_mut(), output)
        });
        Ok(result?.1)
    }

    /// Verifies a signed message and returns its content. It ignores the sequence number, which
    /// some clients do not maintain.
    pub fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>> {
        let Handle { raw, library, .. } = self.0;
        let (input, none) = (Buffer::input(token), null_mut());
        // SAFETY: the context is live, and only optional arguments are null.
        let result = library.call(|minor, output| unsafe {
            (library.gss_unwrap)(minor, raw, &input, output, none, none)
        });
        Ok(result?.1)
    }
}
