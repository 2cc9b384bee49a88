//! The state machines of both sides, from the point where the ticket has been sent.
//!
//! If the client has asked for it, the broker first proves its identity, and the client
//! acknowledges that. The broker then offers its security layers in a signed message, and the
//! client chooses one in another.

use super::{KerberosError, NameRules};
use crate::Principal;
use crate::sasl::{Login, Step};

/// The bit for "no security layer", and a buffer size of 0.
const NO_LAYER: [u8; 4] = [1, 0, 0, 0];

/// The keys that a ticket has established.
pub trait SecurityContext: Send {
    /// On the client, verifies the broker's proof of its identity.
    fn complete(&mut self, reply: &[u8]) -> Result<(), KerberosError>;
    /// Signs a message.
    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, KerberosError>;
    /// Verifies a signed message and returns its content.
    fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, KerberosError>;
}

/// A client's ticket that the broker has verified.
pub struct AcceptedTicket {
    /// The keys.
    pub context: Box<dyn SecurityContext>,
    /// The broker's proof of its identity, or empty if the client needs none.
    pub reply: Vec<u8>,
    /// The client's principal, with its realm.
    pub client: String,
    /// The broker's default realm, if it has one.
    pub default_realm: Option<String>,
}

/// The broker's side.
pub struct KerberosServer {
    context: Box<dyn SecurityContext>,
    user: Principal,
    has_offered: bool,
}

impl KerberosServer {
    /// Maps the client to a user, and returns the first challenge.
    pub fn begin(
        ticket: AcceptedTicket,
        rules: &NameRules,
    ) -> Result<(KerberosServer, Vec<u8>), KerberosError> {
        let user = rules.user(&ticket.client, ticket.default_realm.as_deref())?;
        let mut server = KerberosServer {
            context: ticket.context,
            user: Principal::user(user),
            has_offered: false,
        };
        let challenge = if ticket.reply.is_empty() {
            server.offer()?
        } else {
            ticket.reply
        };
        Ok((server, challenge))
    }

    /// The user that the ticket names.
    pub fn user(&self) -> &Principal {
        &self.user
    }

    fn offer(&mut self) -> Result<Vec<u8>, KerberosError> {
        self.has_offered = true;
        self.context.wrap(&NO_LAYER)
    }

    /// Processes a client message.
    pub fn answer(&mut self, message: &[u8]) -> Result<Step, KerberosError> {
        if !self.has_offered {
            if !message.is_empty() {
                return KerberosError::rejected(
                    "the client sent data in place of an acknowledgement",
                );
            }
            return self.offer().map(Step::Challenge);
        }
        let choice = self.context.unwrap(message)?;
        // An authorization id may follow. As in Kafka it has no effect, because only the ticket names
        // the user. Python's clients put the service's name there.
        if !matches!(choice[..], [1, _, _, _, ..]) {
            return KerberosError::rejected(
                "the client requires a security layer; use SASL_SSL for encryption",
            );
        }
        Ok(Step::Done(
            Vec::new(),
            Login::of(self.user.name.to_string()),
        ))
    }
}

/// The client's side. It requires mutual authentication.
pub struct KerberosClient {
    context: Box<dyn SecurityContext>,
    expects: Expected,
}

enum Expected {
    Proof,
    Offer,
    Success,
}

impl KerberosClient {
    /// Continues after the ticket of `context` has been sent.
    pub fn new(context: Box<dyn SecurityContext>) -> KerberosClient {
        KerberosClient {
            context,
            expects: Expected::Proof,
        }
    }

    /// Processes a challenge. Returns the next message, or `None` when the login is complete.
    pub fn answer(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, KerberosError> {
        match self.expects {
            Expected::Proof => {
                self.context.complete(challenge)?;
                self.expects = Expected::Offer;
                Ok(Some(Vec::new()))
            }
            Expected::Offer => {
                if !matches!(self.context.unwrap(challenge)?[..], [layers, _, _, _] if layers & 1 != 0)
                {
                    return KerberosError::rejected("the broker requires a security layer");
                }
                self.expects = Expected::Success;
                self.context.wrap(&NO_LAYER).map(Some)
            }
            Expected::Success => Ok(None),
        }
    }
}

#[cfg(any(test, feature = "test-support"))]
impl AcceptedTicket {
    /// Returns a ticket of the realm `TEST` whose keys sign a message by prefixing `signed `, and
    /// accept the proof `proof`.
    pub fn without_cryptography(client: &str, reply: &[u8]) -> AcceptedTicket {
        struct Prefix;
        impl SecurityContext for Prefix {
            fn complete(&mut self, reply: &[u8]) -> Result<(), KerberosError> {
                self.unwrap(if reply == b"proof" { b"signed " } else { b"" })
                    .map(drop)
            }

            fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, KerberosError> {
                Ok([b"signed ", message].concat())
            }

            fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, KerberosError> {
                match token.strip_prefix(b"signed ") {
                    Some(message) => Ok(message.to_vec()),
                    None => KerberosError::rejected("the signature is invalid"),
                }
            }
        }
        AcceptedTicket {
            context: Box::new(Prefix),
            reply: reply.to_vec(),
            client: client.to_owned(),
            default_realm: Some("TEST".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(reply: &[u8]) -> (KerberosServer, Vec<u8>) {
        let ticket = AcceptedTicket::without_cryptography("alice/laptop@TEST", reply);
        KerberosServer::begin(ticket, &NameRules::read("DEFAULT").unwrap()).unwrap()
    }

    fn client() -> KerberosClient {
        KerberosClient::new(AcceptedTicket::without_cryptography("", b"").context)
    }

    #[test]
    fn both_sides_complete_a_mutual_login() {
        let (mut server, proof) = server(b"proof");
        let mut client = client();
        let acknowledgement = client.answer(&proof).unwrap().unwrap();
        let Ok(Step::Challenge(offer)) = server.answer(&acknowledgement) else {
            panic!("no offer");
        };
        let choice = client.answer(&offer).unwrap().unwrap();
        let Ok(Step::Done(last, login)) = server.answer(&choice) else {
            panic!("no login");
        };
        assert_eq!(login, Login::of("alice".to_owned()));
        assert_eq!(client.answer(&last), Ok(None));
    }

    #[test]
    fn the_choice_must_be_signed_and_without_a_layer_and_cannot_change_the_user() {
        let cases: [(&[u8], bool); 7] = [
            (b"signed \x01\0\0\0", true),
            (b"signed \x01\x01\0\0alice/laptop@TEST", true),
            (b"signed \x01\0\0\0admin", true),
            (b"signed \x04\0\0\0", false),
            (b"signed \x01", false),
            (b"\x01\0\0\0", false),
            (b"", false),
        ];
        for (choice, is_accepted) in cases {
            let (mut server, offer) = server(b"");
            assert_eq!(offer, b"signed \x01\0\0\0");
            let is_alice = matches!(server.answer(choice), Ok(Step::Done(_, login)) if &*login.principal.name == "alice");
            assert_eq!(is_alice, is_accepted, "{choice:?}");
        }
        assert!(server(b"proof").0.answer(b"signed \x01\0\0\0").is_err());
    }

    #[test]
    fn the_client_requires_the_proof_and_an_offer_without_a_layer() {
        assert!(client().answer(b"").is_err());
        let mut client = client();
        client.answer(b"proof").unwrap();
        assert!(client.answer(b"signed \x06\0\0\0").is_err());
    }
}
