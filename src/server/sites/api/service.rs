//! Connects the HTTP API to its broker. Invariant: a body is read only for an authenticated caller.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use crate::embedding::{BOOTSTRAP_SERVER, InProcess, InProcessNetwork};
use crate::handles::{Handles, LoginRules};
use crate::monitoring::Reporter;
use crate::sites::access::Access;
use crate::sites::server::HttpServer;
use milena_api::authorization::DenialLogging;
use milena_config::ServerConfig;
use milena_http::{Api, ApiError, Host, Memory, Parts};
use milena_metadata::EffectiveConfig;
use milena_net::http::{Head, Request, Response, Site, UnreadBody};
use milena_net::{LocalBoxFuture, Network};
use milena_security::acl::{AclOperation, ResourceType};
use milena_security::identity::Identity;
use milena_settings::key;
use milena_telemetry::audit::EventType;

pub(in crate::sites) fn start(
    server: &mut HttpServer,
    config: &ServerConfig,
    handles: &Handles,
    logins: &LoginRules,
    in_process: &Arc<InProcess>,
) {
    let request_bytes_max = config.limits.request_bytes_max;
    let decompressed_bytes_max =
        usize::try_from(config.limits.decompressed_bytes_max).unwrap_or(usize::MAX);
    let offset_metadata_bytes_max =
        EffectiveConfig::of_file(&config.tables()).read(key!("offset.metadata.max.bytes"));
    let Some(config) = config.http_api() else {
        return;
    };
    let memory = Memory::new(config.memory_bytes, config.connections_max);
    let options = memory.server_options();
    let shutdown = handles.shutdown.clone();
    let handles = handles.clone();
    let logins = logins.clone();
    let in_process = Arc::clone(in_process);
    let site = move |address| -> Rc<dyn Site> {
        log::info!(
            "the HTTP API is served at {}",
            config.endpoint.https.url(address)
        );
        let access = Rc::new(Access::new(
            super::NAMES,
            &config.endpoint,
            &handles,
            &logins,
        ));
        let audits_records =
            handles.audit.wants(EventType::Read) || handles.audit.wants(EventType::Write);
        let api = Api::new(Parts {
            host: Box::new(BrokerHost {
                access: Rc::clone(&access),
                in_process,
                reporter: handles.reporter,
            }),
            facts: handles.facts,
            image: handles.image,
            settings: handles.settings,
            registry: handles.registry,
            metrics: handles.metrics,
            shutdown: handles.shutdown,
            clock: handles.clock,
            time: handles.hold.majority_time().clone(),
            random: handles.random,
            memory,
            request_bytes_max,
            decompressed_bytes_max,
            offset_metadata_bytes_max,
            tracks_addresses: handles.authorization.is_some() || audits_records,
        });
        let service = Rc::new(Service { api, access });
        let maintained = Rc::clone(&service);
        milena_net::spawn(async move { maintained.api.maintain().await });
        service
    };
    server.start(options, shutdown, || site);
}

struct BrokerHost {
    access: Rc<Access>,
    in_process: Arc<InProcess>,
    reporter: Reporter,
}

impl Host for BrokerHost {
    fn permits(
        &self,
        caller: &Identity,
        operation: AclOperation,
        topic: &str,
        logging: DenialLogging,
    ) -> bool {
        self.access.permits(
            caller,
            operation,
            (ResourceType::Topic, topic),
            "HttpApi",
            logging,
        )
    }

    fn network(&self, identity: Identity) -> (Arc<dyn Network>, &'static str) {
        let in_process = Arc::clone(&self.in_process);
        (
            Arc::new(InProcessNetwork {
                in_process,
                identity,
            }),
            BOOTSTRAP_SERVER,
        )
    }

    fn staleness(&self) -> LocalBoxFuture<'_, Option<String>> {
        Box::pin(self.reporter.staleness())
    }
}

struct Service {
    api: Api,
    access: Rc<Access>,
}

impl Site for Service {
    fn reject_early(&self, head: &mut Head, peer: IpAddr) -> Option<Response> {
        match self.access.authenticate(head, peer) {
            Ok(caller) => {
                head.extensions.insert(caller);
                None
            }
            Err(rejection) => Some(
                self.api
                    .reject(ApiError::of_caller(rejection.status, rejection.message)),
            ),
        }
    }

    fn respond(&self, request: Request, _: IpAddr) -> LocalBoxFuture<'_, Response> {
        Box::pin(async move {
            let caller = request
                .extensions()
                .get()
                .expect("`reject_early` has added the caller");
            self.api.respond(caller, &request).await
        })
    }

    fn reject_body(&self, reason: UnreadBody) -> Response {
        self.api.reject_body(reason)
    }

    fn lacks_memory(&self) -> bool {
        self.api.lacks_memory()
    }
}
