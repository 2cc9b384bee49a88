//! Gets the token of a Google Cloud instance's service account from the metadata service.
//!
//! `object_store` has such a provider, but prefers the gcloud login in `$HOME` to it, and does not
//! export it. Invariant: no file is read.

use std::sync::Arc;
use std::time::Duration;

use object_store::CredentialProvider;
use object_store::client::{HttpClient, HttpRequestBody};
use object_store::gcp::GcpCredential;
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::time::Instant;

const DEFAULT_HOST: &str = "169.254.169.254";
const TOKEN_PATH: &str = "/computeMetadata/v1/instance/service-accounts/default/token";
/// A token is renewed this long before it expires. The service issues a new one only in the last
/// five minutes.
const RENEWAL_MARGIN: Duration = Duration::from_secs(4 * 60);

type Cause = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug)]
pub(super) struct InstanceTokens {
    client: HttpClient,
    url: String,
    /// The last token and the time to renew it. The lock lets one caller fetch for all.
    cached: Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

#[derive(Deserialize)]
struct TokenResponse {
    access_token: String,
    expires_in: u32,
}

impl InstanceTokens {
    /// `host` replaces the address of the metadata service.
    pub(super) fn new(client: HttpClient, host: Option<&str>) -> InstanceTokens {
        InstanceTokens {
            client,
            url: format!("http://{}{TOKEN_PATH}", host.unwrap_or(DEFAULT_HOST)),
            cached: Mutex::default(),
        }
    }

    async fn fetch(&self) -> Result<TokenResponse, Cause> {
        let request = hyper::Request::get(&self.url)
            .header("Metadata-Flavor", "Google")
            .body(HttpRequestBody::empty())?;
        let response = self.client.execute(request).await?;
        if !response.status().is_success() {
            return Err(format!("the status is {}", response.status()).into());
        }
        let body = response.into_body().bytes().await?;
        Ok(serde_json::from_slice(&body)?)
    }
}

#[async_trait::async_trait]
impl CredentialProvider for InstanceTokens {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let mut cached = self.cached.lock().await;
        if let Some((token, renew_at)) = &*cached
            && Instant::now() < *renew_at
        {
            return Ok(Arc::clone(token));
        }
        let failed = |cause| object_store::Error::Generic {
            store: "GCS",
            source: format!("cannot get a token from {}: {cause}", self.url).into(),
        };
        let response = self.fetch().await.map_err(failed)?;
        let lifetime = Duration::from_secs(response.expires_in.into());
        let renew_at = Instant::now() + lifetime.saturating_sub(RENEWAL_MARGIN);
        let token = Arc::new(GcpCredential {
            bearer: response.access_token,
        });
        *cached = Some((Arc::clone(&token), renew_at));
        Ok(token)
    }
}
