//! Detects a second cluster with the same id, as started from a copy of the disks.
//!
//! Each broker process rewrites one object at a fixed interval. The size of that object changes
//! every time, so a listing shows which writers are alive without comparing clocks. A writer is
//! foreign if it is not a current registration of this cluster.
//!
//! Invariants: a broker starts to write only when all foreign writers have expired. It deletes only
//! while a recent listing shows none. A broker that is already writing continues, so starting a
//! copy does not stop the original. A broker that has found its twin at work never starts to write,
//! so it does not take over while the original restarts.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use milena_wire::model::{BrokerId, Uuid};

use crate::keys::WRITERS;
use crate::store::Listing;
use crate::{Tier, TierError, codec};

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The time that a writer is allowed for its requests, besides three of its intervals.
const EXPIRY_MARGIN: Duration = Duration::from_secs(2);
/// The number of changes that prove a writer to be at work. Fewer could be delayed requests.
const CHANGES_OF_TWIN: u32 = 3;
/// The time that those changes must cover, at one interval each. More requests can be delayed at
/// once if the interval is short.
const WORK_OF_TWIN: Duration = Duration::from_secs(10);

/// The changes that a [`Tier`] may make to its store.
#[derive(Debug)]
pub(crate) enum Access {
    /// All changes, for commands and tests.
    Unguarded,
    /// None, for this reason.
    Refused(TierError),
    /// Writes, and deletions until the given time.
    Granted(Result<Instant, TierError>),
}

impl Access {
    /// Returns whether the access is unguarded.
    pub(crate) fn check_write(&self) -> Result<bool, TierError> {
        match self {
            Access::Refused(reason) => Err(reason.clone()),
            access => Ok(matches!(access, Access::Unguarded)),
        }
    }

    pub(crate) fn check_deletion(&self) -> Result<(), TierError> {
        match self {
            Access::Unguarded => Ok(()),
            Access::Granted(Ok(until)) if Instant::now() < *until => Ok(()),
            Access::Granted(Ok(_)) => Err(TierError::CheckingWriters),
            Access::Refused(reason) | Access::Granted(Err(reason)) => Err(reason.clone()),
        }
    }
}

impl Tier {
    /// Rejects all changes of the store with `reason`, until a [`WriterWatch`] allows them.
    pub fn refuse_changes(&self, reason: TierError) {
        *self.access() = Access::Refused(reason);
    }

    /// Returns whether this broker never changes the store.
    pub fn is_read_only(&self) -> bool {
        matches!(*self.access(), Access::Refused(TierError::ReadOnly))
    }
}

/// One broker process, as the key of its object describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Writer {
    node: BrokerId,
    /// A checksum of the incarnation id, which is a secret between the nodes.
    incarnation: u32,
    interval: Duration,
}

impl Writer {
    fn key(self) -> String {
        let interval_ms = self.interval.as_millis();
        format!(
            "{WRITERS}{}.{:08x}.{interval_ms}",
            self.node, self.incarnation
        )
    }

    fn parse(key: &str) -> Option<Writer> {
        let (node, rest) = key.strip_prefix(WRITERS)?.split_once('.')?;
        let (incarnation, interval_ms) = rest.split_once('.')?;
        Some(Writer {
            node: BrokerId(node.parse().ok()?),
            incarnation: u32::from_str_radix(incarnation, 16).ok()?,
            interval: Duration::from_millis(interval_ms.parse().ok()?).min(INTERVAL_MAX),
        })
    }

    /// How long the writer counts as alive after a change of its object.
    fn expiry(self) -> Duration {
        3 * self.interval + EXPIRY_MARGIN
    }
}

/// The last change of a foreign writer's object.
struct Sighting {
    size: u64,
    since: Instant,
    /// The number of changes since the object was first listed.
    changes: u32,
}

/// Announces one broker process in the store, and decides which changes its [`Tier`] may make.
pub struct WriterWatch {
    tier: Tier,
    own: Writer,
    announcements: u8,
    is_writing: bool,
    /// Whether another process with this node id was at work first.
    is_copy: bool,
    foreign: BTreeMap<String, Sighting>,
}

/// Returns the incarnation with which a broker is registered.
type Registrations<'a> = &'a (dyn Fn(BrokerId) -> Option<Uuid> + Sync);

impl WriterWatch {
    /// Creates the watch. `interval` is limited to between 1 and 30 seconds.
    pub fn new(tier: Tier, node: BrokerId, incarnation: Uuid, interval: Duration) -> WriterWatch {
        WriterWatch {
            tier,
            own: Writer {
                node,
                incarnation: codec::checksum(&incarnation.0),
                interval: interval.clamp(INTERVAL_MIN, INTERVAL_MAX),
            },
            announcements: 0,
            is_writing: false,
            is_copy: false,
            foreign: BTreeMap::new(),
        }
    }

    /// Returns the time between two calls of [`WriterWatch::poll`].
    pub fn interval(&self) -> Duration {
        self.own.interval
    }

    /// Looks for foreign writers, announces this one, and updates the access of the tier.
    ///
    /// # Errors
    /// Returns the reason why the broker must not delete objects at present.
    pub async fn poll(&mut self, registered: Registrations<'_>) -> Result<(), TierError> {
        let result = self.announce(registered).await;
        *self.tier.access() = match &result {
            Err(reason) if !self.is_writing => Access::Refused(reason.clone()),
            _ => Access::Granted(result.clone().map(|()| Instant::now() + self.own.expiry())),
        };
        if result.is_ok() && !self.foreign.is_empty() {
            // These have all expired. If the deletion fails, the next poll repeats it.
            let _ = self
                .tier
                .store()
                .delete(self.foreign.keys().cloned().collect())
                .await;
        }
        result
    }

    /// Stops all changes and removes the announcement, so that the next process need not wait.
    pub async fn leave(self) {
        self.tier.refuse_changes(TierError::Stopped);
        if self.is_writing {
            // Otherwise the object expires.
            let _ = self.tier.store().delete(vec![self.own.key()]).await;
        }
    }

    async fn announce(&mut self, registered: Registrations<'_>) -> Result<(), TierError> {
        if self.is_copy {
            let store = self.tier.location();
            return Err(TierError::OtherWriter {
                store,
                node: self.own.node.0,
            });
        }
        self.tier.check_marker(false).await?;
        if !self.is_writing {
            self.observe(registered).await?;
        }
        self.announcements = self.announcements.wrapping_add(1);
        let content = vec![b'.'; usize::from(self.announcements)];
        match self.tier.store().put(&self.own.key(), content.into()).await {
            // Retention must be able to free a full store.
            Ok(()) | Err(TierError::Full { .. }) => {}
            Err(error) => return Err(error),
        }
        // Of two brokers that start at the same time, at least one finds the other here.
        self.observe(registered).await?;
        self.is_writing = true;
        Ok(())
    }

    /// Lists the writers, and fails if a foreign one may be alive.
    async fn observe(&mut self, registered: Registrations<'_>) -> Result<(), TierError> {
        let listed_at = Instant::now();
        let objects = Listing::new(self.tier.store(), WRITERS).all().await?;
        let mut before = std::mem::take(&mut self.foreign);
        let mut result = Ok(());
        for object in objects {
            let Some(writer) = Writer::parse(&object.key) else {
                continue;
            };
            let incarnation = registered(writer.node).map(|it| codec::checksum(&it.0));
            if writer == self.own || incarnation == Some(writer.incarnation) {
                continue;
            }
            let sighting = match before.remove(&object.key) {
                Some(known) if known.size == object.size => known,
                known => Sighting {
                    size: object.size,
                    since: Instant::now(),
                    changes: known.map_or(0, |known| known.changes.saturating_add(1)),
                },
            };
            let is_alive = listed_at < sighting.since + writer.expiry();
            if is_alive && sighting.changes > 0 {
                let work = writer.interval.max(self.own.interval) * sighting.changes;
                self.is_copy |= !self.is_writing
                    && writer.node == self.own.node
                    && sighting.changes >= CHANGES_OF_TWIN
                    && work >= WORK_OF_TWIN;
                let store = self.tier.location();
                result = Err(TierError::OtherWriter {
                    store,
                    node: writer.node.0,
                });
            } else if is_alive {
                result = result.and(Err(TierError::CheckingWriters));
            }
            self.foreign.insert(object.key, sighting);
        }
        result
    }
}
