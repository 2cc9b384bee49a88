//! With which keys the tokens of OAUTHBEARER are checked at a listener.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::Notify;

use milena_security::sasl::{BearerRules, Denied, Jwks, Login};

/// Kept up to date by whoever fetches them; shared by all connections.
#[derive(Debug, Default)]
pub struct TokenKeys {
    rules: BearerRules,
    keys: ArcSwap<Jwks>,
    missed: Notify,
}

impl TokenKeys {
    /// No keys yet: no signed token counts.
    pub fn new(rules: BearerRules) -> TokenKeys {
        TokenKeys {
            rules,
            ..TokenKeys::default()
        }
    }

    /// These keys count from now on, and no others.
    pub fn renew(&self, keys: Jwks) {
        self.keys.store(Arc::new(keys));
    }

    /// Whether tokens can be validated: the keys have been fetched, or none are needed.
    pub fn is_ready(&self) -> bool {
        self.rules.is_unsecured || **self.keys.load() != Jwks::default()
    }

    /// Waits until a token was signed by a key that is not there.
    pub async fn missed(&self) {
        self.missed.notified().await;
    }

    /// As whom a token's bearer comes in.
    pub(super) fn judge(&self, token: &str, now_ms: i64) -> Result<Login, Denied> {
        let judged = self.rules.judge(token, &self.keys.load(), now_ms);
        if judged == Err(Denied::UnknownKey) {
            self.missed.notify_one();
        }
        judged
    }
}
