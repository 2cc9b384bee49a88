//! Fetches the keys with which an OAuth issuer signs its tokens, at startup and periodically.
//!
//! Invariants: the previous keys stay in use when a refresh fails, and other mechanisms are served
//! without any keys.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use milena_api::sasl::TokenKeys;
use milena_config::{JwksSource, Listener as ListenerConfig, ServerConfig};
use milena_net::http_client::HttpClient;
use milena_net::{Network, Shutdown};
use milena_security::redaction::redact_url;
use milena_security::sasl::Jwks;
use milena_storage::disk::Disk;
use milena_telemetry::problems::Problems;
use milena_wire::model::health::{Kind, Problem, Severity};

/// The shortest time between two fetches caused by an unknown key id, which any client can send.
pub(crate) const MISSED_PAUSE: Duration = Duration::from_secs(10);
/// Shorter failures are left to the retries.
const FAILURE_TIME_MAX: Duration = Duration::from_secs(5);
/// The largest file of keys.
const FILE_BYTES_MAX: usize = 1 << 20;

/// Starts fetching, until `shutdown`, the keys of those `listeners` that accept tokens.
pub(crate) fn begin(
    config: &ServerConfig,
    listeners: &[ListenerConfig],
    (disk, problems): (&Arc<dyn Disk>, &Problems),
    network: &Arc<dyn Network>,
    shutdown: &Shutdown,
) -> BTreeMap<String, Arc<TokenKeys>> {
    let mut all = BTreeMap::new();
    for listener in listeners {
        let Some((rules, source)) = config.sasl.bearers.get(&listener.name) else {
            continue;
        };
        let keys = Arc::new(TokenKeys::new(
            rules.clone(),
            config.claim_rules(&listener.name),
        ));
        all.insert(listener.name.clone(), Arc::clone(&keys));
        let Some(source) = source else { continue };
        let fetcher = Fetcher {
            source: source.clone(),
            listener: listener.name.clone(),
            problems: problems.clone(),
            disk: Arc::clone(disk),
            network: Arc::clone(network),
            keys,
        };
        let shutdown = shutdown.clone();
        milena_net::spawn(async move {
            tokio::select! {
                biased;
                () = shutdown.begun() => {}
                () = fetcher.run() => {}
            }
        });
    }
    all
}

struct Fetcher {
    source: JwksSource,
    listener: String,
    problems: Problems,
    disk: Arc<dyn Disk>,
    network: Arc<dyn Network>,
    keys: Arc<TokenKeys>,
}

impl Fetcher {
    async fn run(self) {
        loop {
            self.fetch_with_retries().await;
            let missed = async {
                tokio::time::sleep(MISSED_PAUSE).await;
                self.keys.missed().await;
            };
            let refresh = Duration::from_millis(self.source.refresh_ms);
            // The timeout is the regular refresh.
            let _ = tokio::time::timeout(refresh, missed).await;
        }
    }

    async fn fetch_with_retries(&self) {
        let url = redact_url(&self.source.url);
        let (mut pause, pause_max) = self.source.backoff_ms;
        let mut has_failed = false;
        let mut alarm = self.problems.alarm();
        loop {
            match self.read().await.and_then(|json| Jwks::read(&json)) {
                Ok(keys) => {
                    if has_failed {
                        log::info!("fetched the OAUTHBEARER keys from {url}");
                    }
                    return self.keys.renew(keys);
                }
                Err(reason) => {
                    if !has_failed {
                        log::warn!(
                            "cannot fetch the OAUTHBEARER keys from {url}, retrying: {reason}"
                        );
                    }
                    let message = format!(
                        "tokens with a new signing key are refused, because the keys cannot be fetched from {url}: {reason}"
                    );
                    let advice = "repair the issuer, or correct sasl.oauthbearer.jwks.endpoint.url";
                    let problem = Problem::new(Severity::Warning, Kind::TokenKeys, message, advice);
                    alarm.raise_after(FAILURE_TIME_MAX, problem.about(&self.listener));
                }
            }
            has_failed = true;
            tokio::time::sleep(Duration::from_millis(pause)).await;
            pause = pause.saturating_mul(2).min(pause_max).max(1);
        }
    }

    async fn read(&self) -> Result<Vec<u8>, String> {
        let url = &self.source.url;
        if let Some(path) = url.strip_prefix("file:") {
            let path = path.strip_prefix("//").unwrap_or(path);
            let read = self.disk.read_file(Path::new(path), FILE_BYTES_MAX);
            return read.map_err(|error| error.to_string());
        }
        let client = HttpClient {
            network: Arc::clone(&self.network),
            tls: self.source.tls.clone().unwrap_or_default(),
        };
        client.get(url).await.map_err(|error| error.to_string())
    }
}
