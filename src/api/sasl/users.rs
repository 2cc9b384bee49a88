//! Users of SCRAM and owners of delegation tokens, as the cluster's metadata has them.

use std::sync::Arc;

use arc_swap::ArcSwap;

use super::TokenKeys;
use milena_actors::runtime::clock::Clock;
use milena_metadata::Image;
use milena_security::sasl::{Account, Denied, ITERATIONS_MIN, Login, Users, made_up};
use milena_security::{DelegationToken, ScramCredential, ScramMechanism, TokenSecret};

/// Users that are looked at for one whom nobody knows, so that he costs no more than others.
const LOOKED_AT_MAX: usize = 100;

/// See the module.
pub struct ClusterUsers {
    /// The metadata.
    pub image: Arc<ArcSwap<Image>>,
    /// With what delegation tokens are made, if there are any.
    pub tokens: Option<TokenSecret>,
    /// What brokers of this cluster have in common, for users whom nobody knows.
    pub secret: Vec<u8>,
    /// With what signed tokens are checked, if they are taken.
    pub bearers: Option<Arc<TokenKeys>>,
    /// What time it is.
    pub clock: Clock,
}

impl Users for ClusterUsers {
    fn judge_token(&self, token: &str) -> Result<Login, Denied> {
        let none = Denied::Because("no tokens are taken here");
        let keys = self.bearers.as_ref().ok_or(none)?;
        keys.judge(token, self.clock.wall().0)
    }

    fn find(&self, mechanism: ScramMechanism, user: &str, by_token: bool) -> Account {
        let image = self.image.load();
        if let (true, Some(secret)) = (by_token, &self.tokens) {
            let unknown = made_up(mechanism, &self.secret, user, ITERATIONS_MIN);
            // Nobody guesses the id of a token, and work for every guess would keep others waiting.
            let Some(token) = image.security.tokens.get(user) else {
                return Account {
                    credential: unknown,
                    login: None,
                };
            };
            let (salt, password) = (unknown.salt, secret.password(user));
            return Account {
                credential: ScramCredential::of_password(
                    mechanism,
                    &password,
                    salt,
                    ITERATIONS_MIN,
                ),
                login: owner(token, self.clock.wall().0),
            };
        }
        let users = &image.security.scram;
        let known = users.get(&(user.to_owned(), mechanism));
        if let (false, Some(credential)) = (by_token, known) {
            return Account {
                credential: (**credential).clone(),
                login: Some(Login::of(user.to_owned())),
            };
        }
        // A password that was hashed more often than all others would be told apart.
        let others = users
            .range((user.to_owned(), mechanism)..)
            .chain(users.iter());
        let mut others = others.take(LOOKED_AT_MAX);
        let other = others.find(|((_, of), _)| *of == mechanism);
        let iterations = other.map_or(ITERATIONS_MIN, |(_, credential)| credential.iterations);
        Account {
            credential: made_up(mechanism, &self.secret, user, iterations),
            login: None,
        }
    }
}

/// As whom somebody comes in who has this token.
fn owner(token: &DelegationToken, now: i64) -> Option<Login> {
    let expires_ms = token.expires_ms.min(token.ends_ms);
    let principal = token.owner.parse().ok().filter(|_| now < expires_ms)?;
    Some(Login {
        principal,
        by_token: true,
        expires_ms: Some(expires_ms),
    })
}

/// The users of a controller listener: the bearers of valid tokens, and no SCRAM users.
pub struct ControllerUsers {
    pub bearers: Option<Arc<TokenKeys>>,
    pub clock: Clock,
}

impl Users for ControllerUsers {
    fn find(&self, mechanism: ScramMechanism, user: &str, by_token: bool) -> Account {
        NoUsers.find(mechanism, user, by_token)
    }

    fn judge_token(&self, token: &str) -> Result<Login, Denied> {
        let Some(keys) = &self.bearers else {
            return NoUsers.judge_token(token);
        };
        // The session outlives the token, because the controller fences a broker whose connection closes.
        Ok(Login {
            expires_ms: None,
            ..keys.judge(token, self.clock.wall().0)?
        })
    }
}

/// Nobody, for listeners without SCRAM.
pub struct NoUsers;

impl Users for NoUsers {
    fn find(&self, mechanism: ScramMechanism, user: &str, _: bool) -> Account {
        Account {
            credential: made_up(mechanism, &[], user, ITERATIONS_MIN),
            login: None,
        }
    }
}
