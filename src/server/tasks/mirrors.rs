//! Starts the thread of mirrors when the cluster first has a mirror, or a client requests one.
//!
//! Invariant: until then, mirrors have no thread, timer or connection.

use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

use actix::prelude::*;
use tokio::sync::{mpsc, watch};

use crate::embedding::{BOOTSTRAP_SERVER, InProcess, InProcessNetwork, local_identity};
use crate::handles::Handles;
use crate::monitoring::{ClusterReports, Query, Reporter, spawn_until};
use crate::threads::LocalThread;
use milena_actors::control_plane::MetadataChanged;
use milena_actors::runtime::placement::Placement;
use milena_api::authorization::mirror_principal;
use milena_config::ServerConfig;
use milena_metadata::{EffectiveConfig, Image};
use milena_mirror::{Call, CollectReports, MirrorLink, Outside, Parts, service};
use milena_settings::key;

pub(crate) struct Mirrors {
    pub(crate) link: Arc<MirrorLink>,
    images: watch::Receiver<Arc<Image>>,
    /// Held until [`start`].
    calls: Option<mpsc::Receiver<Call>>,
    thread: Arc<Mutex<Option<LocalThread>>>,
}

/// Passes each image to the mirrors, after the partitions have received it.
struct ImageForwarder(watch::Sender<Arc<Image>>);

impl Actor for ImageForwarder {
    type Context = Context<Self>;
}

impl Handler<MetadataChanged> for ImageForwarder {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, _: &mut Context<Self>) {
        self.0.send_replace(changed.image);
    }
}

impl Mirrors {
    /// Also returns the metadata listener.
    pub(crate) fn new(config: &ServerConfig) -> (Mirrors, Recipient<MetadataChanged>) {
        let memory =
            EffectiveConfig::of_file(&config.tables()).read(key!("milena.mirror.memory.bytes"));
        let (link, calls) = MirrorLink::new(memory);
        let (sender, images) = watch::channel(Arc::default());
        let mirrors = Mirrors {
            link,
            images,
            calls: Some(calls),
            thread: Arc::default(),
        };
        (mirrors, ImageForwarder(sender).start().recipient())
    }

    /// Waits for the thread, once the shutdown has begun.
    pub(crate) async fn join(&self) {
        let thread = self
            .thread
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(thread) = thread {
            thread.join().await;
        }
    }
}

pub(crate) fn start(
    handles: &Handles,
    config: &ServerConfig,
    mirrors: &mut Mirrors,
    places: Vec<Placement>,
    in_process: Arc<InProcess>,
) {
    let Some(calls) = mirrors.calls.take().filter(|_| handles.is_broker) else {
        return;
    };
    let tables = config.tables();
    let file = EffectiveConfig::of_file(&tables);
    let inside = InProcessNetwork {
        in_process,
        identity: local_identity(mirror_principal()),
    };
    let metrics = handles.metrics.clone();
    let parts = Parts {
        broker: config.node.id,
        cluster_id: handles.facts.cluster_id.clone(),
        outside: Outside {
            network: Arc::clone(&handles.outside),
            random: Arc::clone(&handles.random),
            clock: handles.clock,
            response_bytes_max: file.read(key!("socket.request.max.bytes")),
            keytabs: Some(file.list(key!("milena.mirror.kerberos.keytabs"))),
            aws_credentials: file.list(key!("milena.mirror.aws.credentials")),
        },
        tables,
        inside: (Arc::new(inside), BOOTSTRAP_SERVER),
        images: mirrors.images.clone(),
        controller: handles.controller.downgrade(),
        router: handles.routers.partitions.clone(),
        places,
        hold: handles.hold.clone(),
        problems: metrics.problems.clone(),
        audit: (handles.audit.clone(), mirror_principal().to_string()),
        on_panic: Arc::new(move |_| metrics.actor_panicked("mirror fetcher")),
        link: Arc::clone(&mirrors.link),
    };
    let reporter = handles.reporter.clone();
    let shutdown = handles.shutdown.clone();
    let thread = Arc::clone(&mirrors.thread);
    let is_simulated = handles.is_simulated;
    spawn_until(&handles.shutdown, async move {
        let mut images = parts.images.clone();
        tokio::select! {
            biased;
            Ok(_) = images.wait_for(|image| !image.mirrors.by_name.is_empty()) => {}
            () = parts.link.wanted.notified() => {}
        }
        let run = move || {
            Box::pin(async move {
                tokio::select! {
                    biased;
                    () = shutdown.begun() => {}
                    () = service::run(parts, calls, collect_reports(reporter)) => {}
                }
            }) as _
        };
        let started = LocalThread::spawn("mirror", is_simulated, Box::new(run));
        *thread.lock().unwrap_or_else(PoisonError::into_inner) = started;
    });
}

fn collect_reports(reporter: Reporter) -> CollectReports {
    let reports = Rc::new(ClusterReports::new(reporter));
    Box::new(move || {
        let reports = Rc::clone(&reports);
        Box::pin(async move {
            let all = reports.collect(&Query::Mirrors).await.into_iter();
            all.filter_map(|(broker, report)| Some((broker, report?.mirrors)))
                .collect()
        })
    })
}
