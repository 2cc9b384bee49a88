//! The web console: server-rendered pages for inspecting and managing a cluster.
//!
//! The node's HTTP server passes requests to [`Console::handle`]. The console reaches the cluster
//! through the clients of a [`Host`], so the brokers authorize its requests like any others.
//! Pages are built with `maud`, which escapes all text; this crate never bypasses the escaping.

#![warn(missing_docs)]

mod activity;
mod audit;
mod causes;
mod chart;
mod context;
mod cookies;
mod displayed;
mod error;
mod format;
mod guard;
mod history;
mod host;
mod layout;
mod login_throttle;
pub mod manual;
mod pages;
mod params;
mod proxy;
mod range_reader;
mod record_filter;
mod record_memory;
mod record_text;
#[cfg_attr(not(feature = "registry"), path = "no_registry.rs")]
mod registry;
mod response;
mod routes;
mod sampler;
mod scan;
mod sessions;
mod units;
mod widgets;

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use hyper::{Request, Response};
use tokio::sync::Semaphore;

use self::activity::Activity;
use self::context::ClientCache;
pub use self::guard::is_known_host;
pub use self::history::{Excerpt, History, Sample, Subject};
pub use self::login_throttle::LoginThrottle;
use self::record_memory::RecordMemory;
use self::sampler::Sampler;
use self::sessions::Sessions;
pub use host::{
    Caller, GroupLag, Host, IdentityProvider, ImpairedPartition, Impairment, LocalFuture, Login,
    NodeReport, Settings, SignOnError, TopicActivity, TopicLag, TopicSummary,
};
pub use response::Body;

/// The maximum size of a request body.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;
/// The maximum number of concurrent live tails and exports.
const STREAMS_MAX: usize = 8;
/// The maximum number of concurrent record searches.
const SCANS_MAX: usize = 4;

/// The console of one node. It must run on a thread with a tokio `LocalSet`.
#[derive(Clone)]
pub struct Console(Rc<State>);

struct State {
    host: Rc<dyn Host>,
    settings: Settings,
    sessions: RefCell<Sessions>,
    throttle: RefCell<LoginThrottle>,
    clients: RefCell<ClientCache>,
    activity: RefCell<Activity>,
    sampler: Sampler,
    streams: Arc<Semaphore>,
    scans: Semaphore,
    record_memory: RecordMemory,
    redrives: pages::redrive::Runs,
    #[cfg(feature = "registry")]
    codecs: Rc<milena_registry::client::CodecCache>,
}

impl Console {
    /// Creates a console. The caller must spawn [`Console::run`].
    pub fn new(host: Rc<dyn Host>, settings: Settings) -> Console {
        Console(Rc::new(State {
            host,
            settings,
            sessions: RefCell::default(),
            throttle: RefCell::default(),
            clients: RefCell::default(),
            activity: RefCell::default(),
            sampler: Sampler::default(),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            scans: Semaphore::new(SCANS_MAX),
            record_memory: RecordMemory::default(),
            redrives: Default::default(),
            #[cfg(feature = "registry")]
            codecs: Rc::new(milena_registry::client::CodecCache::new(
                registry::CACHE_BYTES_MAX,
            )),
        }))
    }

    /// Collects the brokers' reports while pages are requested, and renews sessions. Never returns.
    pub fn run(self) -> LocalFuture<'static, ()> {
        let state = self.0;
        Box::pin(async move {
            tokio::task::spawn_local(pages::single_sign_on::renew_sessions(Rc::clone(&state)));
            loop {
                state.sample_after_interval().await;
                state.clients.borrow_mut().expire(state.host.now());
            }
        })
    }

    /// Serves one request from the browser or proxy at `peer`.
    pub fn handle(&self, request: Request<Bytes>, peer: IpAddr) -> LocalFuture<'_, Response<Body>> {
        Box::pin(async move {
            let mut response = Box::pin(routes::serve(&self.0, &request, peer)).await;
            guard::add_security_headers(response.headers_mut());
            proxy::adapt(&self.0.settings.base_path, response)
        })
    }
}
