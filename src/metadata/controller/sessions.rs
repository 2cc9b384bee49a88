//! Which brokers live, as far as the controller has heard (Kafka's `BrokerHeartbeatManager`).
//!
//! A broker that may lead has a session, which every heartbeat begins anew. The controller's actor tells
//! of heartbeats and of connections that ended, and fences who is overdue. Nothing in here is written
//! down: a new controller gives everybody a fresh session. Invariant: whoever lives and can reach the
//! controller is never overdue.

use std::collections::BTreeMap;
use std::time::Duration;

use super::requests::Heartbeat;
use milena_wire::model::{BrokerId, Moment};

/// How long a broker may take to be heard again when there is reason to believe that it has died.
const SUSPECT_TIMEOUT: Duration = Duration::from_millis(300);
/// How long until an overdue broker is looked at again that could not be fenced.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// See the module.
#[derive(Debug)]
pub struct Sessions {
    /// `broker.session.timeout.ms`.
    timeout: Duration,
    sessions: BTreeMap<BrokerId, Session>,
}

#[derive(Debug)]
struct Session {
    /// When it is over, unless the broker is heard before.
    end: Moment,
    /// Up to where a fenced broker must have published the metadata before it may lead.
    catch_up_to: Option<u64>,
    /// The registration under which it asked to stop; what it said before may come later.
    stopping: Option<i64>,
    /// Something says that its process has ended.
    has_ended: bool,
}

/// What follows from a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Heard {
    /// Nothing: the broker goes on as it is.
    AsBefore,
    /// It stays fenced until it has published the metadata up to here.
    IsBehind(u64),
    /// It is to be fenced, or no more.
    Changes,
}

impl Sessions {
    /// Nobody was heard yet.
    pub fn new(timeout: Duration) -> Sessions {
        Sessions {
            timeout,
            sessions: BTreeMap::new(),
        }
    }

    /// This node leads from now on: everybody has all the time.
    pub fn begin(&mut self) {
        self.sessions.clear();
    }

    /// The process of a broker has ended: it is overdue now.
    pub fn end(&mut self, broker: BrokerId, now: Moment) {
        let session = self.session(broker, now);
        (session.end, session.has_ended) = (now, true);
    }

    /// A registered broker speaks; the metadata is committed up to `committed`.
    pub fn hear(
        &mut self,
        heartbeat: &Heartbeat,
        is_fenced: bool,
        committed: u64,
        now: Moment,
    ) -> Heard {
        let end = now + self.timeout;
        let session = self.session(heartbeat.broker, end);
        (session.end, session.has_ended) = (end, false);
        if heartbeat.wants_to_stop {
            session.stopping = Some(heartbeat.broker_epoch);
            return Heard::Changes;
        }
        if !is_fenced || session.stopping == Some(heartbeat.broker_epoch) {
            session.catch_up_to = None;
            return Heard::AsBefore;
        }
        let catch_up_to = *session.catch_up_to.get_or_insert(committed);
        match heartbeat.published < catch_up_to {
            true => Heard::IsBehind(catch_up_to),
            false => Heard::Changes,
        }
    }

    /// Something says that the broker has died: its connection ended, or somebody else takes its place.
    /// If it lives it asks again at once.
    pub fn suspect(&mut self, broker: BrokerId, now: Moment) {
        let end = now + SUSPECT_TIMEOUT.min(self.timeout);
        let session = self.session(broker, end);
        session.end = session.end.min(end);
        session.has_ended = true;
    }

    /// Whether an overdue broker was not only silent: its process has ended, as far as is known.
    pub fn has_ended(&self, broker: BrokerId) -> bool {
        let session = self.sessions.get(&broker);
        session.is_some_and(|session| session.has_ended)
    }

    /// Those of the brokers that may lead whose sessions are over, and when to look next.
    pub fn look(
        &mut self,
        alive: impl IntoIterator<Item = BrokerId>,
        now: Moment,
    ) -> (Vec<BrokerId>, Moment) {
        let fresh = now + self.timeout;
        let (mut overdue, mut next) = (Vec::new(), fresh);
        for broker in alive {
            let end = self.session(broker, fresh).end;
            if end <= now {
                overdue.push(broker);
            }
            next = next.min(end.max(now + LOOK_AGAIN));
        }
        (overdue, next)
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
    fn who_is_silent_is_overdue_and_who_speaks_is_not() {
        let mut sessions = sessions();
        sessions.begin();
        let look = |sessions: &mut Sessions, now| sessions.look([ONE, TWO], Moment(now));
        assert_eq!(look(&mut sessions, 0), (vec![], Moment(9_000)));
        assert!(!sessions.has_ended(TWO));
        let heard = sessions.hear(&heartbeat(5), false, 5, Moment(4_000));
        assert_eq!(heard, Heard::AsBefore);
        assert_eq!(look(&mut sessions, 8_999), (vec![], Moment(9_099)));
        // It could not be fenced at once, and is looked at again.
        assert_eq!(look(&mut sessions, 9_000), (vec![TWO], Moment(9_100)));
        assert_eq!(look(&mut sessions, 9_100).0, [TWO]);
        assert_eq!(sessions.look([ONE], Moment(9_101)).1, Moment(13_000));
    }

    #[test]
    fn a_broker_that_is_suspected_is_overdue_soon_unless_it_speaks() {
        let mut sessions = sessions();
        sessions.begin();
        sessions.end(TWO, Moment(50));
        sessions.suspect(ONE, Moment(100));
        sessions.suspect(ONE, Moment(200));
        assert_eq!(sessions.look([ONE, TWO], Moment(300)).0, [TWO]);
        assert!(sessions.has_ended(ONE) && sessions.has_ended(TWO));
        sessions.hear(&heartbeat(5), false, 5, Moment(399));
        assert!(!sessions.has_ended(ONE));
        assert_eq!(sessions.look([ONE], Moment(400)), (vec![], Moment(9_399)));
    }

    #[test]
    fn a_fenced_broker_is_let_in_when_it_has_what_was_there_when_it_came() {
        let mut sessions = sessions();
        let mut hear =
            |published, committed| sessions.hear(&heartbeat(published), true, committed, Moment(0));
        assert_eq!(hear(3, 5), Heard::IsBehind(5));
        assert_eq!(hear(4, 90), Heard::IsBehind(5));
        assert_eq!(hear(5, 99), Heard::Changes);
    }

    #[test]
    fn a_broker_that_stops_is_not_let_in_by_what_it_said_before() {
        let mut sessions = sessions();
        let stop = Heartbeat {
            wants_to_stop: true,
            ..heartbeat(5)
        };
        assert_eq!(sessions.hear(&stop, false, 5, Moment(0)), Heard::Changes);
        let earlier = sessions.hear(&heartbeat(5), true, 5, Moment(1));
        assert_eq!(earlier, Heard::AsBefore);
        let next_run = Heartbeat {
            broker_epoch: 8,
            ..heartbeat(5)
        };
        let let_in = sessions.hear(&next_run, true, 5, Moment(2));
        assert_eq!(let_in, Heard::Changes);
    }
}
