//! SCRAM (RFC 5802, RFC 7677): client and server prove to each other that they know a password, and say nothing of
//! it that could be used again.
//!
//! Kafka marks with an extension, `tokenauth=true`, that the name is that of a delegation token. Channel binding is
//! not there, as in Kafka.

use std::num::NonZeroU32;

use ring::digest::{SHA256, digest};
use ring::hmac;

use super::{Refused, base64};
use crate::{ScramCredential, ScramMechanism};

/// How often a password is hashed, at least and at most, when it is set (`ScramMechanism`).
pub const ITERATIONS_MIN: i32 = 4096;
/// See [`ITERATIONS_MIN`].
pub const ITERATIONS_MAX: i32 = 16_384;
/// What a client does for a server at most, whoever that is.
const SERVER_ITERATIONS_MAX: u32 = 1_000_000;
/// The extension of Kafka.
const TOKEN: &str = "tokenauth=true";

const MALFORMED: Refused = Refused::Message("this is no message of SCRAM");

/// A salt made of random bytes, as Kafka's tools make one: 130 bits in small letters and digits.
pub fn new_salt(random: [u8; 16]) -> Vec<u8> {
    let mut number = [0; 17];
    number.copy_from_slice(&digest(&SHA256, &random).as_ref()[..17]);
    number[0] &= 0b11;
    let mut letters = Vec::new();
    while number != [0; 17] {
        let mut rest = 0_u16;
        for byte in &mut number {
            let part = rest << 8 | u16::from(*byte);
            (*byte, rest) = ((part / 36) as u8, part % 36);
        }
        letters.push(rest as u8 + if rest < 10 { b'0' } else { b'a' - 10 });
    }
    letters.reverse();
    letters
}

/// Letters that nobody can foresee.
pub(super) fn new_nonce(random: [u8; 16]) -> String {
    new_salt(random).into_iter().map(char::from).collect()
}

/// What is told of a user whom nobody knows: always the same, and like that of others. Whoever knows the secret
/// can tell the difference.
pub fn made_up(
    mechanism: ScramMechanism,
    secret: &[u8],
    user: &str,
    iterations: i32,
) -> ScramCredential {
    let tag = mechanism.hmac(secret, user.as_bytes());
    let (seed, _) = tag.as_ref().split_first_chunk().unwrap_or((&[0; 16], &[]));
    ScramCredential {
        salt: new_salt(*seed),
        stored_key: vec![0; mechanism.hash_bytes()],
        server_key: vec![0; mechanism.hash_bytes()],
        iterations,
    }
}

/// Whether two secrets are the same, in a time that does not tell how far they are.
fn are_same(one: &[u8], other: &[u8]) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, b"compare");
    hmac::verify(&key, one, hmac::sign(&key, other).as_ref()).is_ok()
}

/// The value of the attribute with which a part begins: `r=…`.
fn attribute(part: Option<&str>, name: char) -> Result<&str, Refused> {
    let value = part.and_then(|part| part.strip_prefix(name)?.strip_prefix('='));
    value.filter(|value| !value.is_empty()).ok_or(MALFORMED)
}

fn write_name(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

fn read_name(written: &str) -> Result<String, Refused> {
    let mut parts = written.split('=');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (letter, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return Err(MALFORMED),
        };
        name.push(letter);
        name.push_str(rest);
    }
    Ok(name)
}

/// What a client says first.
#[derive(Debug)]
pub(super) struct ClientFirst {
    /// Who he is, or which token he has.
    pub(super) user: String,
    pub(super) by_token: bool,
    header: String,
    bare: String,
    nonce: String,
}

impl ClientFirst {
    pub(super) fn read(message: &[u8]) -> Result<ClientFirst, Refused> {
        let text = std::str::from_utf8(message).map_err(|_| MALFORMED)?;
        let mut halves = text.splitn(3, ',');
        let (binding, other, bare) = (halves.next(), halves.next(), halves.next());
        if !matches!(binding, Some("n" | "y")) {
            return Err(Refused::Message("channel binding is not there"));
        }
        let (other, bare) = (other.ok_or(MALFORMED)?, bare.ok_or(MALFORMED)?);
        let mut parts = bare.split(',');
        let user = read_name(attribute(parts.next(), 'n')?)?;
        let nonce = attribute(parts.next(), 'r')?.to_owned();
        if !other.is_empty() && read_name(attribute(Some(other), 'a')?)? != user {
            return Err(Refused::Message("nobody may log in as somebody else"));
        }
        Ok(ClientFirst {
            by_token: parts.any(|extension| extension.eq_ignore_ascii_case(TOKEN)),
            header: text[..text.len() - bare.len()].to_owned(),
            bare: bare.to_owned(),
            user,
            nonce,
        })
    }
}

/// A server that has heard who a client says he is.
pub(super) struct ScramServer {
    mechanism: ScramMechanism,
    credential: ScramCredential,
    first: ClientFirst,
    nonce: String,
    challenge: String,
}

impl ScramServer {
    /// Gives the server, and what it says.
    pub(super) fn begin(
        mechanism: ScramMechanism,
        first: ClientFirst,
        credential: ScramCredential,
        nonce: &str,
    ) -> (ScramServer, Vec<u8>) {
        let nonce = format!("{}{nonce}", first.nonce);
        let salt = base64::encode(&credential.salt);
        let challenge = format!("r={nonce},s={salt},i={}", credential.iterations);
        let said = challenge.clone().into_bytes();
        let server = ScramServer {
            mechanism,
            credential,
            first,
            nonce,
            challenge,
        };
        (server, said)
    }

    /// Judges the proof, and gives that of the server.
    pub(super) fn finish(self, message: &[u8]) -> Result<Vec<u8>, Refused> {
        let text = std::str::from_utf8(message).map_err(|_| MALFORMED)?;
        let (without_proof, proof) = text.rsplit_once(",p=").ok_or(MALFORMED)?;
        let mut parts = without_proof.split(',');
        let header = base64::decode(attribute(parts.next(), 'c')?.as_bytes());
        let nonce = attribute(parts.next(), 'r')?;
        // Older releases of librdkafka say their own part of the nonce twice, and Kafka lets them.
        let is_ours = nonce.ends_with(&self.nonce);
        if header.as_deref() != Some(self.first.header.as_bytes()) || !is_ours {
            return Err(MALFORMED);
        }
        let proof = base64::decode(proof.as_bytes()).ok_or(MALFORMED)?;
        let (mechanism, credential) = (self.mechanism, &self.credential);
        let exchange = format!("{},{},{without_proof}", self.first.bare, self.challenge);
        let signature = mechanism.hmac(&credential.stored_key, exchange.as_bytes());
        if proof.len() != mechanism.hash_bytes() {
            return Err(MALFORMED);
        }
        let client_key = xor(&proof, signature.as_ref());
        let stored_key = mechanism.hash(&client_key);
        if !are_same(stored_key.as_ref(), &credential.stored_key) {
            return Err(Refused::Credentials);
        }
        let signature = mechanism.hmac(&credential.server_key, exchange.as_bytes());
        Ok(format!("v={}", base64::encode(signature.as_ref())).into_bytes())
    }
}

fn xor(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter()
        .zip(other)
        .map(|(one, other)| one ^ other)
        .collect()
}

/// A client that has said who he is.
pub(super) struct ScramClient {
    mechanism: ScramMechanism,
    nonce: String,
    bare: String,
}

/// A client that has proved it, and waits for the server to do the same.
pub(super) struct ScramProof {
    signature: Vec<u8>,
}

impl ScramClient {
    /// Gives the client, and what it says.
    pub(super) fn begin(
        mechanism: ScramMechanism,
        user: &str,
        by_token: bool,
        nonce: String,
    ) -> (ScramClient, Vec<u8>) {
        let extension = if by_token {
            format!(",{TOKEN}")
        } else {
            String::new()
        };
        let bare = format!("n={},r={nonce}{extension}", write_name(user));
        let said = format!("n,,{bare}").into_bytes();
        let client = ScramClient {
            mechanism,
            nonce,
            bare,
        };
        (client, said)
    }

    /// Gives the proof for what the server wants. The error is a sentence.
    pub(super) fn prove(
        self,
        challenge: &[u8],
        password: &str,
    ) -> Result<(ScramProof, Vec<u8>), String> {
        let wrong = |why: &str| format!("the broker's answer is not that of SCRAM: {why}");
        let challenge = std::str::from_utf8(challenge).map_err(|_| wrong("it is no text"))?;
        let mut parts = challenge.split(',');
        let mut next = |name| attribute(parts.next(), name).map_err(|_| wrong("a part is missing"));
        let (nonce, salt, iterations) = (next('r')?, next('s')?, next('i')?);
        let is_ours = nonce.len() > self.nonce.len() && nonce.starts_with(&self.nonce);
        let salt = base64::decode(salt.as_bytes()).filter(|_| is_ours);
        let salt = salt.ok_or_else(|| wrong("it belongs to another question"))?;
        let iterations: Option<NonZeroU32> = iterations.parse().ok();
        // What a proof of few gives away could be tried out quickly.
        let allowed = ITERATIONS_MIN.unsigned_abs()..=SERVER_ITERATIONS_MAX;
        let iterations = iterations.filter(|times| allowed.contains(&times.get()));
        let iterations =
            iterations.ok_or_else(|| wrong("it wants too few iterations, or too many"))?;
        let mechanism = self.mechanism;
        let salted = mechanism.salted_password(password, &salt, iterations);
        let client_key = mechanism.hmac(&salted, b"Client Key");
        let stored_key = mechanism.hash(client_key.as_ref());
        let without_proof = format!("c=biws,r={nonce}");
        let exchange = format!("{},{challenge},{without_proof}", self.bare);
        let signature = mechanism.hmac(stored_key.as_ref(), exchange.as_bytes());
        let proof = base64::encode(&xor(client_key.as_ref(), signature.as_ref()));
        let server_key = mechanism.hmac(&salted, b"Server Key");
        let signature = mechanism.hmac(server_key.as_ref(), exchange.as_bytes());
        let proved = ScramProof {
            signature: signature.as_ref().to_vec(),
        };
        Ok((proved, format!("{without_proof},p={proof}").into_bytes()))
    }
}

impl ScramProof {
    /// Whether the server knows the password, too.
    pub(super) fn is_answered_by(&self, message: &[u8]) -> bool {
        let signature = message.strip_prefix(b"v=").and_then(base64::decode);
        signature.is_some_and(|signature| are_same(&signature, &self.signature))
    }
}
