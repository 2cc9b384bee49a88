//! Knows a node's hold on deletion and whether its clock is right, and issues the permits that
//! [`milena_replication::deletion`] grants under those facts.
//!
//! Invariants: deletion is held until the node has its first metadata image. A hold with which the
//! node was started applies from then on, although the metadata receives it later. Deletion by age
//! also needs a wall clock that has not jumped since other brokers confirmed it.

use actix::prelude::*;
use tokio::sync::watch;

use crate::control_plane::MetadataChanged;
use crate::runtime::clock::Clock;
use crate::runtime::majority_time::MajorityTime;
use milena_metadata::deletion_hold::{HOLD, stored};
use milena_metadata::{ConfigTables, EffectiveConfig};
use milena_settings::key;
use milena_wire::model::Timestamp;

pub use crate::runtime::majority_time::CLOCK_TOLERANCE_MS;
pub use milena_replication::deletion::{Cause, NodeFacts, Permit, Wait, decide, starts_after_hold};

/// The evidence that a node's wall clock is right.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClockTrust {
    /// There is no other clock.
    #[default]
    Always,
    /// It is right while it keeps this [`Clock::origin`].
    Confirmed(Timestamp),
    None,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct State {
    clock: ClockTrust,
    awaits_image: bool,
    /// The node was started with the hold, and has yet to store it.
    is_requested: bool,
    is_set: bool,
    /// Deletion has been held ever since the node started.
    is_since_start: bool,
}

impl State {
    fn is_held(self) -> bool {
        self.awaits_image || self.is_requested || self.is_set
    }
}

/// The hold as one node enforces it. Clones share it. The default is never held.
#[derive(Debug, Clone, Default)]
pub struct DeletionHold(watch::Sender<State>, MajorityTime);

impl DeletionHold {
    /// Creates the hold of a node that starts with this configuration.
    pub fn at_start(tables: &ConfigTables, is_alone: bool) -> DeletionHold {
        let state = State {
            clock: if is_alone {
                ClockTrust::Always
            } else {
                ClockTrust::None
            },
            awaits_image: true,
            is_requested: file_value(tables),
            is_set: false,
            is_since_start: true,
        };
        DeletionHold(watch::Sender::new(state), MajorityTime::default())
    }

    /// Returns the time that keeps new records from expiring early.
    pub fn majority_time(&self) -> &MajorityTime {
        &self.1
    }

    /// Returns a permit for a deletion, or what it must wait for. Ask again directly before a slow
    /// deletion takes effect.
    pub fn permit(&self, cause: Cause, clock: Clock) -> Result<Permit, Wait> {
        decide(cause, self.facts(clock))
    }

    /// Returns the current facts, for several decisions at one moment.
    pub fn facts(&self, clock: Clock) -> NodeFacts {
        let confirmed = self.confirmed_time(clock);
        NodeFacts {
            is_held: self.0.borrow().is_held(),
            is_clock_confirmed: confirmed.is_some(),
            wall: confirmed.unwrap_or_else(|| clock.wall()),
        }
    }

    /// Returns the wall-clock time if it is known to be right. A deletion takes it from its permit.
    pub fn confirmed_time(&self, clock: Clock) -> Option<Timestamp> {
        let wall = clock.wall();
        let is_right = match self.0.borrow().clock {
            ClockTrust::Always => true,
            ClockTrust::Confirmed(origin) => {
                wall.0.abs_diff(clock.wall_from(origin).0) <= CLOCK_TOLERANCE_MS
            }
            ClockTrust::None => false,
        };
        is_right.then_some(wall)
    }

    pub fn set_clock_trust(&self, trust: ClockTrust) {
        // No waiter depends on it.
        self.0.send_if_modified(|state| {
            state.clock = trust;
            false
        });
    }

    /// Whether the node started under the current hold, so that its metadata may be outdated.
    pub(crate) fn is_since_start(&self) -> bool {
        self.0.borrow().is_since_start
    }

    /// Whether the node was started with the hold, and has yet to store it.
    pub fn is_requested(&self) -> bool {
        self.0.borrow().is_requested
    }

    /// Notes that the metadata has the requested hold, and decides from now on.
    pub fn note_stored(&self) {
        self.update(|state| state.is_requested = false);
    }

    /// Waits until the node has an image, and the hold has this value.
    pub async fn wait_for(&self, is_held: bool) {
        let mut states = self.0.subscribe();
        // The channel stays open, because `self` is a sender.
        let _ = states
            .wait_for(|it| !it.awaits_image && it.is_held() == is_held)
            .await;
    }

    /// Returns a future that ends when the hold differs from what it is at this call.
    pub(crate) fn change(&self) -> impl Future<Output = ()> + use<> {
        let hold = self.clone();
        let was_held = self.0.borrow().is_held();
        async move { hold.wait_for(!was_held).await }
    }

    /// Starts the actor that applies each image. It must be notified before the partitions.
    pub fn listen(&self, tables: ConfigTables) -> Recipient<MetadataChanged> {
        let hold = self.clone();
        HoldListener { hold, tables }.start().recipient()
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        self.0.send_if_modified(|state| {
            let before = *state;
            change(state);
            state.is_since_start &= state.is_held();
            *state != before
        });
    }
}

fn file_value(tables: &ConfigTables) -> bool {
    EffectiveConfig::of_file(tables).read(key!(HOLD))
}

struct HoldListener {
    hold: DeletionHold,
    tables: ConfigTables,
}

impl Actor for HoldListener {
    type Context = Context<Self>;
}

impl Handler<MetadataChanged> for HoldListener {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, _: &mut Context<Self>) {
        let is_set = stored(&changed.image).unwrap_or_else(|| file_value(&self.tables));
        self.hold.update(|state| {
            state.awaits_image = false;
            state.is_set = is_set;
        });
    }
}
