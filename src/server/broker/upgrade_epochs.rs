//! Records the leader epochs with which a node's data came from Kafka or from an earlier release.
//! The share coordinator needs them to detect truncations below the states of that time.
//!
//! Invariant: the epochs are recorded once, before the node joins its quorum, so they precede every
//! election after its upgrade. A missing epoch can cause a redelivery, but never a skip.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use milena_coordination::share_state::truncation::UpgradeEpochs;
use milena_metadata::{Image, MetadataRecord};
use milena_quorum::raft::recovery::{RecoveryError, SurvivingLog};
use milena_storage::disk::Disk;
use milena_storage::own_file::OwnFile;
use milena_wire::CollectTree as _;
use milena_wire::model::{LeaderEpoch, SHARE_GROUP_STATE, TopicId, shown_path};

const FILE: OwnFile = OwnFile::UpgradeEpochs;

type Epochs = BTreeMap<TopicId, Vec<LeaderEpoch>>;

/// Returns the epochs in a metadata directory. The first start records them, from the metadata log
/// or from the records of an import.
pub(super) fn load(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    imported: &[MetadataRecord],
) -> UpgradeEpochs {
    let epochs = match FILE.parse(disk.as_ref(), directory, decode) {
        Ok(Some(epochs)) => epochs,
        Ok(None) => {
            // The start of the quorum reports an unreadable metadata log.
            let Ok(epochs) = current_epochs(disk, directory, imported) else {
                return UpgradeEpochs::default();
            };
            if let Err(error) = FILE.write(disk.as_ref(), directory, encode(&epochs).as_bytes()) {
                log::warn!(
                    "cannot write {}: {error}; the next start tries again",
                    shown_path(&FILE.path(directory))
                );
            }
            epochs
        }
        Err(error) => {
            log::warn!(
                "{error}; share groups of an earlier release may receive records again; replace it with an empty file to silence this warning, but do not delete it"
            );
            Epochs::new()
        }
    };
    UpgradeEpochs(Arc::new(epochs))
}

fn current_epochs(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    imported: &[MetadataRecord],
) -> Result<Epochs, RecoveryError> {
    let log = SurvivingLog::read(disk, directory)?;
    let image = log.map_or_else(|| Image::of_records(imported), |log| log.image);
    if image.topic(SHARE_GROUP_STATE).is_none() {
        return Ok(Epochs::new());
    }
    Ok(image
        .topics
        .values()
        .map(|topic| {
            let epochs = topic.partitions.iter().map(|it| it.leader_epoch);
            (topic.id, epochs.collect())
        })
        .collect_tree())
}

/// Returns one line per topic: its id, and the epoch of each partition.
fn encode(epochs: &Epochs) -> String {
    epochs
        .iter()
        .map(|(id, epochs)| {
            let epochs: Vec<String> = epochs.iter().map(|epoch| epoch.0.to_string()).collect();
            format!("{id} {}\n", epochs.join(" "))
        })
        .collect()
}

fn decode(text: &str) -> Result<Epochs, &'static str> {
    let epochs = text.lines().map(decode_line).collect::<Option<_>>();
    epochs.ok_or("a line is not a topic id with leader epochs")
}

fn decode_line(line: &str) -> Option<(TopicId, Vec<LeaderEpoch>)> {
    let mut words = line.split_whitespace();
    let id = words.next()?.parse().ok()?;
    let epochs = words.map(|word| word.parse().ok().map(LeaderEpoch));
    Some((id, epochs.collect::<Option<_>>()?))
}
