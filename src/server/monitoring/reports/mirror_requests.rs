//! Passes the Mirrors requests of clients to the thread of mirrors, and reports on the mirrors to other
//! brokers.

use std::sync::Arc;

use crate::monitoring::BrokerView;
use milena_api::errors::ApiError;
use milena_mirror::{BrokerReport, MirrorError};
use milena_wire::model::mirror::{MirrorResponse, Operation};
use milena_wire::model::{ErrorCode, TopicPartition};

/// Returns the progress and the integrity of the mirror partitions that this broker leads.
pub(super) fn report(view: &BrokerView) -> BrokerReport {
    let image = view.image.load();
    let mut report = view.mirrors.report();
    report.add_integrity(|(topic_id, index)| {
        let name = TopicPartition::new(Arc::clone(&image.topic_by_id(&topic_id)?.name), index);
        view.log_dirs.is_intact(&name, topic_id)
    });
    report
}

pub(super) async fn execute(
    view: Option<Arc<BrokerView>>,
    operation: Operation,
) -> Result<MirrorResponse, ApiError> {
    let view = view.ok_or(ErrorCode::BrokerNotAvailable)?;
    let lists_all = operation == Operation::Describe { mirror: None };
    if lists_all && view.image.load().mirrors.by_name.is_empty() {
        return Ok(MirrorResponse::default());
    }
    let link = Arc::clone(&view.mirrors);
    drop(view);
    link.execute(operation).await.map_err(|error| {
        let code = match &error {
            MirrorError::Refused(refusal) => return refusal.into(),
            MirrorError::Undecided => ErrorCode::RequestTimedOut,
            MirrorError::Invalid(_) | MirrorError::OtherCluster { .. } => ErrorCode::InvalidRequest,
            _ => ErrorCode::BrokerNotAvailable,
        };
        ApiError::new(code, error.to_string())
    })
}
