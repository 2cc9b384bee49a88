//! Kerberos with the system's GSSAPI library: verifies tickets for listeners, and obtains them for
//! clients.
//!
//! Invariant: the calls that read a keytab or contact the KDC never run on the caller's thread,
//! except in the checks before a start.

mod acceptor;
mod blocking;
mod tickets;

use std::fs::File;

pub use acceptor::{Accepting, Acceptor, KeytabAcceptor, check_keys, check_service, default_realm};
pub(crate) use tickets::Tickets;
pub use tickets::check_login;

use milena_platform::gssapi::{self, Context, Credential, Name, Usage};
use milena_security::sasl::kerberos::{KerberosError, SecurityContext};
use milena_wire::model::shown;

/// MIT's number for error 0 of RFC 4120, section 7.5.9. Its own errors follow from 128.
const ERROR_BASE: i32 = -1_765_328_384;
const CLIENT_UNKNOWN: i32 = 6;
const SERVICE_UNKNOWN: i32 = 7;
const PREAUTHENTICATION_FAILED: i32 = 24;
const KDC_OVERLOADED: i32 = 29;
const BAD_INTEGRITY: i32 = 31;
const TICKET_EXPIRED: i32 = 32;
const TICKET_NOT_YET_VALID: i32 = 33;
const REPLAY: i32 = 34;
const CLOCK_SKEW: i32 = 37;
const BAD_KEY_VERSION: i32 = 44;
const NO_KEY: i32 = 45;
const INVALID_CONFIG: i32 = 136;
const NOT_IN_CACHE: i32 = 141;
const REALM_UNKNOWN: i32 = 154;
const KDC_UNREACHABLE: i32 = 156;
const NO_CACHE: i32 = 195;
const KDC_UNRESOLVED: i32 = 220;
const NO_DEFAULT_REALM: i32 = 224;
/// The errors of the parser of `krb5.conf`.
const CONFIG_ERRORS: std::ops::Range<i32> = -1_429_577_728..-1_429_577_472;

const MESSAGE_CHARS_MAX: usize = 600;

fn is_wrong_key(error: &gssapi::Error) -> bool {
    let code = error.code.wrapping_sub(ERROR_BASE);
    [
        PREAUTHENTICATION_FAILED,
        BAD_INTEGRITY,
        BAD_KEY_VERSION,
        NO_KEY,
    ]
    .contains(&code)
}

/// Adds advice to an error of the library, and decides whether a retry may succeed.
fn explain(error: &gssapi::Error) -> KerberosError {
    let (may_retry, advice) = match error.code.wrapping_sub(ERROR_BASE) {
        CLIENT_UNKNOWN => (false, "; check the principal and its realm"),
        SERVICE_UNKNOWN => (
            false,
            "; check sasl.kerberos.service.name and the broker's host name",
        ),
        _ if is_wrong_key(error) => (
            false,
            "; the keytab may lack the principal's current key version",
        ),
        TICKET_EXPIRED | NOT_IN_CACHE | NO_CACHE => (false, "; run kinit, or use a keytab"),
        TICKET_NOT_YET_VALID | CLOCK_SKEW => (
            true,
            "; synchronize the clocks of the clients, the brokers and the KDC",
        ),
        KDC_OVERLOADED | REPLAY => (true, ""),
        KDC_UNREACHABLE | KDC_UNRESOLVED => (true, "; check that the KDC runs and is reachable"),
        REALM_UNKNOWN | NO_DEFAULT_REALM | INVALID_CONFIG => {
            (false, "; check krb5.conf, or the file in KRB5_CONFIG")
        }
        _ if CONFIG_ERRORS.contains(&error.code) => {
            (false, "; check krb5.conf, or the file in KRB5_CONFIG")
        }
        _ if error.to_string().contains(".rcache2") => (
            true,
            "; set KRB5RCACHEDIR to a writable directory for the replay cache",
        ),
        // A small positive code is an `errno`, such as that of a full disk.
        _ => ((1..4096).contains(&error.code), ""),
    };
    // The library quotes names from the peer's token.
    let message = format!("{}{advice}", shown(error).up_to(MESSAGE_CHARS_MAX));
    if may_retry {
        KerberosError::Unavailable(message)
    } else {
        KerberosError::Rejected(message)
    }
}

fn keytab_name(path: &str) -> String {
    format!("FILE:{path}")
}

/// Checks that a keytab is readable and has a key of the principal, or any key.
fn check_keytab(path: &str, principal: Option<&Name>) -> Result<(), String> {
    let unusable =
        |reason: &dyn std::fmt::Display| format!("cannot use the keytab {path}: {reason}");
    // Opening a pipe would block.
    if std::fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
        return Err(unusable(&"it is not a file"));
    }
    File::open(path).map_err(|error| unusable(&error))?;
    let store = [(c"keytab", &*keytab_name(path)), (c"rcache", "none:")];
    let credential = Credential::acquire(principal, Usage::Accept, &store);
    credential
        .map(drop)
        .map_err(|error| unusable(&format_args!("{error}; list its principals with klist -k")))
}

/// A context of the library, with the service's name on the client's side.
struct LibraryContext(Context, Option<Name>);

impl SecurityContext for LibraryContext {
    fn complete(&mut self, reply: &[u8]) -> Result<(), KerberosError> {
        let service = self
            .1
            .as_ref()
            .expect("only a client completes its context");
        self.0
            .complete(service, reply)
            .map_err(|error| explain(&error))
    }

    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, KerberosError> {
        self.0.wrap(message).map_err(|error| explain(&error))
    }

    fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, KerberosError> {
        self.0.unwrap(token).map_err(|error| explain(&error))
    }
}
