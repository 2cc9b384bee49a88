//! Hands the metadata of a restored broker to a dedicated controller.
//!
//! The broker is restored as a cluster of its own. As in a quorum recovery, the controller then
//! becomes the only voter, and the broker is left to replicate the metadata from it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::RestoreError;
use milena_actors::runtime::clock::Clock;
use milena_config::ServerConfig;
use milena_quorum::raft::recovery::{SurvivingLog, backup_path, set_log_aside};
use milena_storage::StorageError;
use milena_storage::disk::{Disk, SystemDisk};
use milena_storage::log_dir::{MetaProperties, QUORUM_DIRECTORY, write_meta_properties};
use milena_wire::model::BrokerId;

/// The first voter of the restored cluster.
pub(crate) struct Controller {
    pub(crate) id: BrokerId,
    /// Receives the content of its metadata directory.
    pub(crate) directory: PathBuf,
    /// Empty if the broker's configuration does not name it.
    address: String,
}

impl Controller {
    /// Returns the controller with this id, or else the first voter in a broker's configuration.
    pub(super) fn of(
        config: &ServerConfig,
        directory: &Path,
        id: Option<BrokerId>,
    ) -> Result<Controller, RestoreError> {
        let voters = config.quorum_nodes()?.voters;
        let refuse = |reason: String| Err(RestoreError::ControllerId(reason));
        let Some(id) = id.or_else(|| voters.keys().next().copied()) else {
            return refuse("the configuration lists no voters".to_owned());
        };
        if id == config.node.id || !voters.is_empty() && !voters.contains_key(&id) {
            return refuse(format!("node {id} is not a voter"));
        }
        Ok(Controller {
            id,
            directory: std::path::absolute(directory)?,
            address: voters.get(&id).map(ToString::to_string).unwrap_or_default(),
        })
    }

    /// Moves the log in the stopped broker's metadata directory to this controller.
    pub(super) fn take_metadata(
        &self,
        metadata: &Path,
        cluster_id: &str,
    ) -> Result<(), RestoreError> {
        let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
        let log = SurvivingLog::read(&disk, metadata)?;
        let log = log.ok_or_else(|| StorageError::corrupt(metadata, "it has no metadata log"))?;
        let properties = MetaProperties {
            cluster_id: cluster_id.to_owned(),
            node_id: self.id,
            directory_id: None,
        };
        disk.create_dir_all(&self.directory.join(QUORUM_DIRECTORY))?;
        write_meta_properties(&*disk, &self.directory, &properties)?;
        log.recover(
            &disk,
            &self.directory,
            self.id,
            &self.address,
            Clock::system().wall(),
        )?;
        let obsolete = backup_path(&*disk, metadata)?;
        set_log_aside(&*disk, metadata, &obsolete)?;
        Ok(disk.remove_dir_all(&obsolete)?)
    }
}
