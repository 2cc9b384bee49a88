//! Connects a command to a schema registry: by default to Milena's through the brokers, or to any
//! other by its URL.
//!
//! Invariant: no message contains a URL, which may have a password.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;

use crate::client_properties::{last_value, properties_of};
use crate::session::Session;
use milena_client::registry_transports::{BrokerTransport, HttpTransport};
use milena_net::SystemNetwork;
use milena_registry::client::{self, Client, Response, Transport};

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
    let transport = HttpTransport::new(option, urls, Arc::new(SystemNetwork), &get);
    Ok(Client(Connection::Http(Box::new(
        transport.map_err(|error| error.to_string())?,
    ))))
}

pub(super) enum Connection {
    Brokers(BrokerTransport),
    Http(Box<HttpTransport>),
}

impl Transport for Connection {
    async fn send(&self, line: &str, body: &str, may_change: bool) -> client::Result<Response> {
        match self {
            Connection::Brokers(brokers) => brokers.send(line, body, may_change).await,
            Connection::Http(http) => Box::pin(http.send(line, body, may_change)).await,
        }
    }
}
