//! Contacts the other brokers while a directory of this one is full.
//!
//! They apply retention, which followers cannot do themselves. They also report their own full
//! directories, so that replicas hand over their work only to brokers that have space.

use std::sync::Arc;
use std::time::Duration;

use super::{BrokerView, Reporter, Stage};
use milena_metadata::health::DirectoryState;

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the future is dropped.
pub(super) async fn run(reporter: Reporter, view: Arc<BrokerView>) {
    while reporter.health.stage() != Stage::Serving {
        tokio::time::sleep(INTERVAL / 10).await;
    }
    // The first sample of the forecast precedes the first records.
    view.directories().await;
    loop {
        let mut full = Vec::new();
        if view
            .log_dirs
            .all()
            .iter()
            .any(|it| it.device.rejects_writes(view.clock.now()))
        {
            let statuses = reporter
                .request_space(view.other_brokers())
                .await
                .unwrap_or_default();
            let directories = statuses.into_values().flat_map(|it| it.directories);
            full = directories
                .filter(|it| it.state == DirectoryState::Full)
                .filter_map(|it| it.id?.parse().ok())
                .collect();
        }
        view.log_dirs.set_full_elsewhere(full);
        tokio::time::sleep(INTERVAL).await;
    }
}
