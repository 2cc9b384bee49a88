//! Login sessions and the throttling of failed logins. Both are in memory and bounded.

use std::collections::HashMap;
use std::net::IpAddr;

use crate::host::Login;
use milena_wire::model::Timestamp;

const SESSIONS_MAX: usize = 1_000;
const SESSIONS_PER_USER_MAX: usize = 20;
const LIFETIME_MS: i64 = 12 * 3_600_000;
const ADDRESSES_MAX: usize = 10_000;
/// An address may fail this many logins in a row, and then one per [`ATTEMPT_INTERVAL_MS`].
const ATTEMPT_BURST: i64 = 5;
const ATTEMPT_INTERVAL_MS: i64 = 5_000;

struct Session {
    login: Login,
    started: i64,
}

#[derive(Default)]
pub(crate) struct Sessions {
    sessions: HashMap<String, Session>,
    /// For each address, the time at which its failed attempts no longer count.
    attempts: HashMap<IpAddr, i64>,
}

impl Sessions {
    /// Starts a session. At a limit, it replaces the user's oldest session or the oldest of all.
    pub(crate) fn start(&mut self, id: String, login: Login, now: Timestamp) {
        let is_own = |session: &Session| session.login.principal == login.principal;
        let own = self
            .sessions
            .values()
            .filter(|session| is_own(session))
            .count();
        let is_user_full = own >= SESSIONS_PER_USER_MAX;
        if is_user_full || self.sessions.len() >= SESSIONS_MAX {
            let oldest = self
                .sessions
                .iter()
                .filter(|(_, session)| !is_user_full || is_own(session))
                .min_by_key(|(_, session)| session.started)
                .map(|(id, _)| id.clone());
            self.end(&oldest.unwrap_or_default());
        }
        self.sessions.insert(
            id,
            Session {
                login,
                started: now.0,
            },
        );
    }

    pub(crate) fn get(&self, id: &str, now: Timestamp) -> Option<&Login> {
        let session = self.sessions.get(id)?;
        (now.0 - session.started < LIFETIME_MS).then_some(&session.login)
    }

    pub(crate) fn end(&mut self, id: &str) {
        self.sessions.remove(id);
    }

    /// Counts a login attempt as failed until [`Sessions::refund_attempt`], so that concurrent
    /// attempts are throttled too. Returns `false` if the address must wait.
    pub(crate) fn charge_attempt(&mut self, address: IpAddr, now: Timestamp) -> bool {
        self.attempts.retain(|_, until| *until > now.0);
        if self.attempts.len() >= ADDRESSES_MAX && !self.attempts.contains_key(&address) {
            return false;
        }
        let until = self.attempts.entry(address).or_insert(now.0);
        let is_allowed = *until - now.0 <= (ATTEMPT_BURST - 1) * ATTEMPT_INTERVAL_MS;
        if is_allowed {
            *until += ATTEMPT_INTERVAL_MS;
        }
        is_allowed
    }

    pub(crate) fn refund_attempt(&mut self, address: IpAddr) {
        if let Some(until) = self.attempts.get_mut(&address) {
            *until -= ATTEMPT_INTERVAL_MS;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_security::Principal;

    fn login(user: &str) -> Login {
        Login {
            principal: Principal::user(user),
            credential: Vec::new(),
        }
    }

    #[test]
    fn sessions_expire_and_one_user_cannot_displace_another() {
        let mut sessions = Sessions::default();
        sessions.start("first".to_owned(), login("ann"), Timestamp(0));
        for time in 1..2_000 {
            sessions.start(time.to_string(), login("bob"), Timestamp(time));
        }
        assert_eq!(sessions.sessions.len(), SESSIONS_PER_USER_MAX + 1);
        assert!(sessions.get("first", Timestamp(LIFETIME_MS - 1)).is_some());
        assert!(sessions.get("first", Timestamp(LIFETIME_MS)).is_none());
    }

    #[test]
    fn failed_logins_are_throttled_per_address() {
        let mut sessions = Sessions::default();
        let address = IpAddr::from([127, 0, 0, 1]);
        let allowed = (0..20).filter(|_| sessions.charge_attempt(address, Timestamp(0)));
        assert_eq!(allowed.count(), 5);
        assert!(sessions.charge_attempt(IpAddr::from([127, 0, 0, 2]), Timestamp(0)));
        assert!(sessions.charge_attempt(address, Timestamp(ATTEMPT_INTERVAL_MS)));
        assert!(!sessions.charge_attempt(address, Timestamp(ATTEMPT_INTERVAL_MS)));
    }
}
