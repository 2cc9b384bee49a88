//! SCRAM (RFC 5802, RFC 7677): mutual authentication with a password that is never sent in
//! replayable form.
//!
//! Kafka's extension `tokenauth=true` marks the user name as a delegation token id. As in Kafka,
//! channel binding is not supported.

use std::num::NonZeroU32;

use ring::digest::{SHA256, digest};
use ring::hmac;

use super::{Refused, base64};
use crate::{ScramCredential, ScramMechanism};

/// The minimum iteration count of a stored credential (Kafka's `ScramMechanism`).
pub const ITERATIONS_MIN: i32 = 4096;
/// The maximum iteration count of a stored credential.
pub const ITERATIONS_MAX: i32 = 16_384;
/// The highest iteration count that a client accepts from a server.
const SERVER_ITERATIONS_MAX: u32 = 1_000_000;
/// Kafka's extension for delegation tokens.
const TOKEN: &str = "tokenauth=true";

const MALFORMED: Refused = Refused::Message("malformed SCRAM message");

/// Derives a salt from random bytes, in the format of Kafka's tools: a 130-bit number in base 36.
pub fn new_salt(random: [u8; 16]) -> Vec<u8> {
    let mut number = [0; 17];
    number.copy_from_slice(&digest(&SHA256, &random).as_ref()[..17]);
    number[0] &= 0b11;
    let mut digits = Vec::new();
    while number != [0; 17] {
        let mut rest = 0_u16;
        for byte in &mut number {
            let part = rest << 8 | u16::from(*byte);
            *byte = (part / 36) as u8;
            rest = part % 36;
        }
        digits.push(rest as u8 + if rest < 10 { b'0' } else { b'a' - 10 });
    }
    digits.reverse();
    digits
}

/// Derives a printable nonce from random bytes.
pub(super) fn new_nonce(random: [u8; 16]) -> String {
    new_salt(random).into_iter().map(char::from).collect()
}

/// Returns a decoy credential for an unknown user. Its salt is stable for each name and, without
/// `secret`, indistinguishable from a real one.
pub fn decoy_credential(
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

/// Compares two secrets in constant time.
fn constant_time_eq(one: &[u8], other: &[u8]) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, b"compare");
    hmac::verify(&key, one, hmac::sign(&key, other).as_ref()).is_ok()
}

/// Returns the value of the attribute `name` in `part`, such as `r=…`.
fn attribute(part: Option<&str>, name: char) -> Result<&str, Refused> {
    part.and_then(|part| part.strip_prefix(name)?.strip_prefix('='))
        .filter(|value| !value.is_empty())
        .ok_or(MALFORMED)
}

fn escape_name(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

fn unescape_name(written: &str) -> Result<String, Refused> {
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

/// The parsed `client-first-message`.
#[derive(Debug)]
pub(super) struct ClientFirst {
    /// The user name or delegation token id.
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
        let binding = halves.next();
        if !matches!(binding, Some("n" | "y")) {
            return Err(Refused::Message("SCRAM channel binding is not supported"));
        }
        let other = halves.next().ok_or(MALFORMED)?;
        let bare = halves.next().ok_or(MALFORMED)?;
        let mut parts = bare.split(',');
        let user = unescape_name(attribute(parts.next(), 'n')?)?;
        let nonce = attribute(parts.next(), 'r')?.to_owned();
        if !other.is_empty() && unescape_name(attribute(Some(other), 'a')?)? != user {
            return Err(Refused::Message(
                "the authorization id must match the user name",
            ));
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

/// The server's state while it waits for the `client-final-message`.
pub(super) struct ScramServer {
    mechanism: ScramMechanism,
    credential: ScramCredential,
    first: ClientFirst,
    nonce: String,
    challenge: String,
}

impl ScramServer {
    /// Returns the server's state and the `server-first-message`.
    pub(super) fn begin(
        mechanism: ScramMechanism,
        first: ClientFirst,
        credential: ScramCredential,
        nonce: &str,
    ) -> (ScramServer, Vec<u8>) {
        let nonce = format!("{}{nonce}", first.nonce);
        let salt = base64::encode(&credential.salt);
        let challenge = format!("r={nonce},s={salt},i={}", credential.iterations);
        let first_message = challenge.clone().into_bytes();
        let server = ScramServer {
            mechanism,
            credential,
            first,
            nonce,
            challenge,
        };
        (server, first_message)
    }

    /// Verifies the client's proof and returns the `server-final-message`.
    pub(super) fn finish(self, message: &[u8]) -> Result<Vec<u8>, Refused> {
        let text = std::str::from_utf8(message).map_err(|_| MALFORMED)?;
        let (without_proof, proof) = text.rsplit_once(",p=").ok_or(MALFORMED)?;
        let mut parts = without_proof.split(',');
        let header = base64::decode(attribute(parts.next(), 'c')?.as_bytes());
        let nonce = attribute(parts.next(), 'r')?;
        // Older librdkafka releases repeat their part of the nonce, and Kafka accepts that.
        let is_ours = nonce.ends_with(&self.nonce);
        if header.as_deref() != Some(self.first.header.as_bytes()) || !is_ours {
            return Err(MALFORMED);
        }
        let proof = base64::decode(proof.as_bytes()).ok_or(MALFORMED)?;
        let mechanism = self.mechanism;
        let credential = &self.credential;
        let exchange = format!("{},{},{without_proof}", self.first.bare, self.challenge);
        let signature = mechanism.hmac(&credential.stored_key, exchange.as_bytes());
        if proof.len() != mechanism.hash_bytes() {
            return Err(MALFORMED);
        }
        let client_key = xor(&proof, signature.as_ref());
        let stored_key = mechanism.hash(&client_key);
        if !constant_time_eq(stored_key.as_ref(), &credential.stored_key) {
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

/// The client's state while it waits for the `server-first-message`.
pub(super) struct ScramClient {
    mechanism: ScramMechanism,
    nonce: String,
    bare: String,
}

/// The client's state while it waits for the server's signature.
pub(super) struct ScramProof {
    signature: Vec<u8>,
}

impl ScramClient {
    /// Returns the client's state and the `client-first-message`.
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
        let bare = format!("n={},r={nonce}{extension}", escape_name(user));
        let first_message = format!("n,,{bare}").into_bytes();
        let client = ScramClient {
            mechanism,
            nonce,
            bare,
        };
        (client, first_message)
    }

    /// Processes the `server-first-message` and returns the `client-final-message` with the proof.
    pub(super) fn prove(
        self,
        challenge: &[u8],
        password: &str,
    ) -> Result<(ScramProof, Vec<u8>), String> {
        let wrong = |why: &str| format!("invalid SCRAM challenge from the broker: {why}");
        let challenge = std::str::from_utf8(challenge).map_err(|_| wrong("it is not UTF-8"))?;
        let mut parts = challenge.split(',');
        let mut next =
            |name| attribute(parts.next(), name).map_err(|_| wrong("an attribute is missing"));
        let nonce = next('r')?;
        let salt = next('s')?;
        let iterations = next('i')?;
        let is_ours = nonce.len() > self.nonce.len() && nonce.starts_with(&self.nonce);
        let salt = base64::decode(salt.as_bytes())
            .filter(|_| is_ours)
            .ok_or_else(|| wrong("the nonce or the salt is invalid"))?;
        // A proof with few iterations would make the password easy to brute-force.
        let allowed = ITERATIONS_MIN.unsigned_abs()..=SERVER_ITERATIONS_MAX;
        let iterations = iterations
            .parse::<NonZeroU32>()
            .ok()
            .filter(|count| allowed.contains(&count.get()))
            .ok_or_else(|| wrong("the iteration count is out of range"))?;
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
    /// Whether `message` has the expected server signature, which proves that the server has the
    /// credential.
    pub(super) fn verify_server_final(&self, message: &[u8]) -> bool {
        let signature = message.strip_prefix(b"v=").and_then(base64::decode);
        signature.is_some_and(|signature| constant_time_eq(&signature, &self.signature))
    }
}
