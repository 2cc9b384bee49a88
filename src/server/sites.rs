//! The HTTP services that act for users: the web console, the schema registry and the HTTP API.
//!
//! Each has a `server` of its own. They check credentials with `logins`, and the APIs admit their
//! callers through `access`.

#[cfg(any(test, feature = "registry"))]
mod access;
mod api;
mod console;
mod logins;
pub(crate) mod registry;
mod server;

use std::sync::Arc;

use self::server::HttpServer;
pub(crate) use self::server::{Ports, SiteError};
use crate::embedding::InProcess;
use crate::handles::{Handles, LoginRules};
use milena_api::registry_link::RegistryLink;
use milena_config::ServerConfig;

/// The sites of one broker.
pub(crate) struct Sites {
    pub api: HttpServer,
    pub console: HttpServer,
    pub registry: HttpServer,
    pub registry_link: Option<Arc<RegistryLink>>,
}

impl Sites {
    /// Loads the certificates of the enabled sites.
    pub(crate) fn load(config: &ServerConfig, ports: &Ports<'_>) -> Result<Sites, SiteError> {
        let registry = registry::load(config, ports)?;
        Ok(Sites {
            api: api::load(config, ports)?,
            console: console::load(config, ports)?,
            registry_link: registry::link(config, &registry),
            registry,
        })
    }

    /// Opens the ports and starts the threads.
    pub(crate) fn start(
        &mut self,
        config: &ServerConfig,
        handles: &Handles,
        mut logins: LoginRules,
        in_process: &Arc<InProcess>,
    ) {
        // The users of controller listeners cannot log in.
        let open = &config.listeners.open;
        logins
            .sasl
            .retain(|name, _| open.iter().any(|listener| listener.name == *name));
        #[cfg(any(test, feature = "registry"))]
        registry::service::start(&mut self.registry, config, handles, &logins);
        #[cfg(feature = "http-api")]
        api::service::start(&mut self.api, config, handles, &logins, in_process);
        console::start(&mut self.console, config, handles, &logins, in_process);
    }

    /// Waits for the threads to end. The broker's shutdown must have begun.
    pub(crate) async fn join(&mut self) {
        self.api.join().await;
        self.console.join().await;
        self.registry.join().await;
    }
}
