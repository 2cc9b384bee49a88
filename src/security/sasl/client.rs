//! The client side of SASL authentication, also used by a broker that connects to another node.

use std::fmt;

use super::client_credentials::initial_response;
use super::kerberos::{GSSAPI, KerberosLogin};
use super::scram::{ScramClient, ScramProof, new_nonce};
use super::{ClientCredentials, Jaas, Mechanism, plain};

/// A client's SASL mechanism and credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct ClientLogin {
    /// The SASL mechanism.
    pub mechanism: Mechanism,
    user: String,
    password: String,
    /// Whether the user and password are the id and HMAC of a delegation token.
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
    /// Creates a login from a user name and password, or with `by_token` from a delegation token's
    /// id and HMAC.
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

    /// Creates a login from `sasl.jaas.config`. Error messages contain no secrets.
    ///
    /// # Errors
    /// If the user name or password is missing, or the login module belongs to another mechanism.
    pub fn of(mechanism: Mechanism, jaas: &Jaas) -> Result<ClientLogin, String> {
        if !Mechanism::WITH_PASSWORD.contains(&mechanism) {
            return Err(format!(
                "{mechanism} needs a token endpoint in addition to sasl.jaas.config"
            ));
        }
        mechanism.judge(jaas)?;
        let option = |name| {
            jaas.option(name)
                .filter(|value| !value.is_empty())
                .ok_or_else(|| format!("sasl.jaas.config has no {name} for {mechanism}"))
        };
        let by_token = jaas
            .option("tokenauth")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let user = option("username")?;
        let password = option("password")?;
        Ok(ClientLogin::new(mechanism, user, password, by_token))
    }
}

impl Mechanism {
    /// Checks that `jaas` names this mechanism's login module.
    ///
    /// # Errors
    /// If it names another module.
    pub fn judge(self, jaas: &Jaas) -> Result<(), String> {
        jaas.check_module(self.name(), self.login_module())
    }
}

/// What a client logs in with, for any mechanism.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    /// A password or an OAuth client.
    Secret(ClientLogin),
    /// A keytab or a ticket cache.
    Kerberos(KerberosLogin),
}

impl Credentials {
    /// Returns the SASL name of the mechanism.
    pub fn mechanism(&self) -> &'static str {
        match self {
            Credentials::Secret(login) => login.mechanism.name(),
            Credentials::Kerberos(_) => GSSAPI,
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Credentials::Secret(login) => login.fmt(f),
            Credentials::Kerberos(login) => write!(f, "{login}"),
        }
    }
}

/// The client's state machine for one SASL exchange.
pub struct ClientExchange {
    password: String,
    state: State,
}

enum State {
    /// The PLAIN credentials were sent.
    SentPlain,
    SentFirst(ScramClient),
    SentProof(ScramProof),
    /// An OAUTHBEARER token was sent.
    SentToken,
    Finished,
}

impl ClientExchange {
    /// Starts an exchange and returns the first message. `random` seeds the SCRAM nonce and must be
    /// unpredictable.
    pub fn begin(login: &ClientLogin, random: [u8; 16]) -> (ClientExchange, Vec<u8>) {
        let user = &login.user;
        let password = login.password.clone();
        let (state, message) = match login.mechanism {
            Mechanism::Plain => (State::SentPlain, plain::message(user, &password)),
            // It needs a token; see `begin_with_token`.
            Mechanism::OauthBearer => (State::Finished, Vec::new()),
            Mechanism::Scram(mechanism) => {
                let nonce = new_nonce(random);
                let (client, first) = ScramClient::begin(mechanism, user, login.by_token, nonce);
                (State::SentFirst(client), first)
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
        (exchange, initial_response(token, &credentials.extensions))
    }

    /// Like [`ClientExchange::begin_with_token`], for a token that needs no extensions.
    #[doc(hidden)]
    pub fn begin_with_own_token(token: &str) -> (ClientExchange, Vec<u8>) {
        let exchange = ClientExchange {
            password: String::new(),
            state: State::SentToken,
        };
        (exchange, initial_response(token, &Default::default()))
    }

    /// Processes a challenge. Returns the next message, or `None` when authentication is complete.
    ///
    /// # Errors
    /// If the challenge is malformed or unexpected, or the broker's SCRAM signature is invalid.
    pub fn answer(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        match std::mem::replace(&mut self.state, State::Finished) {
            State::SentPlain => Ok(None),
            // A challenge is an error report. The broker fails the login once it is acknowledged (RFC 7628, 3.2.3).
            State::SentToken => Ok((!challenge.is_empty()).then(|| vec![1])),
            State::SentFirst(client) => {
                let (proof, message) = client.prove(challenge, &self.password)?;
                self.state = State::SentProof(proof);
                Ok(Some(message))
            }
            State::SentProof(proof) if proof.verify_server_final(challenge) => Ok(None),
            State::SentProof(_) => Err("the broker's SCRAM server signature is invalid".to_owned()),
            State::Finished => Err("the broker sent an unexpected SASL challenge".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ScramMechanism;

    #[test]
    fn login_is_read_from_jaas_and_debug_hides_the_password() {
        let read = |mechanism, text| ClientLogin::of(mechanism, &Jaas::parse(text).unwrap());
        let scram = Mechanism::Scram(ScramMechanism::Sha512);
        let token = r#"ScramLoginModule required username="id" password="hmac" tokenauth="true";"#;
        let login = read(scram, token).unwrap();
        assert_eq!(login, ClientLogin::new(scram, "id", "hmac", true));
        assert_eq!(format!("{login:?}"), "id by SCRAM-SHA-512");
        for (text, expected) in [
            (
                token,
                "names ScramLoginModule, but PLAIN requires PlainLoginModule",
            ),
            ("PlainLoginModule required username=a;", "has no password"),
            ("PlainLoginModule required password=a;", "has no username"),
        ] {
            let error = read(Mechanism::Plain, text).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
