//! The authorizer and the audit log, which all listeners of a node share.

use std::sync::Arc;

use arc_swap::ArcSwap;

use super::audit_log::AuditThread;
use super::{Environment, StartError, World};
use milena_api::authorization::Authorization;
use milena_config::ServerConfig;
use milena_metadata::Image;

pub(super) struct Guards {
    /// The host program's authorizer, else the configured one, if any.
    pub(super) authorization: Option<Arc<Authorization>>,
    pub(super) audit: AuditThread,
}

impl Guards {
    pub(super) fn start(
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
        image: &Arc<ArcSwap<Image>>,
    ) -> Result<Guards, StartError> {
        let of_host = environment.authorizer.clone().map(Authorization::of_host);
        let of_acls = |authorizer| Authorization::of_acls(authorizer, Arc::clone(image));
        let authorization = of_host.or_else(|| config.authorizer.clone().map(of_acls));
        Ok(Guards {
            authorization: authorization.map(Arc::new),
            audit: AuditThread::start(config, environment, world)?,
        })
    }
}
