//! Users of SCRAM that a node brings along, so that somebody can log in to a new cluster.
//!
//! `milena storage format --add-scram` leaves them in a file beside the metadata; the first start has the controller
//! store them, and deletes it. Invariant: a user whom the cluster knows already keeps his password.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use arc_swap::ArcSwap;

use super::running::Running;
use super::{Environment, ServerConfig};
use milena_actors::quorum::controller::AskController;
use milena_metadata::Image;
use milena_metadata::controller::{Reply, Request, ScramChange};
use milena_net::Shutdown;
use milena_security::{ScramCredential, ScramMechanism};
use milena_storage::StorageError;
use milena_storage::disk::{Disk, OpenMode};
use milena_storage::log_dir::FIRST_USERS_FILE;

/// No such file is longer.
const FILE_BYTES_MAX: usize = 16 << 20;
/// How long until it is tried again.
const PAUSE: Duration = Duration::from_secs(1);

/// A user, by what, and what was made of his password.
pub(crate) type FirstUser = (String, ScramMechanism, ScramCredential);

/// Leaves users for the next start, instead of those that were left before.
pub(crate) fn leave(
    disk: &dyn Disk,
    metadata: &Path,
    users: Vec<FirstUser>,
) -> Result<(), StorageError> {
    let change = |(user, mechanism, credential)| ScramChange {
        user,
        mechanism,
        credential: Some(credential),
    };
    let changes: Vec<ScramChange> = users.into_iter().map(change).collect();
    let path = metadata.join(FIRST_USERS_FILE);
    let json = serde_json::to_vec(&changes);
    let json = json.map_err(|error| StorageError::corrupt(&path, error.to_string()))?;
    // The file that is written and renamed has its mode before it has a byte.
    let beside = path.with_extension("json.tmp");
    disk.open(&beside, OpenMode::Create)?;
    if let Err(error) = disk.keep_from_others(&beside) {
        log::warn!("other users of this machine can read the first users' credentials: {error}");
    }
    disk.write_file_atomically(&path, &json)
}

struct FirstUsers {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    image: Arc<ArcSwap<Image>>,
    controller: Recipient<AskController>,
}

/// Has the cluster take over what was left. Whoever cannot be stored yet is tried again while the node runs.
pub(super) async fn take_over(running: &Running, config: &ServerConfig, environment: &Environment) {
    let users = FirstUsers {
        disk: Arc::clone(&environment.disk),
        path: config.log_dirs.absolute_metadata().join(FIRST_USERS_FILE),
        image: Arc::clone(&running.image),
        controller: running.quorum.controller.clone(),
    };
    if let Err(reason) = users.store().await {
        log::warn!("{} waits: {reason}", users.path.display());
        let shutdown = running.shutdown.clone();
        actix_rt::spawn(users.store_later(shutdown));
    }
}

impl FirstUsers {
    async fn store_later(self, shutdown: Shutdown) {
        loop {
            tokio::select! {
                biased;
                () = shutdown.begun() => return,
                () = tokio::time::sleep(PAUSE) => {}
            }
            if self.store().await.is_ok() {
                return;
            }
        }
    }

    /// The error is a sentence.
    async fn store(&self) -> Result<(), String> {
        let sentence = |error: StorageError| error.to_string();
        if !self.disk.exists(&self.path).map_err(sentence)? {
            return Ok(());
        }
        let json = self.disk.read_file(&self.path, FILE_BYTES_MAX);
        let changes: Vec<ScramChange> =
            serde_json::from_slice(&json.map_err(sentence)?).map_err(|error| error.to_string())?;
        let known = self.image.load_full();
        let is_new = |change: &ScramChange| {
            let key = (change.user.clone(), change.mechanism);
            !known.security.scram.contains_key(&key)
        };
        let changes: Vec<ScramChange> = changes.into_iter().filter(is_new).collect();
        let request = Request::AlterScramCredentials { changes };
        match self.controller.send(AskController(request)).await {
            Ok(Ok(Reply::AlterScramCredentials(results))) => {
                if let Some(refusal) = results.into_iter().find_map(Result::err) {
                    return Err(refusal.to_string());
                }
            }
            _ => return Err("the controller does not answer".to_owned()),
        }
        self.disk.remove_file(&self.path).map_err(sentence)
    }
}
