//! Credential lookup for SASL: SCRAM users, delegation tokens and OAUTHBEARER tokens.

use std::sync::Arc;

use arc_swap::ArcSwap;

use super::TokenKeys;
use milena_actors::runtime::clock::Clock;
use milena_metadata::Image;
use milena_security::identity::Groups;
use milena_security::sasl::{Account, Denied, ITERATIONS_MIN, Login, Users, decoy_credential};
use milena_security::{DelegationToken, ScramCredential, ScramMechanism, TokenSecret};

/// The maximum number of users scanned to choose an iteration count for an unknown user, so that
/// the lookup stays cheap.
const LOOKED_AT_MAX: usize = 100;

/// The users of a broker listener, from the metadata image.
pub struct ClusterUsers {
    pub image: Arc<ArcSwap<Image>>,
    /// The delegation token secret, if tokens are enabled.
    pub tokens: Option<TokenSecret>,
    /// A value shared by all brokers of the cluster, from which dummy credentials for unknown users
    /// are derived.
    pub secret: Vec<u8>,
    /// The OAUTHBEARER keys, if that mechanism is enabled.
    pub bearers: Option<Arc<TokenKeys>>,
    pub clock: Clock,
}

impl Users for ClusterUsers {
    fn judge_token_with_groups(&self, token: &str) -> Result<(Login, Groups), Denied> {
        let none = Denied::Because("OAUTHBEARER is not configured on this listener");
        let keys = self.bearers.as_ref().ok_or(none)?;
        keys.validate(token, self.clock.wall().0)
    }

    fn find(&self, mechanism: ScramMechanism, user: &str, by_token: bool) -> Account {
        let image = self.image.load();
        if let (true, Some(secret)) = (by_token, &self.tokens) {
            let unknown = decoy_credential(mechanism, &self.secret, user, ITERATIONS_MIN);
            // Skip the password hashing for unknown ids. They cannot be guessed, and hashing every
            // attempt would delay other clients.
            let Some(token) = image.security.tokens.get(user) else {
                return Account {
                    credential: unknown,
                    login: None,
                };
            };
            let salt = unknown.salt;
            let password = secret.password(user);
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
        // Use a real user's iteration count, so that the count does not reveal whether the user
        // exists.
        let iterations = users
            .range((user.to_owned(), mechanism)..)
            .chain(users.iter())
            .take(LOOKED_AT_MAX)
            .find(|((_, of), _)| *of == mechanism)
            .map_or(ITERATIONS_MIN, |(_, credential)| credential.iterations);
        Account {
            credential: decoy_credential(mechanism, &self.secret, user, iterations),
            login: None,
        }
    }
}

/// Returns the login of the token's owner, unless the token has expired.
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

    fn judge_token_with_groups(&self, token: &str) -> Result<(Login, Groups), Denied> {
        let Some(keys) = &self.bearers else {
            return NoUsers.judge_token_with_groups(token);
        };
        let (login, groups) = keys.validate(token, self.clock.wall().0)?;
        // The session outlives the token, because the controller fences a broker whose connection
        // closes.
        let expires_ms = None;
        Ok((
            Login {
                expires_ms,
                ..login
            },
            groups,
        ))
    }
}

/// An empty user store, for listeners without SCRAM.
pub struct NoUsers;

impl Users for NoUsers {
    fn find(&self, mechanism: ScramMechanism, user: &str, _: bool) -> Account {
        Account {
            credential: decoy_credential(mechanism, &[], user, ITERATIONS_MIN),
            login: None,
        }
    }
}
