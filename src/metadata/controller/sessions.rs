//! Tracks broker liveness from heartbeats (Kafka's `BrokerHeartbeatManager`).
//!
//! Every unfenced broker has a session, which each heartbeat renews. The controller actor reports
//! heartbeats and closed connections, and fences the brokers whose sessions have expired. Sessions
//! are not persisted: a new controller gives every broker a full session. Invariant: the session of
//! a live broker that can reach the controller never expires.

use std::collections::BTreeMap;
use std::time::Duration;

use super::requests::Heartbeat;
use milena_wire::model::{BrokerId, Moment};

/// The time that a broker has to send a heartbeat once it is suspected to have died.
const SUSPECT_TIMEOUT: Duration = Duration::from_millis(300);
/// The delay before rechecking an expired broker that could not be fenced.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The heartbeat sessions of all brokers on the active controller.
#[derive(Debug)]
pub struct Sessions {
    /// `broker.session.timeout.ms`.
    timeout: Duration,
    sessions: BTreeMap<BrokerId, Session>,
}

#[derive(Debug)]
struct Session {
    /// When the session expires, unless a heartbeat renews it.
    end: Moment,
    /// The metadata version that a fenced broker must publish before it is unfenced.
    catch_up_to: Option<u64>,
    /// The broker epoch in which it requested a shutdown. Earlier heartbeats can still arrive
    /// afterwards, and must not unfence it.
    stopping: Option<i64>,
    /// Whether there is evidence that the broker's process has exited.
    has_ended: bool,
}

/// The effect of a heartbeat on its broker's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeartbeatOutcome {
    Unchanged,
    /// The broker stays fenced until it has published this metadata version.
    CatchingUp(u64),
    /// The broker must be fenced or unfenced.
    StateChange,
}

impl Sessions {
    pub fn new(timeout: Duration) -> Sessions {
        Sessions {
            timeout,
            sessions: BTreeMap::new(),
        }
    }

    /// Gives every broker a full session. Called when this node becomes the active controller.
    pub fn begin(&mut self) {
        self.sessions.clear();
    }

    /// Expires the session of a broker whose process has exited.
    pub fn end(&mut self, broker: BrokerId, now: Moment) {
        let session = self.session(broker, now);
        session.end = now;
        session.has_ended = true;
    }

    /// Renews the session of a registered broker. `committed` is the committed metadata version.
    pub fn handle_heartbeat(
        &mut self,
        heartbeat: &Heartbeat,
        is_fenced: bool,
        committed: u64,
        now: Moment,
    ) -> HeartbeatOutcome {
        let end = now + self.timeout;
        let session = self.session(heartbeat.broker, end);
        session.end = end;
        session.has_ended = false;
        if heartbeat.wants_to_stop {
            session.stopping = Some(heartbeat.broker_epoch);
            return HeartbeatOutcome::StateChange;
        }
        if !is_fenced || session.stopping == Some(heartbeat.broker_epoch) {
            session.catch_up_to = None;
            return HeartbeatOutcome::Unchanged;
        }
        let catch_up_to = *session.catch_up_to.get_or_insert(committed);
        if heartbeat.published < catch_up_to {
            HeartbeatOutcome::CatchingUp(catch_up_to)
        } else {
            HeartbeatOutcome::StateChange
        }
    }

    /// Shortens the session of a broker that appears to have died, because its connection closed or
    /// another process registered with its id. A live broker sends a new heartbeat immediately.
    pub fn suspect(&mut self, broker: BrokerId, now: Moment) {
        let end = now + SUSPECT_TIMEOUT.min(self.timeout);
        let session = self.session(broker, end);
        session.end = session.end.min(end);
        session.has_ended = true;
    }

    /// Whether the broker's process is believed to have exited, as opposed to just missing
    /// heartbeats.
    pub fn has_ended(&self, broker: BrokerId) -> bool {
        let session = self.sessions.get(&broker);
        session.is_some_and(|session| session.has_ended)
    }

    /// Returns the brokers in `alive` whose sessions have expired, and the time of the next check.
    pub fn check(
        &mut self,
        alive: impl IntoIterator<Item = BrokerId>,
        now: Moment,
    ) -> (Vec<BrokerId>, Moment) {
        let fresh = now + self.timeout;
        let mut expired = Vec::new();
        let mut next = fresh;
        for broker in alive {
            let end = self.session(broker, fresh).end;
            if end <= now {
                expired.push(broker);
            }
            next = next.min(end.max(now + RECHECK_INTERVAL));
        }
        (expired, next)
    }

    fn session(&mut self, broker: BrokerId, end: Moment) -> &mut Session {
        self.sessions.entry(broker).or_insert(Session {
            end,
            catch_up_to: None,
            stopping: None,
            has_ended: false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: BrokerId = BrokerId(1);
    const TWO: BrokerId = BrokerId(2);

    fn sessions() -> Sessions {
        Sessions::new(Duration::from_secs(9))
    }

    fn heartbeat(published: u64) -> Heartbeat {
        Heartbeat {
            broker: ONE,
            broker_epoch: 7,
            published,
            wants_to_stop: false,
        }
    }

    #[test]
    fn a_session_expires_unless_heartbeats_renew_it() {
        let mut sessions = sessions();
        sessions.begin();
        let check = |sessions: &mut Sessions, now| sessions.check([ONE, TWO], Moment(now));
        assert_eq!(check(&mut sessions, 0), (vec![], Moment(9_000)));
        assert!(!sessions.has_ended(TWO));
        let outcome = sessions.handle_heartbeat(&heartbeat(5), false, 5, Moment(4_000));
        assert_eq!(outcome, HeartbeatOutcome::Unchanged);
        assert_eq!(check(&mut sessions, 8_999), (vec![], Moment(9_099)));
        // The broker has not been fenced yet, so it is checked again.
        assert_eq!(check(&mut sessions, 9_000), (vec![TWO], Moment(9_100)));
        assert_eq!(check(&mut sessions, 9_100).0, [TWO]);
        assert_eq!(sessions.check([ONE], Moment(9_101)).1, Moment(13_000));
    }

    #[test]
    fn a_suspected_broker_expires_early_unless_it_sends_a_heartbeat() {
        let mut sessions = sessions();
        sessions.begin();
        sessions.end(TWO, Moment(50));
        sessions.suspect(ONE, Moment(100));
        sessions.suspect(ONE, Moment(200));
        assert_eq!(sessions.check([ONE, TWO], Moment(300)).0, [TWO]);
        assert!(sessions.has_ended(ONE) && sessions.has_ended(TWO));
        sessions.handle_heartbeat(&heartbeat(5), false, 5, Moment(399));
        assert!(!sessions.has_ended(ONE));
        assert_eq!(sessions.check([ONE], Moment(400)), (vec![], Moment(9_399)));
    }

    #[test]
    fn a_fenced_broker_is_unfenced_at_the_version_committed_at_its_first_heartbeat() {
        let mut sessions = sessions();
        let mut handle_heartbeat = |published, committed| {
            sessions.handle_heartbeat(&heartbeat(published), true, committed, Moment(0))
        };
        assert_eq!(handle_heartbeat(3, 5), HeartbeatOutcome::CatchingUp(5));
        assert_eq!(handle_heartbeat(4, 90), HeartbeatOutcome::CatchingUp(5));
        assert_eq!(handle_heartbeat(5, 99), HeartbeatOutcome::StateChange);
    }

    #[test]
    fn a_delayed_heartbeat_does_not_unfence_a_stopping_broker() {
        let mut sessions = sessions();
        let stop = Heartbeat {
            wants_to_stop: true,
            ..heartbeat(5)
        };
        assert_eq!(
            sessions.handle_heartbeat(&stop, false, 5, Moment(0)),
            HeartbeatOutcome::StateChange
        );
        let earlier = sessions.handle_heartbeat(&heartbeat(5), true, 5, Moment(1));
        assert_eq!(earlier, HeartbeatOutcome::Unchanged);
        let next_incarnation = Heartbeat {
            broker_epoch: 8,
            ..heartbeat(5)
        };
        let outcome = sessions.handle_heartbeat(&next_incarnation, true, 5, Moment(2));
        assert_eq!(outcome, HeartbeatOutcome::StateChange);
    }
}
