//! The keys with which a listener validates OAUTHBEARER tokens.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::Notify;

use milena_security::identity::Groups;
use milena_security::sasl::{BearerRules, ClaimRules, Denied, Jwks, Login};

/// The current key set, shared by all connections and refreshed by a background task.
#[derive(Debug, Default)]
pub struct TokenKeys {
    rules: BearerRules,
    claims: ClaimRules,
    keys: ArcSwap<Jwks>,
    missed: Notify,
}

impl TokenKeys {
    /// Starts with no keys, so all signed tokens are rejected.
    pub fn new(rules: BearerRules, claims: ClaimRules) -> TokenKeys {
        TokenKeys {
            rules,
            claims,
            ..TokenKeys::default()
        }
    }

    /// Replaces the key set.
    pub fn renew(&self, keys: Jwks) {
        self.keys.store(Arc::new(keys));
    }

    /// Whether tokens can be validated: the keys have been fetched, or none are needed.
    pub fn is_ready(&self) -> bool {
        self.rules.is_unsecured || **self.keys.load() != Jwks::default()
    }

    /// Waits until a client presents a token signed with an unknown key.
    pub async fn missed(&self) {
        self.missed.notified().await;
    }

    /// Validates a token, and returns its bearer with the groups.
    pub fn validate(&self, token: &str, now_ms: i64) -> Result<(Login, Groups), Denied> {
        let result = self
            .rules
            .judge_with(&self.claims, token, &self.keys.load(), now_ms);
        result.inspect_err(|denied| self.note_denied(*denied))
    }

    /// Validates an OpenID Connect ID token, whose audience is the client that requested it.
    pub fn validate_id_token(
        &self,
        token: &str,
        client_id: &str,
        now_ms: i64,
    ) -> Result<(), Denied> {
        let result =
            self.rules
                .judge_id_token(&self.claims, (token, client_id), &self.keys.load(), now_ms);
        result.inspect_err(|denied| self.note_denied(*denied))
    }

    fn note_denied(&self, denied: Denied) {
        if denied == Denied::UnknownKey {
            self.missed.notify_one();
        }
    }
}
