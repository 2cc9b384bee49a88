//! The broker side of OAUTHBEARER (RFC 7628), in which the client presents a token signed by a
//! trusted issuer.
//!
//! Tokens are JWTs (RFC 7519). [`BearerRules`] specifies the required claims, and [`Jwks`] holds
//! the issuer's keys.

use serde_json::Value;

use super::base64::decode_url;
use super::claims::ClaimRules;
use super::jwks::{Jwks, Unverified};
use super::{Login, Refused};
use crate::Principal;
use crate::identity::Groups;

/// The error challenge for a rejected token (RFC 7628, section 3.2.2).
pub(super) const INVALID_TOKEN: &[u8] = br#"{"status":"invalid_token"}"#;

const OTHER_ISSUER: &str = "the token comes from another issuer";
const OTHER_AUDIENCE: &str = "the token is for another audience";
const NO_USER: &str = "the token names no user";
const WRONG_SIGNATURE: &str = "the token's signature is invalid";

/// The validation settings for tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BearerRules {
    /// `sasl.oauthbearer.expected.issuer`; `None` accepts any issuer.
    pub issuer: Option<String>,
    /// `sasl.oauthbearer.expected.audience`: a token must name one of them; empty accepts any
    /// audience.
    pub audiences: Vec<String>,
    /// `sasl.oauthbearer.clock.skew.seconds`.
    pub clock_skew_s: i64,
    /// `sasl.oauthbearer.sub.claim.name`: the claim that names the user.
    pub user_claim: String,
    /// Whether unsigned tokens are accepted instead of signed ones. For tests only.
    pub is_unsecured: bool,
}

/// The reason why a token is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Denied {
    /// The signing key is unknown; the issuer may have rotated its keys.
    UnknownKey,
    /// Any other reason, as a message that is safe to send to the client.
    Because(&'static str),
}

impl Denied {
    /// Returns the settings that an operator should check, if the reason does not name them.
    #[doc(hidden)]
    pub fn advice(self) -> Option<&'static str> {
        match self {
            Denied::Because(OTHER_ISSUER) => Some(
                "check sasl.oauthbearer.expected.issuer; Entra ID names another issuer in access tokens of version 1, so set requestedAccessTokenVersion to 2 in the manifest of the API",
            ),
            Denied::Because(OTHER_AUDIENCE) => {
                Some("check sasl.oauthbearer.expected.audience and milena.console.oidc.scope")
            }
            Denied::Because(NO_USER) => {
                Some("check sasl.oauthbearer.sub.claim.name and milena.console.oidc.scope")
            }
            Denied::UnknownKey | Denied::Because(WRONG_SIGNATURE) => Some(
                "check sasl.oauthbearer.jwks.endpoint.url, and that milena.console.oidc.scope requests a token for Kafka",
            ),
            Denied::Because(_) => None,
        }
    }
}

impl From<Denied> for Refused {
    fn from(denied: Denied) -> Refused {
        Refused::Message(match denied {
            Denied::UnknownKey => "the token is signed with an unknown key",
            Denied::Because(why) => why,
        })
    }
}

/// Parses the client's initial response into the token and the optional authorization id.
pub(super) fn read(message: &[u8]) -> Result<(&str, Option<&str>), Refused> {
    const MALFORMED: Refused = Refused::Message("malformed OAUTHBEARER message");
    let text = std::str::from_utf8(message).map_err(|_| MALFORMED)?;
    let (header, pairs) = text.split_once('\u{1}').ok_or(MALFORMED)?;
    let mut header = header.split(',');
    let binding = header.next();
    let user = header.next();
    if !matches!(binding, Some("n" | "y")) {
        return Err(MALFORMED);
    }
    let user = user.and_then(|user| user.strip_prefix("a="));
    let mut pairs = pairs.split('\u{1}').filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(key, _)| *key == "auth").ok_or(MALFORMED)?;
    let (scheme, token) = value.split_once(' ').ok_or(MALFORMED)?;
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err(MALFORMED);
    }
    Ok((token.trim(), user))
}

/// Decodes the header or the claims of a JWT.
pub(super) fn json(part: &str) -> Option<Value> {
    serde_json::from_slice(&decode_url(part.as_bytes())?).ok()
}

impl BearerRules {
    /// Validates a token at the wall-clock time `now_ms` and returns the login that it grants.
    ///
    /// # Errors
    /// If the token is malformed, or its signature or claims are invalid.
    pub fn judge(&self, token: &str, keys: &Jwks, now_ms: i64) -> Result<Login, Denied> {
        let judged = self.judge_with(&ClaimRules::default(), token, keys, now_ms);
        judged.map(|(login, _)| login)
    }

    /// Like [`BearerRules::judge`], with further rules. Also returns the token's groups.
    #[doc(hidden)]
    pub fn judge_with(
        &self,
        rules: &ClaimRules,
        token: &str,
        keys: &Jwks,
        now_ms: i64,
    ) -> Result<(Login, Groups), Denied> {
        let claims = self.verify(token, keys)?;
        let login = self.judge_claims(&claims, now_ms)?;
        rules.check_email(&claims, &self.user_claim)?;
        Ok((login, rules.judge(&claims)?))
    }

    /// Validates an OpenID Connect ID token, whose audience is the client that has requested it. The
    /// user and the required claims may be in the access token alone.
    #[doc(hidden)]
    pub fn judge_id_token(
        &self,
        rules: &ClaimRules,
        (token, client_id): (&str, &str),
        keys: &Jwks,
        now_ms: i64,
    ) -> Result<(), Denied> {
        let own = BearerRules {
            audiences: vec![client_id.to_owned()],
            user_claim: "sub".to_owned(),
            ..self.clone()
        };
        let claims = self.verify(token, keys)?;
        own.judge_claims(&claims, now_ms)?;
        rules.check_email(&claims, &self.user_claim)
    }

    /// Returns the claims of a token with a valid signature.
    fn verify(&self, token: &str, keys: &Jwks) -> Result<Value, Denied> {
        let no_token = Denied::Because("the token is not a valid JWT");
        let (signed, signature) = token.rsplit_once('.').ok_or(no_token)?;
        let (head, claims) = signed.split_once('.').ok_or(no_token)?;
        let head = json(head).ok_or(no_token)?;
        let claims = json(claims).ok_or(no_token)?;
        let algorithm = head.get("alg").and_then(Value::as_str).unwrap_or_default();
        if self.is_unsecured {
            if algorithm != "none" || !signature.is_empty() {
                return Err(Denied::Because(
                    "this listener accepts only unsigned tokens",
                ));
            }
        } else {
            let signature = decode_url(signature.as_bytes()).ok_or(no_token)?;
            let id = head.get("kid").and_then(Value::as_str);
            keys.verify(id, algorithm, signed.as_bytes(), &signature)
                .map_err(|why| match why {
                    Unverified::UnknownKey => Denied::UnknownKey,
                    Unverified::Wrong => Denied::Because(WRONG_SIGNATURE),
                })?;
        }
        Ok(claims)
    }

    fn judge_claims(&self, claims: &Value, now_ms: i64) -> Result<Login, Denied> {
        let because = |why| Err(Denied::Because(why));
        // Times are in seconds, possibly fractional.
        let time = |name| {
            claims
                .get(name)
                .and_then(Value::as_f64)
                .map(|time| (time * 1000.0) as i64)
        };
        let skew_ms = self.clock_skew_s.saturating_mul(1000);
        let Some(expires_ms) = time("exp") else {
            return because("the token has no valid exp claim");
        };
        if now_ms.saturating_sub(skew_ms) >= expires_ms {
            return because("the token has expired");
        }
        if !self.is_unsecured && time("iat").is_none() {
            return because("the token has no valid iat claim");
        }
        if time("nbf").is_some_and(|begins| begins > now_ms.saturating_add(skew_ms)) {
            return because("the token is not valid yet");
        }
        let issuer = claims.get("iss").and_then(Value::as_str);
        if self.issuer.is_some() && issuer != self.issuer.as_deref() {
            return because(OTHER_ISSUER);
        }
        let is_ours = |audience: &Value| {
            let audience = audience.as_str().unwrap_or_default();
            self.audiences.iter().any(|ours| ours == audience)
        };
        let is_for_us = match claims.get("aud") {
            Some(Value::Array(audiences)) => audiences.iter().any(is_ours),
            Some(audience) => is_ours(audience),
            None => false,
        };
        if !self.audiences.is_empty() && !is_for_us {
            return because(OTHER_AUDIENCE);
        }
        let user = claims.get(&self.user_claim).and_then(Value::as_str);
        match user.filter(|user| !user.is_empty()) {
            None => because(NO_USER),
            Some(user) => Ok(Login {
                principal: Principal::user(user),
                by_token: false,
                expires_ms: Some(expires_ms),
            }),
        }
    }
}

#[cfg(test)]
mod tests;
