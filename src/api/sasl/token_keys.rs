//! The keys with which a listener validates OAUTHBEARER tokens.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::Notify;

use milena_security::sasl::{BearerRules, Denied, Jwks, Login};

/// The current key set, shared by all connections and refreshed by a background task.
#[derive(Debug, Default)]
pub struct TokenKeys {
    rules: BearerRules,
    keys: ArcSwap<Jwks>,
    missed: Notify,
}

impl TokenKeys {
    /// Starts with no keys, so all signed tokens are rejected.
    pub fn new(rules: BearerRules) -> TokenKeys {
        TokenKeys {
            rules,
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

    /// Validates a token and returns the identity of its bearer.
    pub fn validate(&self, token: &str, now_ms: i64) -> Result<Login, Denied> {
        self.validate_with(&self.rules, token, now_ms)
    }

    /// Validates an OpenID Connect ID token, whose audience is the client that requested it.
    pub fn validate_id_token(
        &self,
        token: &str,
        client_id: &str,
        now_ms: i64,
    ) -> Result<Login, Denied> {
        let rules = BearerRules {
            audiences: vec![client_id.to_owned()],
            user_claim: "sub".to_owned(),
            ..self.rules.clone()
        };
        self.validate_with(&rules, token, now_ms)
    }

    fn validate_with(
        &self,
        rules: &BearerRules,
        token: &str,
        now_ms: i64,
    ) -> Result<Login, Denied> {
        let result = rules.judge(token, &self.keys.load(), now_ms);
        if result == Err(Denied::UnknownKey) {
            self.missed.notify_one();
        }
        result
    }
}
