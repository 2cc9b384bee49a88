//! Connects a command to a schema registry: by default to Milena's through the brokers, or to any
//! other by its URL.
//!
//! Invariant: no message contains a URL, which may have a password.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use serde_json::{Value, json};

use crate::client_properties::{last_value, properties_of};
use crate::session::Session;
use milena_console::BrokerTransport;
use milena_net::SystemNetwork;
use milena_net::http_client::{HttpClient, HttpError};
use milena_net::tls::TlsSettings;
use milena_registry::client::{self, Client, Error, Response, Transport};
use milena_security::sasl::encode_base64;

pub(super) type Registry = Client<Connection>;

#[derive(Debug, Args)]
pub(super) struct RegistryArguments {
    /// Use the schema registry at this URL, instead of reaching Milena's through the brokers
    // A global option must not have the id of the broker's flag --registry.
    #[arg(
        long = "registry",
        value_name = "URL",
        global = true,
        help_heading = "Client options"
    )]
    registry_url: Option<String>,
    /// Properties file for --registry: basic.auth.user.info, bearer.auth.token and ssl.*
    #[arg(
        long,
        value_name = "FILE",
        global = true,
        help_heading = "Client options"
    )]
    registry_config: Option<PathBuf>,
}

impl RegistryArguments {
    pub(super) fn has_url(&self) -> bool {
        self.registry_url.is_some()
    }

    pub(super) fn connect(&self, session: &Session) -> Result<Registry, String> {
        match (&self.registry_url, self.registry_config.as_deref()) {
            (Some(urls), config) => at("--registry", urls, config),
            (None, None) => Ok(Client(Connection::Brokers(BrokerTransport(
                session.admin.clone(),
            )))),
            (None, Some(_)) => Err("--registry-config needs --registry".to_owned()),
        }
    }
}

/// Returns the registry at the comma-separated URLs of an option.
pub(super) fn at(
    option: &'static str,
    urls: &str,
    config: Option<&Path>,
) -> Result<Registry, String> {
    let settings = properties_of(config, &[])?;
    let get = |key: &str| {
        last_value(&settings, &format!("schema.registry.{key}")).or(last_value(&settings, key))
    };
    let basic =
        get("basic.auth.user.info").map(|it| format!("Basic {}", encode_base64(it.as_bytes())));
    Ok(Client(Connection::Http(Box::new(Http {
        option,
        urls: urls
            .split(',')
            .map(|it| it.trim().trim_end_matches('/').to_owned())
            .collect(),
        authorization: basic.or(get("bearer.auth.token").map(|it| format!("Bearer {it}"))),
        client: HttpClient {
            network: Arc::new(SystemNetwork),
            tls: TlsSettings::read(|key| get(key).map(str::to_owned))
                .map_err(|error| error.to_string())?,
        },
    }))))
}

pub(super) enum Connection {
    Brokers(BrokerTransport),
    Http(Box<Http>),
}

pub(super) struct Http {
    option: &'static str,
    urls: Vec<String>,
    authorization: Option<String>,
    client: HttpClient,
}

impl Transport for Connection {
    async fn send(&self, line: &str, body: &str, may_change: bool) -> client::Result<Response> {
        match self {
            Connection::Brokers(brokers) => brokers.send(line, body, may_change).await,
            Connection::Http(http) => Box::pin(http.send(line, body, may_change)).await,
        }
    }
}

impl Transport for Http {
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
