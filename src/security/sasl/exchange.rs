//! The broker's side of a login: who may come in by which mechanism, and what he is told until he is in.

use super::bearer::{self, Denied};
use super::scram::{ClientFirst, ScramServer, new_nonce};
use super::{Account, Login, Mechanism, PlainUsers, Refused};
use crate::{Principal, ScramMechanism};

/// How one listener lets people in.
#[derive(Debug, Clone, Default)]
pub struct Rules {
    /// The mechanisms, each with the milliseconds after which a client has to log in again
    /// (`connections.max.reauth.ms`); `None` is never.
    pub mechanisms: Vec<(Mechanism, Option<u64>)>,
    /// The users of PLAIN.
    pub plain: PlainUsers,
    /// `sasl.server.max.receive.size`: the largest request of somebody who is not in yet.
    pub receive_bytes_max: usize,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay_ms: u64,
}

impl Rules {
    /// The mechanism of this name, if it is enabled.
    pub fn find(&self, name: &str) -> Option<Mechanism> {
        let mut enabled = self.mechanisms.iter().map(|(mechanism, _)| *mechanism);
        enabled.find(|mechanism| mechanism.name() == name)
    }

    /// For how many milliseconds a login holds at this time of the wall's clock; `None` is for ever.
    pub fn lifetime_ms(&self, mechanism: Mechanism, login: &Login, now_ms: i64) -> Option<u64> {
        let mut enabled = self.mechanisms.iter();
        let found = enabled.find(|(enabled, _)| *enabled == mechanism);
        let limit = found.and_then(|(_, limit)| *limit);
        let shown = login.expires_ms.map(|expires| {
            let rest = expires.saturating_sub(now_ms);
            u64::try_from(rest).unwrap_or(0)
        });
        limit.into_iter().chain(shown).min()
    }
}

/// Who is known to the cluster.
pub trait Users {
    /// A user of SCRAM, or the owner of the delegation token with this id. For somebody whom nobody knows it makes
    /// up an account, so that he does not learn that.
    fn find(&self, mechanism: ScramMechanism, user: &str, by_token: bool) -> Account;

    /// As whom the bearer of a signed token comes in.
    ///
    /// # Errors
    /// If it does not count.
    fn judge_token(&self, _token: &str) -> Result<Login, Denied> {
        Err(Denied::Because("no tokens are taken here"))
    }
}

/// What comes next.
#[derive(Debug)]
pub enum Step {
    /// The client is told this, and goes on.
    Challenge(Vec<u8>),
    /// The client is told this, and is in.
    Done(Vec<u8>, Login),
}

/// See the module.
pub struct Exchange {
    mechanism: Mechanism,
    state: State,
}

enum State {
    Begun,
    Challenged(Box<ScramServer>, Option<Login>),
    /// His token does not count, and he has yet to say that he has heard it.
    Denied(Refused),
    Over,
}

impl Exchange {
    /// One that waits for the client's first message.
    pub fn begin(mechanism: Mechanism) -> Exchange {
        Exchange {
            mechanism,
            state: State::Begun,
        }
    }

    /// By which mechanism.
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Judges what the client says. `random` makes what nobody can foresee.
    ///
    /// # Errors
    /// When he is not let in; the exchange is over then.
    pub fn answer(
        &mut self,
        message: &[u8],
        rules: &Rules,
        users: &dyn Users,
        random: [u8; 16],
    ) -> Result<Step, Refused> {
        let state = std::mem::replace(&mut self.state, State::Over);
        match (state, self.mechanism) {
            (State::Begun, Mechanism::Plain) => {
                let login = Login::of(rules.plain.judge(message)?);
                Ok(Step::Done(Vec::new(), login))
            }
            (State::Begun, Mechanism::Scram(mechanism)) => {
                let first = ClientFirst::read(message)?;
                let account = users.find(mechanism, &first.user, first.by_token);
                let (nonce, credential) = (new_nonce(random), account.credential);
                let (server, challenge) = ScramServer::begin(mechanism, first, credential, &nonce);
                self.state = State::Challenged(Box::new(server), account.login);
                Ok(Step::Challenge(challenge))
            }
            (State::Begun, Mechanism::OauthBearer) => {
                let (token, user) = bearer::read(message)?;
                match users.judge_token(token) {
                    Ok(login) if user.is_none_or(|user| *user == *login.principal.name) => {
                        Ok(Step::Done(Vec::new(), login))
                    }
                    Ok(_) => Err(Refused::Message("nobody may log in as somebody else")),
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
            (State::Over, _) => Err(Refused::Message("this login is over")),
        }
    }
}

impl Login {
    /// A user whose password holds until it is changed.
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
    use crate::sasl::{ClientExchange, ClientLogin, Jaas, made_up, new_salt};

    struct Alice;

    impl Users for Alice {
        fn find(&self, mechanism: ScramMechanism, user: &str, by_token: bool) -> Account {
            let (salt, is_known) = (new_salt([1; 16]), user == "alice" && !by_token);
            let known = || ScramCredential::of_password(mechanism, "secret", salt, 4096);
            match is_known {
                true => Account {
                    credential: known(),
                    login: Some(Login::of(user.to_owned())),
                },
                false => Account {
                    credential: made_up(mechanism, b"x", user, 4096),
                    login: None,
                },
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

    /// Who gets in, and how often he was told something before.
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
    fn who_knows_the_password_gets_in_and_others_do_not_learn_whether_there_is_such_a_user() {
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
    fn a_login_ends_with_what_was_shown_or_when_the_listener_says() {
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
        let for_ever = Rules::default();
        let alice = Login::of("a".to_owned());
        assert_eq!(for_ever.lifetime_ms(Mechanism::Plain, &alice, 0), None);
    }

    proptest! {
        #[test]
        fn no_bytes_get_in_or_make_anybody_panic(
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
