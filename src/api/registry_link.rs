//! The channel from a broker's other threads to its schema registry.
//!
//! Invariant: every call has a deadline. A connection has one call at a time, which bounds their
//! number.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, RwLock};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use milena_metadata::topic_settings::SubjectStrategy;
use milena_security::identity::Identity;
use milena_wire::record::schema_id::{Part, SchemaId};

const QUEUED_CALLS_MAX: usize = 256;
const CONFIRMED_MAX: usize = 4_096;

/// A schema id in the records of a topic that validates them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SchemaUse {
    pub id: SchemaId,
    pub part: Part,
    pub strategy: SubjectStrategy,
    pub topic: Arc<str>,
}

impl SchemaUse {
    /// Whether the topic accepts the schemas of a subject, which is given without its context.
    pub fn accepts(&self, subject: &str) -> bool {
        let suffix = subject
            .strip_prefix(&*self.topic)
            .and_then(|it| it.strip_prefix('-'));
        match self.strategy {
            SubjectStrategy::TopicName => suffix == Some(self.part.name()),
            SubjectStrategy::TopicRecordName => suffix.is_some(),
            SubjectStrategy::RecordName => true,
        }
    }
}

/// The ids that a registry does not have.
pub struct Missing {
    pub uses: Vec<SchemaUse>,
    /// Whether its state was current. Otherwise the ids may exist.
    pub is_certain: bool,
}

pub enum Call {
    /// A REST request as `METHOD TARGET`, a line feed and the body. An error is JSON too.
    Rest {
        request: Bytes,
        caller: Identity,
        /// The broker that acts for the caller, which needs the same rights.
        impersonator: Option<Identity>,
        reply: oneshot::Sender<Result<Bytes, String>>,
    },
    Find(Vec<SchemaUse>, oneshot::Sender<Missing>),
}

/// A broker has one if its registry is enabled.
#[derive(Default)]
pub struct RegistryLink {
    calls: OnceLock<mpsc::Sender<Call>>,
    outage: ArcSwapOption<String>,
    is_importing: AtomicBool,
    /// The ids that the registry has found since its last change. Their batches need no call.
    confirmed: RwLock<BTreeSet<SchemaUse>>,
    /// The address of the REST API, once its port is open.
    address: Arc<OnceLock<SocketAddr>>,
}

impl RegistryLink {
    pub fn new(address: Arc<OnceLock<SocketAddr>>) -> RegistryLink {
        RegistryLink {
            address,
            ..RegistryLink::default()
        }
    }

    /// Returns the calls, for the registry's thread.
    pub fn connect(&self) -> mpsc::Receiver<Call> {
        let (sender, calls) = mpsc::channel(QUEUED_CALLS_MAX);
        self.calls.get_or_init(|| sender);
        calls
    }

    pub fn confirm(&self, found: &SchemaUse) {
        if let Ok(mut confirmed) = self.confirmed.write() {
            if confirmed.len() >= CONFIRMED_MAX {
                confirmed.clear();
            }
            confirmed.insert(found.clone());
        }
    }

    pub fn forget_confirmed(&self) {
        if let Ok(mut confirmed) = self.confirmed.write() {
            confirmed.clear();
        }
    }

    pub(crate) fn is_confirmed(&self, schema: &SchemaUse) -> bool {
        self.confirmed.read().is_ok_and(|it| it.contains(schema))
    }

    pub fn set_outage(&self, reason: Option<String>) {
        self.outage.store(reason.map(Arc::new));
    }

    pub fn set_importing(&self, is_importing: bool) {
        self.is_importing.store(is_importing, Ordering::Relaxed);
    }

    /// Whether the whole registry is in the mode IMPORT.
    pub fn is_importing(&self) -> bool {
        self.is_importing.load(Ordering::Relaxed)
    }

    /// Returns why the registry cannot serve all reads, if it cannot.
    pub fn status(&self) -> Result<(), String> {
        if self.calls.get().is_none_or(mpsc::Sender::is_closed) {
            return Err("it is not running".to_owned());
        }
        self.address
            .get()
            .ok_or("its port (milena.registry.listener) cannot be opened")?;
        self.outage
            .load_full()
            .map_or(Ok(()), |reason| Err(reason.to_string()))
    }

    /// Returns `None` if the registry does not respond in time.
    pub(crate) async fn call<T>(
        &self,
        timeout: Duration,
        call: impl FnOnce(oneshot::Sender<T>) -> Call,
    ) -> Option<T> {
        let (reply, response) = oneshot::channel();
        let exchange = async {
            self.calls.get()?.send(call(reply)).await.ok()?;
            response.await.ok()
        };
        tokio::time::timeout(timeout, exchange).await.ok()?
    }
}
