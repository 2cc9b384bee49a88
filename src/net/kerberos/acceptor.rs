//! Verifies the tickets of a listener's clients. It needs no KDC, and reads the keytab for each
//! login, so a rotated one applies at once.

use std::pin::Pin;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use super::blocking::Slots;
use super::{LibraryContext, check_keytab, explain, keytab_name, tickets};
use milena_platform::gssapi::{self, Context, Credential, Name, Usage};
use milena_security::sasl::kerberos::{AcceptedTicket, KerberosError, KerberosService};

/// The threads of one listener. They bound the CPU that clients can use before they log in.
const THREADS: usize = 2;
const CHECK_DEADLINE: Duration = Duration::from_secs(10);

/// The verification of one ticket.
pub type Accepting<'a> = Pin<Box<dyn Future<Output = Result<AcceptedTicket, KerberosError>> + 'a>>;

/// Verifies tickets.
pub trait Acceptor: Send + Sync {
    /// Verifies the first message of a client.
    fn accept(&self, token: Vec<u8>) -> Accepting<'_>;
}

/// An [`Acceptor`] with the system's library.
pub struct KeytabAcceptor {
    service: Arc<KerberosService>,
    slots: Slots,
}

impl KeytabAcceptor {
    /// Creates an acceptor. It opens nothing yet.
    pub fn new(service: KerberosService) -> KeytabAcceptor {
        KeytabAcceptor {
            service: Arc::new(service),
            slots: Slots::new(THREADS, "the GSSAPI library"),
        }
    }
}

impl Acceptor for KeytabAcceptor {
    fn accept(&self, token: Vec<u8>) -> Accepting<'_> {
        let service = Arc::clone(&self.service);
        Box::pin(self.slots.run(move || accept(&service, &token)))
    }
}

/// Checks the library, the principal and the keytab of a listener.
pub fn check_service(service: &KerberosService) -> Result<(), String> {
    let principal =
        Name::principal(&service.principal).map_err(|error| explain(&error).to_string())?;
    check_keytab(&service.keytab, Some(&principal))
}

/// Checks a listener's keys against the KDC, by logging in to the listener as its own principal.
pub fn check_keys(service: &KerberosService) -> Result<(), KerberosError> {
    let (service, (sender, receiver)) = (service.clone(), mpsc::channel());
    let check = move || accept(&service, &tickets::token_for_itself(&service)?).map(drop);
    std::thread::spawn(move || sender.send(check()));
    let late = format!("the KDC has not responded within {CHECK_DEADLINE:?}");
    receiver
        .recv_timeout(CHECK_DEADLINE)
        .unwrap_or(Err(KerberosError::Unavailable(late)))
}

fn accept(service: &KerberosService, token: &[u8]) -> Result<AcceptedTicket, KerberosError> {
    let (context, reply) =
        verify(service, token).map_err(|error| match check_service(service) {
            // The fault is the broker's, and may last only while its keytab is being replaced.
            Err(reason) => KerberosError::Unavailable(reason),
            Ok(()) => explain_to_client(&error, service),
        })?;
    let (client, _) = context.principals().map_err(|error| explain(&error))?;
    Ok(AcceptedTicket {
        context: Box::new(LibraryContext(context, None)),
        reply,
        client,
        default_realm: default_realm(),
    })
}

fn explain_to_client(error: &gssapi::Error, service: &KerberosService) -> KerberosError {
    match explain(error) {
        KerberosError::Rejected(reason) => KerberosError::Rejected(format!(
            "the token is not a valid ticket for {}: {reason}",
            service.principal
        )),
        unavailable @ KerberosError::Unavailable(_) => unavailable,
    }
}

fn verify(service: &KerberosService, token: &[u8]) -> Result<(Context, Vec<u8>), gssapi::Error> {
    let keytab = keytab_name(&service.keytab);
    let accept_as = |name: Option<&Name>| {
        let credential = Credential::acquire(name, Usage::Accept, &[(c"keytab", &keytab)])?;
        Context::accept(&credential, token)
    };
    let principal = Name::principal(&service.principal)?;
    // Some tools write a wrong key version, which Java tolerates. The library tries keys of any
    // version only without a name, so the principal must be compared afterwards.
    let with_any_version = || {
        let (context, reply) = accept_as(None).ok()?;
        (context.principals().ok()?.1 == principal.text().ok()?).then_some((context, reply))
    };
    accept_as(Some(&principal)).or_else(|error| with_any_version().ok_or(error))
}

/// Returns the `default_realm` of `krb5.conf`.
pub fn default_realm() -> Option<String> {
    let name = Name::principal("a").and_then(|name| name.text()).ok()?;
    name.strip_prefix("a@").map(str::to_owned)
}
