//! A client's side of a login, also that of a broker which connects to another.

use std::fmt;

use super::scram::{ScramClient, ScramProof, new_nonce};
use super::{ClientCredentials, Jaas, Mechanism, plain};

/// As whom a client logs in, and how.
#[derive(Clone, PartialEq, Eq)]
pub struct ClientLogin {
    /// By which mechanism.
    pub mechanism: Mechanism,
    user: String,
    password: String,
    /// User and password are a delegation token.
    by_token: bool,
    /// How the token of OAUTHBEARER is obtained.
    credentials: Option<ClientCredentials>,
}

impl fmt::Debug for ClientLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} by {}", self.user, self.mechanism)
    }
}

impl ClientLogin {
    /// A user and his password; with `by_token` the id of a delegation token and its HMAC.
    pub fn new(mechanism: Mechanism, user: &str, password: &str, by_token: bool) -> ClientLogin {
        ClientLogin {
            mechanism,
            user: user.to_owned(),
            password: password.to_owned(),
            by_token,
            credentials: None,
        }
    }

    /// As [`ClientLogin::of`], but also for OAUTHBEARER, which has settings outside the JAAS configuration.
    #[doc(hidden)]
    pub fn configure(
        mechanism: Mechanism,
        jaas: &Jaas,
        setting: impl Fn(&str) -> Option<String>,
    ) -> Result<ClientLogin, String> {
        if mechanism != Mechanism::OauthBearer {
            return ClientLogin::of(mechanism, jaas);
        }
        mechanism.judge(jaas)?;
        let credentials =
            ClientCredentials::read(jaas, setting).map_err(|error| error.to_string())?;
        let login = ClientLogin::new(mechanism, &credentials.client_id, "", false);
        Ok(ClientLogin {
            credentials: Some(credentials),
            ..login
        })
    }

    /// The OAuth client credentials, if the mechanism is OAUTHBEARER.
    #[doc(hidden)]
    pub fn credentials(&self) -> Option<&ClientCredentials> {
        self.credentials.as_ref()
    }

    /// What `sasl.jaas.config` says. The error is a sentence without secrets.
    ///
    /// # Errors
    /// If it names no user or no password, or is the login of another mechanism.
    pub fn of(mechanism: Mechanism, jaas: &Jaas) -> Result<ClientLogin, String> {
        if !Mechanism::WITH_PASSWORD.contains(&mechanism) {
            return Err(format!(
                "{mechanism} needs a token endpoint in addition to sasl.jaas.config"
            ));
        }
        mechanism.judge(jaas)?;
        let option = |name| {
            let value = jaas.option(name).filter(|value| !value.is_empty());
            value.ok_or_else(|| format!("sasl.jaas.config has no {name} for {mechanism}"))
        };
        let by_token = jaas.option("tokenauth");
        let by_token = by_token.is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let (user, password) = (option("username")?, option("password")?);
        Ok(ClientLogin::new(mechanism, user, password, by_token))
    }
}

impl Mechanism {
    /// Refuses the login of another mechanism. The error is a sentence.
    ///
    /// # Errors
    /// If it is one.
    pub fn judge(self, jaas: &Jaas) -> Result<(), String> {
        let module = self.login_module();
        match jaas.module == module {
            true => Ok(()),
            false => Err(format!(
                "sasl.jaas.config names {}, and {self} wants {module}",
                jaas.module
            )),
        }
    }
}

/// See the module.
pub struct ClientExchange {
    password: String,
    state: State,
}

enum State {
    /// Nothing more is to be said.
    Said,
    Named(ScramClient),
    Proved(ScramProof),
    /// An OAUTHBEARER token was sent.
    SentToken,
    Over,
}

impl ClientExchange {
    /// Begins, and gives what to say first. `random` makes what nobody can foresee.
    pub fn begin(login: &ClientLogin, random: [u8; 16]) -> (ClientExchange, Vec<u8>) {
        let (user, password) = (&login.user, login.password.clone());
        let (state, message) = match login.mechanism {
            Mechanism::Plain => (State::Said, plain::message(user, &password)),
            // It needs a token; see `begin_with_token`.
            Mechanism::OauthBearer => (State::Over, Vec::new()),
            Mechanism::Scram(mechanism) => {
                let nonce = new_nonce(random);
                let begun = ScramClient::begin(mechanism, user, login.by_token, nonce);
                (State::Named(begun.0), begun.1)
            }
        };
        (ClientExchange { password, state }, message)
    }

    /// Begins an OAUTHBEARER exchange and returns the first message.
    #[doc(hidden)]
    pub fn begin_with_token(
        credentials: &ClientCredentials,
        token: &str,
    ) -> (ClientExchange, Vec<u8>) {
        let exchange = ClientExchange {
            password: String::new(),
            state: State::SentToken,
        };
        (exchange, credentials.initial_response(token))
    }

    /// What to answer the broker; nothing when the login is done. The error is a sentence.
    ///
    /// # Errors
    /// If the broker says what makes no sense, or does not know the password itself.
    pub fn answer(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        match std::mem::replace(&mut self.state, State::Over) {
            State::Said => Ok(None),
            // A challenge is an error report. The broker fails the login once it is acknowledged (RFC 7628, 3.2.3).
            State::SentToken => Ok((!challenge.is_empty()).then(|| vec![1])),
            State::Named(client) => {
                let (proof, message) = client.prove(challenge, &self.password)?;
                self.state = State::Proved(proof);
                Ok(Some(message))
            }
            State::Proved(proof) if proof.is_answered_by(challenge) => Ok(None),
            State::Proved(_) => Err("the broker does not know the password itself".to_owned()),
            State::Over => Err("the broker says more than it was asked".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ScramMechanism;

    #[test]
    fn a_login_is_read_from_its_configuration_and_never_shown() {
        let read = |mechanism, text| ClientLogin::of(mechanism, &Jaas::parse(text).unwrap());
        let scram = Mechanism::Scram(ScramMechanism::Sha512);
        let token = r#"ScramLoginModule required username="id" password="hmac" tokenauth="true";"#;
        let login = read(scram, token).unwrap();
        assert_eq!(login, ClientLogin::new(scram, "id", "hmac", true));
        assert_eq!(format!("{login:?}"), "id by SCRAM-SHA-512");
        for (text, said) in [
            (
                token,
                "names ScramLoginModule, and PLAIN wants PlainLoginModule",
            ),
            ("PlainLoginModule required username=a;", "has no password"),
            ("PlainLoginModule required password=a;", "has no username"),
        ] {
            let error = read(Mechanism::Plain, text).unwrap_err();
            assert!(error.contains(said), "{error}");
        }
    }
}
