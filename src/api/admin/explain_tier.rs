//! Describes a partition's remote tier, and this broker's failures to use it, for `milena why`.

use milena_telemetry::tier_metrics::{TierGauge, TierOperation, TierStatus};
use milena_wire::model::{BrokerId, RemoteLog};

/// Describes the committed state of the tier.
pub(super) fn describe_contents(remote: &RemoteLog) -> String {
    if !remote.has_records() {
        return "tiered storage has no records".to_owned();
    }
    format!(
        "tiered storage has offsets {} to {} (segments: {}, bytes: {})",
        remote.log_start,
        remote.end.0 - 1,
        remote.segments,
        remote.size_bytes
    )
}

/// Describes the operations whose last attempt failed. Returns `None` if there are none.
pub(super) fn describe_failures(broker: BrokerId, status: &TierStatus) -> Option<String> {
    let describe = |(operation, error): (&TierOperation, &String)| match operation {
        TierOperation::Copy => {
            let lag = status.get(TierGauge::CopyLagBytes);
            format!("it cannot upload, and keeps {lag} bytes that wait for upload: {error}")
        }
        TierOperation::Fetch => format!("it cannot read: {error}"),
        TierOperation::Delete => format!("it cannot delete expired segments: {error}"),
        TierOperation::BuildAuxState => format!("its replica cannot catch up: {error}"),
    };
    let failures: Vec<String> = status.failures.iter().map(describe).collect();
    (!failures.is_empty()).then(|| format!("{broker}: {}", failures.join("; ")))
}
