//! Obtains, keeps and renews the tickets with which a client or node logs in to each host.
//!
//! With a keytab, each ticket has a cache of its own in memory. The library empties a cache when it
//! renews it, so a renewal fills a new one instead. Invariant: an unavailable KDC neither fails nor
//! delays a login while the ticket for that host is valid.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, SystemTime};

use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

use super::blocking::{Slots, on_thread};
use super::{LibraryContext, check_keytab, explain, is_wrong_key, keytab_name};
use milena_platform::gssapi::{self, Context, Credential, Name, Usage};
use milena_security::sasl::kerberos::KerberosError::{self, Rejected};
use milena_security::sasl::kerberos::{
    KerberosClient, KerberosLogin, KerberosService, TicketSource,
};

/// The number of hosts whose tickets are kept.
const HOSTS_MAX: usize = 1024;
/// How long the error of a failed request is returned without a new request.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);
const WRONG_KEY_BACKOFF: Duration = Duration::from_secs(60);
/// The bounds of the pause after a failed renewal.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The tickets of one login.
pub(crate) struct Tickets {
    login: KerberosLogin,
    hosts: Mutex<BTreeMap<String, Arc<Host>>>,
}

/// The start of a login.
pub(crate) struct Begun {
    pub(crate) client: KerberosClient,
    pub(crate) token: Vec<u8>,
    /// Whether the ticket was obtained for an earlier login.
    pub(crate) is_cached: bool,
    lifetime: Duration,
}

impl Tickets {
    /// Returns the tickets of a login. All its users in the process share them, so a connection that
    /// is rarely opened can use the ticket of another while the KDC is down.
    pub(crate) fn of(login: KerberosLogin) -> Arc<Tickets> {
        static ALL: Mutex<Vec<Weak<Tickets>>> = Mutex::new(Vec::new());
        let mut all = lock(&ALL);
        all.retain(|tickets| tickets.strong_count() > 0);
        let found = all
            .iter()
            .filter_map(Weak::upgrade)
            .find(|tickets| tickets.login == login);
        found.unwrap_or_else(|| {
            let hosts = Mutex::default();
            let tickets = Arc::new(Tickets { login, hosts });
            all.push(Arc::downgrade(&tickets));
            tickets
        })
    }

    /// Begins a login to the broker on a host.
    pub(crate) async fn begin(&self, name: &str) -> Result<Begun, KerberosError> {
        let host = self.host(name);
        let (worker, runtime) = (Arc::clone(&host), tokio::runtime::Handle::current());
        host.slot.run(move || worker.begin(&runtime)).await
    }

    /// Discards a ticket that the broker has rejected, perhaps because its key was rotated.
    pub(crate) fn discard(&self, name: &str) {
        let ticket = lock(&self.host(name).state).ticket.take();
        drop(ticket);
    }

    fn host(&self, name: &str) -> Arc<Host> {
        let mut hosts = lock(&self.hosts);
        if hosts.len() >= HOSTS_MAX && !hosts.contains_key(name) {
            hosts.pop_first();
        }
        let host = hosts.entry(name.to_owned()).or_insert_with(|| {
            Arc::new(Host {
                login: self.login.clone(),
                name: name.trim_end_matches('.').to_ascii_lowercase(),
                slot: Slots::new(1, "the KDC"),
                state: Mutex::default(),
            })
        });
        Arc::clone(host)
    }
}

struct Host {
    login: KerberosLogin,
    name: String,
    /// Logins take turns, so that only the first one asks the KDC.
    slot: Slots,
    state: Mutex<HostState>,
}

#[derive(Default)]
struct HostState {
    ticket: Option<Arc<Ticket>>,
    /// The error of the last request, and the time until which it is returned.
    failure: Option<(KerberosError, Instant)>,
    renewal: Option<Renewal>,
}

/// The task that renews a ticket, which ends when this is dropped.
struct Renewal(AbortHandle);

impl Drop for Renewal {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Host {
    fn begin(self: &Arc<Host>, runtime: &tokio::runtime::Handle) -> Result<Begun, KerberosError> {
        let (ticket, failure) = {
            let state = lock(&self.state);
            (state.ticket.clone(), state.failure.clone())
        };
        if let Some((error, until)) = failure
            && Instant::now() < until
        {
            return Err(error);
        }
        if let Some(Ok(begun)) = ticket.map(|ticket| ticket.begin()) {
            return Ok(Begun {
                is_cached: true,
                ..begun
            });
        }
        let result = self.obtain();
        let mut state = lock(&self.state);
        match &result {
            Ok(begun) => {
                let task = runtime.spawn(renew(Arc::downgrade(self), begun.lifetime));
                state.renewal = Some(Renewal(task.abort_handle()));
            }
            Err(error) => {
                // The login that has asked may no longer be waiting.
                if state.failure.as_ref().is_none_or(|(last, _)| last != error) {
                    log::warn!("{} has no ticket for {}: {error}", self.login, self.name);
                }
                state.ticket = None;
                state.failure = Some((error.clone(), Instant::now() + FAILURE_BACKOFF));
            }
        }
        result
    }

    /// Replaces the ticket with one from the first source that works.
    fn obtain(&self) -> Result<Begun, KerberosError> {
        let attempts = self
            .login
            .sources
            .iter()
            .map(|source| self.obtain_from(source));
        let (ticket, begun) = first_success(attempts)?;
        let mut state = lock(&self.state);
        state.ticket = Some(Arc::new(ticket));
        state.failure = None;
        Ok(begun)
    }

    fn obtain_from(&self, source: &TicketSource) -> Result<(Ticket, Begun), KerberosError> {
        let cache = Arc::new(Cache::open(source, self.login.principal.as_deref())?);
        let (service, host) = (&self.login.service_name, &self.name);
        let realm = gssapi::host_realm(host).map(|realm| format!("@{realm}"));
        // Java uses the host name as it is. The library's rules cover addresses and aliases.
        let names = [
            ServiceName::Principal(format!("{service}/{host}{}", realm.unwrap_or_default())),
            ServiceName::Resolved(format!("{service}@{host}")),
        ];
        first_success(names.into_iter().map(|service| {
            let cache = Arc::clone(&cache);
            let ticket = Ticket { cache, service };
            ticket.begin().map(|begun| (ticket, begun))
        }))
    }

    /// Replaces the ticket, and returns the lifetime of the new one.
    fn renew(&self) -> Result<Duration, KerberosError> {
        let ticket = lock(&self.state).ticket.clone();
        let source = ticket.as_ref().map(|ticket| &ticket.cache.source);
        let renewed = match source {
            Some(TicketSource::Cache { name, kinit }) => renew_cache(kinit, name.as_deref()),
            _ => Ok(()),
        };
        renewed
            .and_then(|()| self.obtain())
            .map(|begun| begun.lifetime)
    }
}

/// Returns the first success, or else the first error. It stops when the KDC is unavailable.
fn first_success<T>(
    attempts: impl Iterator<Item = Result<T, KerberosError>>,
) -> Result<T, KerberosError> {
    let mut first_error = None;
    for attempt in attempts {
        match attempt {
            Err(error @ Rejected(_)) => drop(first_error.get_or_insert(error)),
            decided => return decided,
        }
    }
    Err(first_error.expect("there is at least one attempt"))
}

/// Renews a host's ticket until one expires. The next login then starts again.
async fn renew(host: Weak<Host>, mut lifetime: Duration) {
    let Some(percent) = host.upgrade().map(|host| host.login.renew_percent) else {
        return;
    };
    while lifetime > RETRY_MIN {
        let expiry = Instant::now() + lifetime;
        let mut pause = lifetime * percent / 100;
        let mut has_warned = false;
        lifetime = loop {
            sleep(pause.max(RETRY_MIN)).await;
            let Some(host) = host.upgrade() else { return };
            let worker = Arc::clone(&host);
            let error = match on_thread(move || worker.renew()).await {
                Ok(lifetime) => break lifetime,
                Err(error) => error,
            };
            let left = expiry.saturating_duration_since(Instant::now());
            if !std::mem::replace(&mut has_warned, true) {
                log::warn!(
                    "the ticket of {} for {} expires in {} s and cannot be renewed: {error}",
                    host.login,
                    host.name,
                    left.as_secs()
                );
            }
            if left.is_zero() {
                return;
            }
            pause = (left / 4).min(RETRY_MAX);
        };
    }
}

/// Runs `kinit -R`, as Kafka does. The renewals of several hosts take turns.
fn renew_cache(kinit: &str, cache: Option<&str>) -> Result<(), KerberosError> {
    static RUNNING: Mutex<()> = Mutex::new(());
    let _running = lock(&RUNNING);
    let mut command = Command::new(kinit);
    command
        .arg("-R")
        .args(cache.into_iter().flat_map(|name| ["-c", name]));
    match command.stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(Rejected(
            String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        )),
        Err(error) => Err(Rejected(format!(
            "cannot run {kinit} (sasl.kerberos.kinit.cmd): {error}"
        ))),
    }
}

/// A ticket cache: the user's, or one in memory that a keytab has filled.
struct Cache {
    source: TicketSource,
    name: Option<String>,
    principal: Option<String>,
}

impl Cache {
    fn open(source: &TicketSource, principal: Option<&str>) -> Result<Cache, KerberosError> {
        static CACHES: AtomicU64 = AtomicU64::new(0);
        let cache = |name| Cache {
            source: source.clone(),
            name,
            principal: principal.map(str::to_owned),
        };
        let path = match source {
            TicketSource::Cache { name, .. } => return Ok(cache(name.clone())),
            TicketSource::Keytab(path) => path,
        };
        let name = format!("MEMORY:milena-{}", CACHES.fetch_add(1, Ordering::Relaxed));
        let cache = cache(Some(name.clone()));
        let principal = cache.principal().map_err(|error| explain(&error))?;
        check_keytab(path, principal.as_ref()).map_err(Rejected)?;
        let store = [(c"ccache", &*name), (c"client_keytab", &keytab_name(path))];
        unless_key_was_rejected(path, cache.principal.as_deref(), || {
            Credential::acquire(principal.as_ref(), Usage::Initiate, &store).map(drop)
        })?;
        Ok(cache)
    }

    fn principal(&self) -> Result<Option<Name>, gssapi::Error> {
        self.principal.as_deref().map(Name::principal).transpose()
    }

    fn credential(&self) -> Result<Credential, gssapi::Error> {
        let mut store = Vec::from_iter(self.name.as_deref().map(|name| (c"ccache", name)));
        if let TicketSource::Keytab(_) = self.source {
            // With the system's client keytab, the library would renew the cache during a login.
            store.push((c"client_keytab", "MEMORY:milena-empty"));
        }
        Credential::acquire(self.principal()?.as_ref(), Usage::Initiate, &store)
    }
}

/// Runs a login with a keytab, unless the KDC has recently rejected that file's key. Repeated
/// attempts could lock the account, also for the nodes that have the right key.
fn unless_key_was_rejected(
    path: &str,
    principal: Option<&str>,
    log_in: impl FnOnce() -> Result<(), gssapi::Error>,
) -> Result<(), KerberosError> {
    type Key = (String, Option<SystemTime>, Option<String>);
    static REJECTED: Mutex<BTreeMap<Key, (KerberosError, Instant)>> = Mutex::new(BTreeMap::new());
    let modified = std::fs::metadata(path).and_then(|metadata| metadata.modified());
    let key = (path.to_owned(), modified.ok(), principal.map(str::to_owned));
    let mut rejected = lock(&REJECTED);
    rejected.retain(|_, (_, until)| Instant::now() < *until);
    if let Some((error, _)) = rejected.get(&key) {
        return Err(error.clone());
    }
    drop(rejected);
    log_in().map_err(|error| {
        if is_wrong_key(&error) {
            lock(&REJECTED).insert(key, (explain(&error), Instant::now() + WRONG_KEY_BACKOFF));
        }
        explain(&error)
    })
}

impl Drop for Cache {
    fn drop(&mut self) {
        if let (TicketSource::Keytab(_), Some(name)) = (&self.source, &self.name) {
            gssapi::destroy_cache(name);
        }
    }
}

enum ServiceName {
    Principal(String),
    Resolved(String),
}

/// The ticket for a service, which the library requests if it is not in the cache yet.
struct Ticket {
    cache: Arc<Cache>,
    service: ServiceName,
}

impl Ticket {
    fn begin(&self) -> Result<Begun, KerberosError> {
        let begin = || {
            let credential = self.cache.credential()?;
            let service = match &self.service {
                ServiceName::Principal(name) => Name::principal(name)?,
                ServiceName::Resolved(name) => Name::host_service(name)?,
            };
            let (context, token, lifetime) = Context::initiate(&credential, &service)?;
            Ok(Begun {
                client: KerberosClient::new(Box::new(LibraryContext(context, Some(service)))),
                token,
                is_cached: false,
                lifetime,
            })
        };
        begin().map_err(|error| explain(&error))
    }
}

/// Checks the library and the keytab of a login, unless it can fall back on a ticket cache.
pub fn check_login(login: &KerberosLogin) -> Result<(), String> {
    gssapi::require().map_err(|error| error.to_string())?;
    let principal = login.principal.as_deref().map(Name::principal).transpose();
    let principal = principal.map_err(|error| explain(&error).to_string())?;
    match &login.sources[..] {
        [TicketSource::Keytab(path)] => check_keytab(path, principal.as_ref()),
        _ => Ok(()),
    }
}

/// Returns a token with which a listener's principal logs in to that listener.
pub(super) fn token_for_itself(service: &KerberosService) -> Result<Vec<u8>, KerberosError> {
    let source = TicketSource::Keytab(service.keytab.clone());
    let ticket = Ticket {
        cache: Arc::new(Cache::open(&source, Some(&service.principal))?),
        service: ServiceName::Principal(service.principal.clone()),
    };
    ticket.begin().map(|begun| begun.token)
}
