//! Executes the status requests of clients, which `api::node_status` has authorized.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::time::timeout;

use super::Reporter;
use crate::monitoring::BrokerView;
use milena_actors::log_dir::stray_removal::RemoveStrayError;
use milena_api::node_report::Refused;
use milena_storage::StorageError;
use milena_wire::model::deleted_topics::DeletedTopics;
use milena_wire::model::health::{StatusRequest, StrayDirectory};
use milena_wire::model::{ErrorCode, Uuid, shown, shown_path};

/// The timeout for listing or deleting directories. It is below the default request timeout.
const DISK_TIMEOUT: Duration = Duration::from_secs(25);

/// Returns the encoded response to a request.
pub(super) async fn execute(node: Reporter, request: StatusRequest) -> Result<Vec<u8>, Refused> {
    let unavailable = |reason| refused(ErrorCode::BrokerNotAvailable, reason);
    let view = node.view.load_full();
    let view = view.ok_or_else(|| unavailable("the broker is not running"))?;
    let busy = || unavailable("too many health checks are in progress");
    match request {
        StatusRequest::Staleness => encode(&node.staleness().await),
        StatusRequest::Health => encode(&node.cluster_health().await.ok_or_else(busy)?),
        StatusRequest::Versions => encode(&node.versions(&view).await.ok_or_else(busy)?),
        StatusRequest::ListStrays => encode(&list_strays(&view).await?),
        StatusRequest::ListDeletedTopics(name) => {
            encode(&list_deleted(&view, name.as_deref()).await?)
        }
        StatusRequest::RemoveStray(path) => encode(&remove_stray(&view, path.into()).await?),
        StatusRequest::StartScrub(topics) => {
            let image = view.image.load();
            if let Some(name) = topics.iter().find(|name| image.topic(name).is_none()) {
                let reason = format!("the topic {} does not exist", shown(name));
                return Err(refused(ErrorCode::UnknownTopicOrPartition, reason));
            }
            view.log_dirs.start_scrub(&image, view.broker, &topics);
            encode(&view.log_dirs.scrub_status())
        }
        StatusRequest::ScrubStatus => {
            let status = view.log_dirs.scrub_status();
            encode(
                &status.ok_or_else(|| unavailable("the broker has restarted; repeat the scrub"))?,
            )
        }
        StatusRequest::PlanElections(_)
        | StatusRequest::ExplainAccess(_)
        | StatusRequest::UndeleteTopic(_)
        | StatusRequest::PurgeTopic(_)
        | StatusRequest::WaitingRecords(_) => Err(refused(
            ErrorCode::InvalidRequest,
            "the request is not about this broker's status",
        )),
    }
}

async fn list_strays(view: &BrokerView) -> Result<Vec<StrayDirectory>, Refused> {
    let image = view.image.load_full();
    read_disks(view.log_dirs.list_strays(&image)).await
}

async fn list_deleted(view: &BrokerView, name: Option<&str>) -> Result<DeletedTopics, Refused> {
    let image = view.image.load_full();
    read_disks(
        view.log_dirs
            .list_deleted(&image, (&view.tables, view.broker), name),
    )
    .await
}

async fn read_disks<T>(read: impl Future<Output = Result<T, StorageError>>) -> Result<T, Refused> {
    timeout(DISK_TIMEOUT, read)
        .await
        .map_err(|_| refused(ErrorCode::RequestTimedOut, "a disk does not respond"))?
        .map_err(|error| refused(ErrorCode::KafkaStorageError, error))
}

async fn remove_stray(view: &BrokerView, path: PathBuf) -> Result<(), Refused> {
    let log_dirs = Arc::clone(&view.log_dirs);
    let image = view.image.load_full();
    let unique = Uuid::from_random((view.peers.random)());
    // A task, so that the removal continues after a timeout.
    let removal = milena_net::spawn(async move {
        log_dirs.remove_stray(&image, &path, unique).await?;
        let path = shown_path(&path);
        log::warn!("deleted the stray directory {path} at the request of an operator");
        Ok(())
    });
    match timeout(DISK_TIMEOUT, removal).await {
        Ok(Ok(Ok(()))) => Ok(()),
        Ok(Ok(Err(error @ RemoveStrayError::NotStray))) => {
            Err(refused(ErrorCode::InvalidRequest, error))
        }
        Ok(Ok(Err(error))) => Err(refused(ErrorCode::KafkaStorageError, error)),
        Ok(Err(_)) | Err(_) => Err(refused(
            ErrorCode::RequestTimedOut,
            "the directory is still being deleted",
        )),
    }
}

fn encode(response: &impl Serialize) -> Result<Vec<u8>, Refused> {
    serde_json::to_vec(response).map_err(|error| refused(ErrorCode::UnknownServerError, error))
}

fn refused(code: ErrorCode, reason: impl ToString) -> Refused {
    let reason = reason.to_string();
    Refused { code, reason }
}
