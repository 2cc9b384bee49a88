//! Bootstraps SCRAM credentials, so that a new cluster has users that can authenticate.
//!
//! `milena storage format --add-scram` writes them to a file in the metadata directory. At startup
//! the node sends them to the controller and deletes the file. Invariant: an existing credential is
//! never overwritten.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use arc_swap::ArcSwap;

use crate::handles::Handles;
use milena_actors::control_plane::ControllerRequest;
use milena_config::ServerConfig;
use milena_metadata::Image;
use milena_metadata::controller::{Reply, Request, ScramChange};
use milena_net::Shutdown;
use milena_security::{ScramCredential, ScramMechanism};
use milena_storage::StorageError;
use milena_storage::disk::{Disk, OpenMode};
use milena_storage::log_dir::FIRST_USERS_FILE;

/// The maximum size of the file.
const FILE_BYTES_MAX: usize = 16 << 20;
/// The delay before retrying.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A user name with its mechanism and credential.
pub type BootstrapUser = (String, ScramMechanism, ScramCredential);

/// Writes the credentials for the next start, replacing any written before.
pub fn write(
    disk: &dyn Disk,
    metadata: &Path,
    users: Vec<BootstrapUser>,
) -> Result<(), StorageError> {
    let change = |(user, mechanism, credential)| ScramChange {
        user,
        mechanism,
        credential: Some(credential),
    };
    let changes: Vec<ScramChange> = users.into_iter().map(change).collect();
    let path = metadata.join(FIRST_USERS_FILE);
    let json = serde_json::to_vec(&changes)
        .map_err(|error| StorageError::corrupt(&path, error.to_string()))?;
    // Restrict the permissions of the temporary file before anything is written to it.
    let temporary = path.with_extension("json.tmp");
    disk.open(&temporary, OpenMode::Create)?;
    if let Err(error) = disk.keep_from_others(&temporary) {
        log::warn!("other users of this machine can read the bootstrap SCRAM credentials: {error}");
    }
    disk.write_file_atomically(&path, &json)
}

struct BootstrapUsers {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    image: Arc<ArcSwap<Image>>,
    controller: Recipient<ControllerRequest>,
}

/// Stores the credentials from the file, if there is one. After a failure, retries in the
/// background.
pub(crate) async fn store_at_startup(handles: &Handles, config: &ServerConfig) {
    let users = BootstrapUsers {
        disk: Arc::clone(&handles.disk),
        path: config.log_dirs.absolute_metadata().join(FIRST_USERS_FILE),
        image: Arc::clone(&handles.image),
        controller: handles.controller.clone(),
    };
    if let Err(reason) = users.store().await {
        log::warn!(
            "cannot store the SCRAM credentials of {} yet, retrying: {reason}",
            users.path.display()
        );
        let shutdown = handles.shutdown.clone();
        milena_net::spawn(users.retry(shutdown));
    }
}

impl BootstrapUsers {
    async fn retry(self, shutdown: Shutdown) {
        loop {
            tokio::select! {
                biased;
                () = shutdown.begun() => return,
                () = tokio::time::sleep(RETRY_INTERVAL) => {}
            }
            if self.store().await.is_ok() {
                return;
            }
        }
    }

    async fn store(&self) -> Result<(), String> {
        let message = |error: StorageError| error.to_string();
        if !self.disk.exists(&self.path).map_err(message)? {
            return Ok(());
        }
        let json = self
            .disk
            .read_file(&self.path, FILE_BYTES_MAX)
            .map_err(message)?;
        let changes: Vec<ScramChange> =
            serde_json::from_slice(&json).map_err(|error| error.to_string())?;
        let known = self.image.load_full();
        let is_new = |change: &ScramChange| {
            let key = (change.user.clone(), change.mechanism);
            !known.security.scram.contains_key(&key)
        };
        let changes: Vec<ScramChange> = changes.into_iter().filter(is_new).collect();
        let request = Request::AlterScramCredentials { changes };
        match self.controller.send(ControllerRequest(request)).await {
            Ok(Ok(Reply::AlterScramCredentials(results))) => {
                if let Some(refusal) = results.into_iter().find_map(Result::err) {
                    return Err(refusal.to_string());
                }
            }
            _ => return Err("the controller is unavailable".to_owned()),
        }
        self.disk.remove_file(&self.path).map_err(message)
    }
}
