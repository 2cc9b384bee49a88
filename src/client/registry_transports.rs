//! The two ways to reach a schema registry: Milena's through the brokers, and any by its URL.
//!
//! Invariant: no message contains a URL, which may have a password.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::{Admin, ClientError};
use milena_net::Network;
use milena_net::http_client::{HttpClient, HttpError};
use milena_net::tls::{TlsError, TlsSettings};
use milena_registry::client::{self, Error, Response, Transport};
use milena_security::sasl::encode_base64;
use milena_wire::model::ErrorCode;

/// Carries the requests of a registry client over the connections to the brokers.
#[derive(Clone)]
pub struct BrokerTransport(pub Admin);

impl Transport for BrokerTransport {
    async fn send(&self, line: &str, body: &str, may_change: bool) -> client::Result<Response> {
        self.0
            .call_registry(line, body, may_change)
            .await
            .map_err(|error| match error {
                ClientError::Undecided(_) => Error::UnknownOutcome(error.to_string()),
                ClientError::Refused {
                    code: ErrorCode::UnsupportedVersion,
                    message,
                } => Error::Absent(message.unwrap_or_default()),
                _ => Error::Unavailable(format!("the schema registry is unavailable: {error}")),
            })
    }
}

/// Sends the requests of a registry client to the first of several URLs that responds.
pub struct HttpTransport {
    /// The option or key that has the URLs.
    option: &'static str,
    urls: Vec<String>,
    authorization: Option<String>,
    client: HttpClient,
}

impl HttpTransport {
    /// `setting` looks up `basic.auth.user.info`, `bearer.auth.token` and the `ssl.*` keys.
    ///
    /// # Errors
    /// If a TLS setting is invalid.
    pub fn new<'a>(
        option: &'static str,
        urls: &str,
        network: Arc<dyn Network>,
        setting: &dyn Fn(&str) -> Option<&'a str>,
    ) -> Result<HttpTransport, TlsError> {
        let basic = setting("basic.auth.user.info");
        let basic = basic.map(|it| format!("Basic {}", encode_base64(it.as_bytes())));
        let urls = urls
            .split(',')
            .map(|it| it.trim().trim_end_matches('/').to_owned());
        let tls = TlsSettings::read(|key| setting(key).map(str::to_owned))?;
        Ok(HttpTransport {
            option,
            urls: urls.collect(),
            authorization: basic.or(setting("bearer.auth.token").map(|it| format!("Bearer {it}"))),
            client: HttpClient { network, tls },
        })
    }
}

impl Transport for HttpTransport {
    async fn send(&self, line: &str, body: &str, may_change: bool) -> client::Result<Response> {
        let (method, target) = line.split_once(' ').unwrap_or_default();
        let mut failure = String::new();
        for url in &self.urls {
            let url = format!("{url}{target}");
            let error = match self
                .client
                .call(
                    method.parse().unwrap_or_default(),
                    &url,
                    self.authorization.clone(),
                    body.to_owned(),
                )
                .await
            {
                Ok(response) if response.status().is_success() => {
                    return Ok(Ok(response.into_body()));
                }
                Ok(response)
                    if serde_json::from_slice::<Value>(response.body())
                        .is_ok_and(|it| it["error_code"].is_u64()) =>
                {
                    return Ok(Err(response.into_body()));
                }
                // Proxies have their own error pages.
                Ok(response) => {
                    let message =
                        format!("{}: {}", self.option, HttpError::Status(response.status()));
                    return Ok(Err(
                        json!({ "error_code": response.status().as_u16(), "message": message })
                            .to_string()
                            .into(),
                    ));
                }
                Err(error) => error,
            };
            failure = format!("cannot use the schema registry of {}: {error}", self.option);
            if may_change
                && !matches!(
                    error,
                    HttpError::InvalidUrl | HttpError::Tls(_) | HttpError::Connect(_)
                )
            {
                return Err(Error::UnknownOutcome(failure));
            }
        }
        Err(Error::Unavailable(failure))
    }
}
