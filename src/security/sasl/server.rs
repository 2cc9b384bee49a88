//! The broker side of a SASL exchange, and a listener's SASL settings.

use super::bearer::{self, Denied};
use super::scram::{ClientFirst, ScramServer, new_nonce};
use super::{Account, Login, Mechanism, PlainUsers, Refused};
use crate::identity::Groups;
use crate::{Principal, ScramMechanism};

/// The SASL settings of one listener.
#[derive(Debug, Clone, Default)]
pub struct Rules {
    /// The enabled mechanisms, each with its session lifetime in milliseconds
    /// (`connections.max.reauth.ms`); `None` is unlimited.
    pub mechanisms: Vec<(Mechanism, Option<u64>)>,
    /// The users of PLAIN.
    pub plain: PlainUsers,
    /// `sasl.server.max.receive.size`: the maximum request size before authentication.
    pub receive_bytes_max: usize,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay_ms: u64,
}

impl Rules {
    /// Returns the mechanism with this name, if it is enabled.
    pub fn find(&self, name: &str) -> Option<Mechanism> {
        self.mechanisms
            .iter()
            .map(|(mechanism, _)| *mechanism)
            .find(|mechanism| mechanism.name() == name)
    }

    /// Returns the session lifetime in milliseconds: the shorter of the listener's limit and the
    /// time from `now_ms` until the credential expires. `None` is unlimited.
    pub fn lifetime_ms(&self, mechanism: Mechanism, login: &Login, now_ms: i64) -> Option<u64> {
        let limit = self
            .mechanisms
            .iter()
            .find(|(enabled, _)| *enabled == mechanism)
            .and_then(|(_, limit)| *limit);
        let credential_lifetime = login.expires_ms.map(|expires| {
            let rest = expires.saturating_sub(now_ms);
            u64::try_from(rest).unwrap_or(0)
        });
        limit.into_iter().chain(credential_lifetime).min()
    }
}

/// The source of SCRAM credentials and of token validation.
pub trait Users {
    /// Looks up a SCRAM user, or with `by_token` a delegation token. For an unknown name it returns
    /// a decoy account, so that clients cannot tell which users exist.
    fn find(&self, mechanism: ScramMechanism, user: &str, by_token: bool) -> Account;

    /// Validates an OAUTHBEARER token and returns the login that it grants.
    ///
    /// # Errors
    /// If the token is rejected.
    fn judge_token(&self, _token: &str) -> Result<Login, Denied> {
        Err(Denied::Because(
            "this listener does not accept OAUTHBEARER tokens",
        ))
    }

    /// Like [`Users::judge_token`], and also returns the token's groups.
    #[doc(hidden)]
    fn judge_token_with_groups(&self, token: &str) -> Result<(Login, Groups), Denied> {
        Ok((self.judge_token(token)?, Groups::default()))
    }
}

/// The result of processing one client message.
#[derive(Debug)]
pub enum Step {
    /// Send this challenge; the exchange continues.
    Challenge(Vec<u8>),
    /// Send this final message; the client is authenticated.
    Done(Vec<u8>, Login),
}

/// The broker's state machine for one SASL exchange.
pub struct Exchange {
    mechanism: Mechanism,
    state: State,
    claimed: Option<Principal>,
    groups: Groups,
}

enum State {
    Initial,
    Challenged(Box<ScramServer>, Option<Login>),
    /// The token was rejected, and the client has yet to acknowledge the error challenge.
    Denied(Refused),
    Finished,
}

impl Exchange {
    /// Starts an exchange that waits for the client's first message.
    pub fn begin(mechanism: Mechanism) -> Exchange {
        Exchange {
            mechanism,
            state: State::Initial,
            claimed: None,
            groups: Groups::default(),
        }
    }

    /// Returns the exchange's mechanism.
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Returns the user that the client has named, if there is such a user. Other names are not
    /// kept, because they may be mistyped passwords.
    #[doc(hidden)]
    pub fn claimed(&self) -> Option<&Principal> {
        self.claimed.as_ref()
    }

    /// Returns the groups of the accepted token.
    #[doc(hidden)]
    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    /// Processes a client message. `random` seeds the SCRAM nonce and must be unpredictable.
    ///
    /// # Errors
    /// If authentication fails, which ends the exchange.
    pub fn answer(
        &mut self,
        message: &[u8],
        rules: &Rules,
        users: &dyn Users,
        random: [u8; 16],
    ) -> Result<Step, Refused> {
        let state = std::mem::replace(&mut self.state, State::Finished);
        match (state, self.mechanism) {
            (State::Initial, Mechanism::Plain) => {
                self.claimed = rules.plain.claimed(message).map(Principal::user);
                let login = Login::of(rules.plain.judge(message)?);
                Ok(Step::Done(Vec::new(), login))
            }
            (State::Initial, Mechanism::Scram(mechanism)) => {
                let first = ClientFirst::read(message)?;
                let account = users.find(mechanism, &first.user, first.by_token);
                self.claimed = account.login.as_ref().map(|it| it.principal.clone());
                let nonce = new_nonce(random);
                let (server, challenge) =
                    ScramServer::begin(mechanism, first, account.credential, &nonce);
                self.state = State::Challenged(Box::new(server), account.login);
                Ok(Step::Challenge(challenge))
            }
            (State::Initial, Mechanism::OauthBearer) => {
                let (token, user) = bearer::read(message)?;
                match users.judge_token_with_groups(token) {
                    Ok((login, groups))
                        if user.is_none_or(|user| *user == *login.principal.name) =>
                    {
                        self.groups = groups;
                        Ok(Step::Done(Vec::new(), login))
                    }
                    Ok(_) => Err(Refused::Message(
                        "the authorization id must match the user name",
                    )),
                    Err(denied) => {
                        self.state = State::Denied(denied.into());
                        Ok(Step::Challenge(bearer::INVALID_TOKEN.to_vec()))
                    }
                }
            }
            (State::Denied(refused), _) => Err(refused),
            (State::Challenged(server, login), _) => {
                let answer = server.finish(message)?;
                login
                    .map(|login| Step::Done(answer, login))
                    .ok_or(Refused::Credentials)
            }
            (State::Finished, _) => Err(Refused::Message("the SASL exchange has already ended")),
        }
    }
}

impl Login {
    /// Creates the login of a user with a password, which does not expire.
    pub fn of(user: String) -> Login {
        Login {
            principal: Principal::user(user),
            by_token: false,
            expires_ms: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ScramCredential;
    use crate::sasl::{ClientExchange, ClientLogin, Jaas, decoy_credential, new_salt};

    struct Alice;

    impl Users for Alice {
        fn find(&self, mechanism: ScramMechanism, user: &str, by_token: bool) -> Account {
            if user == "alice" && !by_token {
                let salt = new_salt([1; 16]);
                Account {
                    credential: ScramCredential::of_password(mechanism, "secret", salt, 4096),
                    login: Some(Login::of(user.to_owned())),
                }
            } else {
                Account {
                    credential: decoy_credential(mechanism, b"x", user, 4096),
                    login: None,
                }
            }
        }
    }

    fn rules() -> Rules {
        let jaas = r#"PlainLoginModule required user_alice="secret";"#;
        Rules {
            mechanisms: Mechanism::WITH_PASSWORD
                .map(|one| (one, Some(1000)))
                .to_vec(),
            plain: PlainUsers::of(&Jaas::parse(jaas).unwrap()),
            ..Rules::default()
        }
    }

    /// Runs an exchange. Returns its result and the number of challenges.
    fn log_in(mechanism: Mechanism, user: &str, password: &str) -> (Result<Login, Refused>, usize) {
        let login = ClientLogin::new(mechanism, user, password, false);
        let (mut client, mut message) = ClientExchange::begin(&login, [7; 16]);
        let mut server = Exchange::begin(mechanism);
        for challenges in 0.. {
            match server.answer(&message, &rules(), &Alice, [8; 16]) {
                Ok(Step::Challenge(challenge)) => {
                    message = client.answer(&challenge).unwrap().unwrap();
                }
                Ok(Step::Done(last, login)) => {
                    assert_eq!(client.answer(&last).unwrap(), None);
                    return (Ok(login), challenges);
                }
                Err(refused) => return (Err(refused), challenges),
            }
        }
        unreachable!()
    }

    #[test]
    fn wrong_password_and_unknown_user_fail_identically() {
        for mechanism in Mechanism::WITH_PASSWORD {
            let alice = Login::of("alice".to_owned());
            let (entered, challenges) = log_in(mechanism, "alice", "secret");
            assert_eq!(entered, Ok(alice), "{mechanism}");
            for (user, password) in [("alice", "wrong"), ("bob", "secret")] {
                let refused = (Err(Refused::Credentials), challenges);
                assert_eq!(log_in(mechanism, user, password), refused, "{mechanism}");
            }
        }
    }

    #[test]
    fn session_lifetime_is_the_shorter_of_credential_and_listener_limit() {
        let rules = rules();
        let lifetime = |expires_ms| {
            let login = Login {
                expires_ms,
                ..Login::of("a".to_owned())
            };
            rules.lifetime_ms(Mechanism::Plain, &login, 5000)
        };
        let lifetimes = [None, Some(5400), Some(9000), Some(1)].map(lifetime);
        assert_eq!(lifetimes, [Some(1000), Some(400), Some(1000), Some(0)]);
        let unlimited = Rules::default();
        let alice = Login::of("a".to_owned());
        assert_eq!(unlimited.lifetime_ms(Mechanism::Plain, &alice, 0), None);
    }

    proptest! {
        #[test]
        fn arbitrary_messages_never_authenticate_or_panic(
            messages in proptest::collection::vec(
                prop_oneof![
                    proptest::collection::vec(any::<u8>(), 0..80),
                    "n,,n=alice,r=[a-z]{1,4}(,[a-z]=[a-z=,]{0,5})?".prop_map(String::into_bytes),
                    "c=biws,r=[a-z0-9]{0,30},p=[A-Za-z0-9+/=]{0,90}".prop_map(String::into_bytes),
                ],
                1..4,
            ),
        ) {
            for mechanism in Mechanism::ALL {
                let mut server = Exchange::begin(mechanism);
                let login = ClientLogin::new(mechanism, "alice", "secret", false);
                let (mut client, _) = ClientExchange::begin(&login, [7; 16]);
                for message in &messages {
                    let step = server.answer(message, &rules(), &Alice, [8; 16]);
                    prop_assert!(!matches!(step, Ok(Step::Done(..))));
                    let _ = client.answer(message);
                }
            }
        }
    }
}
