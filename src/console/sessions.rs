//! Login sessions. They are in memory, and bounded in number and time.

use std::collections::HashMap;

use crate::host::Login;
use milena_wire::model::Timestamp;

const SESSIONS_MAX: usize = 1_000;
const SESSIONS_PER_USER_MAX: usize = 20;
const LIFETIME_MS: i64 = 12 * 3_600_000;
const RENEWAL_RETRY_MS: i64 = 5_000;

struct Session {
    login: Login,
    started: i64,
}

#[derive(Default)]
pub(crate) struct Sessions {
    sessions: HashMap<String, Session>,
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

    /// Returns up to `count` sessions whose renewal is due, and schedules their retry.
    pub(crate) fn take_due(&mut self, now: Timestamp, count: usize) -> Vec<(String, Login)> {
        self.sessions
            .retain(|_, session| now.0 - session.started < LIFETIME_MS);
        let mut due: Vec<_> = self
            .sessions
            .iter_mut()
            .filter(|(_, session)| session.login.renew_at.is_some_and(|at| at <= now))
            .collect();
        due.sort_by_key(|(_, session)| session.login.renew_at);
        due.into_iter()
            .take(count)
            .map(|(id, session)| {
                session.login.renew_at = Some(Timestamp(now.0 + RENEWAL_RETRY_MS));
                (id.clone(), session.login.clone())
            })
            .collect()
    }

    /// Replaces the login of a session, unless the session has ended.
    pub(crate) fn renew(&mut self, id: &str, login: Login) {
        if let Some(session) = self.sessions.get_mut(id) {
            session.login = login;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_security::Principal;

    fn login(user: &str) -> Login {
        Login {
            groups: Default::default(),
            principal: Principal::user(user),
            credential: Vec::new(),
            renew_at: Some(Timestamp(10)),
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
    fn a_renewal_is_retried_and_revives_no_session() {
        let mut sessions = Sessions::default();
        for id in ["kept", "ended"] {
            sessions.start(id.to_owned(), login("ann"), Timestamp(0));
        }
        sessions.end("ended");
        sessions.renew("ended", login("ann"));
        let times = [9, 10, 11, 10 + RENEWAL_RETRY_MS, LIFETIME_MS];
        let due = times.map(|now| sessions.take_due(Timestamp(now), 5).len());
        assert_eq!(due, [0, 1, 0, 1, 0]);
    }
}
