//! Starts and stops the writer of a node's audit log.

use std::thread::JoinHandle;
use std::time::Duration;

use super::{Environment, StartError, World};
use milena_config::ServerConfig;
use milena_telemetry::audit::{AuditFile, AuditLog, EventType, SUMMARY_INTERVAL};

/// How long a stopping node waits for the last lines.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Closes the log when it is dropped.
#[derive(Default)]
pub(super) struct AuditThread {
    pub(super) log: AuditLog,
    thread: Option<JoinHandle<()>>,
}

impl AuditThread {
    pub(super) fn start(
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
    ) -> Result<AuditThread, StartError> {
        let settings = config.audit();
        let types = Vec::from_iter(settings.events.iter().filter_map(|it| EventType::named(it)));
        if types.is_empty() {
            return Ok(AuditThread::default());
        }
        let file = settings.file.map(|path| AuditFile {
            path,
            bytes_max: settings.file_bytes,
            backups: settings.backups,
        });
        let clock = world.clock;
        let (log, mut writer) = AuditLog::new(
            config.node.id.0,
            types,
            file,
            &environment.metrics,
            move || clock.wall(),
        );
        if !world.threads.has_threads() {
            milena_net::spawn(async move {
                while writer.write_queued(true) {
                    tokio::time::sleep(SUMMARY_INTERVAL).await;
                }
            });
            return Ok(AuditThread { log, thread: None });
        }
        let thread = std::thread::Builder::new().name("milena-audit".to_owned());
        let thread = thread
            .spawn(move || writer.run())
            .map_err(StartError::Threads)?;
        Ok(AuditThread {
            log,
            thread: Some(thread),
        })
    }

    /// Waits for the remaining lines to be written.
    pub(super) async fn stop(&mut self) {
        self.log.close();
        let Some(thread) = self.thread.take() else {
            return;
        };
        let finished = async {
            while !thread.is_finished() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(STOP_TIMEOUT, finished).await.is_err() || thread.join().is_err() {
            log::warn!("the last events of the audit log could not be written");
        }
    }
}

impl Drop for AuditThread {
    fn drop(&mut self) {
        self.log.close();
    }
}
