//! Checks the passwords of the sites' users by running the SASL exchanges of
//! the client listeners in memory.
//!
//! Invariant: a login ends when its credential is changed, deleted or expired.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use milena_api::sasl::Authenticator;
use milena_console::Login;
use milena_security::identity::Groups;
use milena_security::sasl::openid::SignInClaims;
use milena_security::sasl::{self, ClientExchange, ClientLogin, Exchange, Mechanism, Step};
use milena_wire::model::Timestamp;

/// One way in which a listener may know a user.
#[derive(Default, Serialize, Deserialize)]
struct Credential {
    listener: String,
    mechanism: String,
    user: String,
    /// Whether `user` is the id of a delegation token.
    by_token: bool,
    /// The SCRAM key at the time of the login.
    stored_key: Option<Vec<u8>>,
    /// The expiry of an OAuth token. A delegation token can be renewed, so it is looked up instead.
    expires_ms: Option<i64>,
    /// The token that extends a session of single sign-on.
    refresh_token: Option<String>,
    /// The lifetime of the ID token, if the listener has accepted only that.
    id_token_ms: Option<i64>,
    /// The claims of the first ID token.
    claims: Option<SignInClaims>,
}

/// What a provider's tokens have established.
pub(super) struct SignOn {
    pub(super) accepted: (sasl::Login, Groups),
    pub(super) is_by_id_token: bool,
}

impl SignOn {
    /// Returns the same identity for another lifetime of its ID token, if it comes from one.
    pub(super) fn extending(login: &Login, now: Timestamp) -> Option<SignOn> {
        let credential = serde_json::from_slice::<Credential>(&login.credential).ok()?;
        let accepted = sasl::Login {
            principal: login.principal.clone(),
            by_token: false,
            expires_ms: Some(now.0.saturating_add(credential.id_token_ms?)),
        };
        Some(SignOn {
            accepted: (accepted, login.groups.clone()),
            is_by_id_token: true,
        })
    }

    /// Creates the login. With a refresh token, it is renewed after half of its remaining lifetime.
    pub(super) fn into_login(
        self,
        listener: &str,
        refresh_token: Option<String>,
        claims: Option<SignInClaims>,
        now: Timestamp,
    ) -> Login {
        let (accepted, groups) = self.accepted;
        let renewable_until = accepted.expires_ms.filter(|_| refresh_token.is_some());
        let credential = Credential {
            listener: listener.to_owned(),
            mechanism: Mechanism::OauthBearer.name().to_owned(),
            expires_ms: accepted.expires_ms,
            refresh_token,
            claims,
            id_token_ms: accepted
                .expires_ms
                .filter(|_| self.is_by_id_token)
                .map(|it| it.saturating_sub(now.0)),
            ..Credential::default()
        };
        Login {
            principal: accepted.principal,
            groups,
            credential: serde_json::to_vec(&credential).unwrap_or_default(),
            renew_at: renewable_until.map(|expires_ms| Timestamp(now.0.midpoint(expires_ms))),
        }
    }
}

/// Returns the refresh token of a single sign-on, and the claims of its first ID token.
pub(super) fn renewal(login: &Login) -> (String, Option<SignInClaims>) {
    let credential = serde_json::from_slice::<Credential>(&login.credential).unwrap_or_default();
    (
        credential.refresh_token.unwrap_or_default(),
        credential.claims,
    )
}

/// The authenticators of the SASL client listeners, by listener name.
pub(super) struct Logins(pub(super) BTreeMap<String, Rc<Authenticator>>);

impl Logins {
    /// Tries every enabled mechanism. For OAUTHBEARER, the password is the token.
    pub(super) fn authenticate(&self, user: &str, password: &str) -> Option<Login> {
        self.authenticate_by(&Mechanism::ALL, user, password)
    }

    #[cfg(any(test, feature = "registry"))]
    pub(super) fn authenticate_token(&self, token: &str) -> Option<Login> {
        self.authenticate_by(&[Mechanism::OauthBearer], "", token)
    }

    fn authenticate_by(
        &self,
        mechanisms: &[Mechanism],
        user: &str,
        password: &str,
    ) -> Option<Login> {
        for (listener, authenticator) in &self.0 {
            let enabled = authenticator.rules.mechanisms.iter();
            for (mechanism, _) in enabled.filter(|(mechanism, _)| mechanisms.contains(mechanism)) {
                let by_token: &[bool] = match mechanism {
                    Mechanism::Scram(_) => &[false, true],
                    _ => &[false],
                };
                for &by_token in by_token {
                    let credential = Credential {
                        listener: listener.clone(),
                        mechanism: mechanism.name().to_owned(),
                        user: user.to_owned(),
                        by_token,
                        ..Credential::default()
                    };
                    if let Some(login) = credential.verify(authenticator, *mechanism, password) {
                        return Some(login);
                    }
                }
            }
        }
        None
    }

    pub(super) fn is_current(&self, login: &Login) -> bool {
        let Ok(credential) = serde_json::from_slice::<Credential>(&login.credential) else {
            return false;
        };
        self.0
            .get(&credential.listener)
            .is_some_and(|authenticator| {
                let now = authenticator.clock.wall().0;
                credential.expires_ms.is_none_or(|expires| now < expires)
                    && credential.current_key(authenticator) == credential.stored_key
            })
    }
}

impl Credential {
    fn verify(
        mut self,
        authenticator: &Authenticator,
        mechanism: Mechanism,
        password: &str,
    ) -> Option<Login> {
        // Read first, so that a password change during the exchange ends the session.
        self.stored_key = self.current_key(authenticator);
        let (login, groups) = if mechanism == Mechanism::OauthBearer {
            let (login, groups) = authenticator.users.judge_token_with_groups(password).ok()?;
            self.expires_ms = login.expires_ms;
            (login, groups)
        } else {
            let client = ClientLogin::new(mechanism, &self.user, password, self.by_token);
            (
                exchange(authenticator, mechanism, &client)?,
                Groups::default(),
            )
        };
        // Without a key, the deletion of a SCRAM user could not be detected.
        if matches!(mechanism, Mechanism::Scram(_)) && self.stored_key.is_none() {
            return None;
        }
        Some(Login {
            principal: login.principal,
            groups,
            credential: serde_json::to_vec(&self).ok()?,
            renew_at: None,
        })
    }

    /// Returns the SCRAM key of the user or of the unexpired delegation token.
    fn current_key(&self, authenticator: &Authenticator) -> Option<Vec<u8>> {
        let Mechanism::Scram(mechanism) = Mechanism::of(&self.mechanism)? else {
            return None;
        };
        let account = authenticator
            .users
            .find(mechanism, &self.user, self.by_token);
        account.login.map(|_| account.credential.stored_key)
    }
}

/// Runs both sides of a SASL exchange.
fn exchange(
    authenticator: &Authenticator,
    mechanism: Mechanism,
    login: &ClientLogin,
) -> Option<sasl::Login> {
    let random = &authenticator.random;
    let (mut client, mut message) = ClientExchange::begin(login, random());
    let mut server = Exchange::begin(mechanism);
    loop {
        let users = &*authenticator.users;
        match server
            .answer(&message, &authenticator.rules, users, random())
            .ok()?
        {
            Step::Challenge(challenge) => message = client.answer(&challenge).ok()??,
            Step::Done(_, login) => return Some(login),
        }
    }
}
