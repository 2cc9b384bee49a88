//! The Kafka clients of the callers.
//!
//! Invariants: a client is never shared between identities, and a session is found only after its
//! caller has been authenticated for the current request.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::hash::{Hash, Hasher};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::error::{ApiError, Result};
use crate::memory::{Memory, SESSION_BYTES};
use crate::topics::Topic;
use crate::{Api, Parts};
use milena_client::partition_reader::PartitionReader;
use milena_client::registry_transports::BrokerTransport;
use milena_client::{Admin, Client, ClientError, Producer};
use milena_registry::client::Client as Registry;
use milena_security::identity::Identity;
use milena_wire::model::TopicId;

/// The memory of a session's state for a partition.
const PARTITION_BYTES: usize = 512;
const IDLE_MAX: Duration = Duration::from_secs(600);
/// It is shorter than `metadata.max.age.ms`.
const AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Each new session leaves the state of a producer id on the brokers, so few may replace others.
const EVICTIONS_PER_SECOND: u32 = 50;
/// A caller waits for a shorter throttle, and gets the status 429 for a longer one.
const THROTTLE_WAIT_MAX: Duration = Duration::from_secs(1);
/// The address of the callers whose address does not matter.
const ANY_ADDRESS: &str = "http";
const SETTINGS: [(&str, &str); 11] = [
    ("client.id", "milena-http"),
    ("acks", "all"),
    ("enable.idempotence", "true"),
    ("linger.ms", "0"),
    // The pool of writes limits it.
    ("buffer.memory", "2147483647"),
    // A periodic refresh would create the topics again that have been deleted.
    ("metadata.max.age.ms", "2147483647"),
    ("connections.max.idle.ms", "60000"),
    // With the preparation of its records, a write ends within the server's minute for a response.
    ("request.timeout.ms", "10000"),
    ("default.api.timeout.ms", "15000"),
    ("max.block.ms", "10000"),
    ("delivery.timeout.ms", "25000"),
];

#[derive(Clone, PartialEq, Eq)]
struct Key(Identity);

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.0.principal, &self.0.host).hash(state);
    }
}

#[derive(Default)]
pub(crate) struct Sessions {
    all: RefCell<HashMap<Key, Rc<Session>>>,
    /// In the current second.
    evictions: Cell<u32>,
}

pub(crate) struct Session {
    pub identity: Identity,
    pub producer: Producer,
    pub reader: PartitionReader,
    pub admin: Admin,
    created: Instant,
    /// Whether its producer may have connected while no topic was restored under another name.
    may_use_ids: bool,
    used: Cell<Instant>,
    topics: RefCell<HashSet<TopicId>>,
    /// The permit that its waiting fetches share.
    waiting: RefCell<Weak<OwnedSemaphorePermit>>,
    bytes: Cell<usize>,
    /// The memory of all sessions.
    total_bytes: Arc<AtomicUsize>,
}

/// The right of a fetch to wait.
pub(crate) struct Waiter {
    _of_fetch: OwnedSemaphorePermit,
    _of_session: Rc<OwnedSemaphorePermit>,
}

impl Session {
    fn new(parts: &Parts, identity: Identity) -> std::result::Result<Session, ClientError> {
        let (network, bootstrap) = parts.host.network(identity.clone());
        let request_bytes = parts.produce_bytes_max().to_string();
        let own = [
            ("bootstrap.servers", bootstrap),
            ("max.request.size", &request_bytes),
        ];
        let client = Client::on_this_thread(
            network,
            Arc::clone(&parts.random),
            &[&SETTINGS[..], &own].concat(),
        )?;
        let session = Session {
            identity,
            producer: client.producer(&[])?,
            reader: client
                .partition_reader(parts.memory.reads.bytes_max, parts.decompressed_bytes_max)?,
            admin: client.admin()?,
            created: Instant::now(),
            may_use_ids: !parts.has_renamed_topics(),
            used: Cell::new(Instant::now()),
            topics: RefCell::default(),
            waiting: RefCell::default(),
            bytes: Cell::new(0),
            total_bytes: Arc::clone(&parts.memory.session_bytes),
        };
        session.charge(SESSION_BYTES);
        Ok(session)
    }

    fn charge(&self, bytes: usize) {
        self.bytes.update(|held| held + bytes);
        self.total_bytes.fetch_add(bytes, Relaxed);
    }

    /// Counts the state that the clients keep for a topic.
    pub(crate) fn note_topic(&self, topic: &Topic) {
        if self.topics.borrow_mut().insert(topic.id) {
            self.charge(topic.partitions() * PARTITION_BYTES);
        }
    }

    pub(crate) fn admit_waiter(&self, memory: &Memory) -> Result<Waiter> {
        let take = |permits: &Arc<Semaphore>| {
            let permit = Arc::clone(permits).try_acquire_owned();
            permit.map_err(|_| memory.exhausted("other waiting fetches"))
        };
        let shared = self.waiting.borrow().upgrade();
        let shared = shared.map_or_else(|| take(&memory.waiting_sessions).map(Rc::new), Ok)?;
        self.waiting.replace(Rc::downgrade(&shared));
        Ok(Waiter {
            _of_fetch: take(&memory.waiters)?,
            _of_session: shared,
        })
    }

    pub(crate) fn registry(&self) -> Registry<BrokerTransport> {
        Registry(BrokerTransport(self.admin.clone()))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.bytes.get(), Relaxed);
    }
}

/// Fails if a quota would delay a request for long.
pub(crate) fn check_throttle(time: Duration) -> Result<()> {
    if time > THROTTLE_WAIT_MAX {
        return Err(ApiError::overloaded(
            "the caller has exceeded its quota",
            time,
        ));
    }
    Ok(())
}

impl Parts {
    fn has_renamed_topics(&self) -> bool {
        !self.image.load().deleted.renamed().is_empty()
    }

    /// Returns the limit of a Produce request, which leaves room for its framing.
    pub(crate) fn produce_bytes_max(&self) -> usize {
        (2 * self.memory.body_bytes_max).min(self.request_bytes_max.saturating_sub(4 << 10))
    }
}

impl Sessions {
    /// Removes the least recently used of the sessions that `may_end`. Returns whether there was one.
    fn evict(&self, may_end: impl Fn(&Rc<Session>) -> bool) -> bool {
        let mut all = self.all.borrow_mut();
        let oldest = all
            .iter()
            .filter(|(_, session)| may_end(session))
            .min_by_key(|(_, session)| session.used.get());
        let key = oldest.map(|(key, _)| key.clone());
        key.is_some_and(|key| all.remove(&key).is_some())
    }

    /// Must be called every second. The requests of a removed session continue.
    pub(crate) fn expire(&self, memory: &Memory) {
        self.evictions.set(0);
        let is_fresh = |session: &Session| {
            session.used.get().elapsed() < IDLE_MAX && session.created.elapsed() < AGE_MAX
        };
        self.all.borrow_mut().retain(|_, session| is_fresh(session));
        // Their topics have made them grow. One session may exceed the limit, because a new one would too.
        if memory.session_bytes.load(Relaxed) > memory.session_bytes_max {
            let is_alone = self.all.borrow().len() == 1;
            self.evict(|session| !is_alone || session.created.elapsed() > IDLE_MAX);
        }
    }
}

impl Api {
    /// Returns the clients that have exactly the caller's identity.
    pub(crate) fn session(&self, caller: &Identity) -> Result<Rc<Session>> {
        let Api {
            sessions, parts, ..
        } = self;
        let key = Key(caller.clone());
        // A broker closes a connection that uses the id of a renamed topic, which would leave the
        // outcome of that write unknown.
        if let Some(session) = sessions.all.borrow().get(&key)
            && !(session.may_use_ids && parts.has_renamed_topics())
        {
            session.used.set(Instant::now());
            return Ok(Rc::clone(session));
        }
        let memory = &parts.memory;
        while memory.session_bytes.load(Relaxed) + SESSION_BYTES > memory.session_bytes_max {
            sessions.evictions.update(|count| count.saturating_add(1));
            if sessions.evictions.get() > EVICTIONS_PER_SECOND
                || !sessions.evict(|session| Rc::strong_count(session) == 1)
            {
                return Err(memory.exhausted("the clients of other callers"));
            }
        }
        let session = Rc::new(Session::new(parts, caller.clone())?);
        sessions.all.borrow_mut().insert(key, Rc::clone(&session));
        Ok(session)
    }

    /// Returns the clients for records and offsets. A user's addresses share them if nothing would
    /// show the difference.
    pub(crate) fn shared_session(&self, caller: &Identity) -> Result<Rc<Session>> {
        if self.parts.tracks_addresses {
            return self.session(caller);
        }
        self.session(&Identity {
            host: ANY_ADDRESS.into(),
            ..caller.clone()
        })
    }
}
