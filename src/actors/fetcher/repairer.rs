//! Repairs corrupt log ranges by fetching the same batches from another replica.
//!
//! Each log directory has one [`Repairer`], which its scrubber wakes. It fetches as a consumer, so
//! it gets only committed records and can use any ISR member. It repairs one range at a time and
//! retries with exponential backoff. A partition without another replica is skipped.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::{Bytes, BytesMut};

use super::error::FollowError;
use super::requests;
use crate::log::repair::Repair;
use crate::log_dir::LogDir;
use crate::log_dir::open_logs::OpenLog;
use crate::partition::messages::PartitionKey;
use milena_metadata::Image;
use milena_net::Network;
use milena_net::connector::{Connector, ConnectorOptions, PeerCheck, Random};
use milena_storage::Damage;
use milena_wire::model::{BrokerId, ClusterId, Offset, TopicPartition};
use milena_wire::record::batches;

/// The initial and the maximum backoff. The initial one lets startup end and the scrubber finish a
/// segment.
const BACKOFFS: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(3600)];
/// The largest range that is repaired, because it is held in memory.
const REPAIR_BYTES_MAX: u64 = 128 << 20;

/// The dependencies of a [`Repairer`].
#[derive(Clone)]
pub struct RepairerParts {
    pub broker: BrokerId,
    /// The cluster that other brokers must belong to.
    pub cluster_id: ClusterId,
    /// The name of the inter-broker listener.
    pub listener: Arc<str>,
    /// The newest metadata.
    pub image: Arc<ArcSwap<Image>>,
    pub network: Arc<dyn Network>,
    /// Provides the jitter for the reconnect backoff.
    pub random: Random,
    /// The request timeout.
    pub timeout: Duration,
}

/// The background task that repairs the logs of one directory.
pub struct Repairer {
    dir: Arc<LogDir>,
    parts: RepairerParts,
}

impl Repairer {
    pub fn new(dir: Arc<LogDir>, parts: RepairerParts) -> Repairer {
        Repairer { dir, parts }
    }

    /// Runs until the future is dropped.
    pub(super) async fn run(self) {
        let [first, longest] = BACKOFFS;
        let mut backoff = first;
        loop {
            tokio::time::sleep(backoff).await;
            if self.repair_all().await {
                tokio::select! {
                    biased;
                    () = self.dir.logs.damaged() => backoff = first,
                    () = tokio::time::sleep(backoff) => backoff = (backoff * 2).min(longest),
                }
            } else {
                self.dir.logs.damaged().await;
                backoff = first;
            }
        }
    }

    /// Tries to repair all known ranges. Returns whether any is left for a retry.
    async fn repair_all(&self) -> bool {
        let mut is_left = false;
        for (name, ranges) in self.dir.logs.known_damages() {
            if self.is_only_replica(&name) {
                continue;
            }
            let others = self.others(&name);
            for damage in ranges {
                is_left |= !self.repair(&name, &damage, &others).await;
            }
        }
        is_left
    }

    /// Whether the partition has only one replica. `false` if it is not in the metadata yet.
    fn is_only_replica(&self, name: &TopicPartition) -> bool {
        let image = self.parts.image.load();
        let topic = image.topic(&name.topic);
        let partition = topic.and_then(|topic| topic.partition(name.partition));
        partition.is_some_and(|partition| partition.replicas.len() == 1)
    }

    /// Returns the other unfenced ISR members, with the leader first.
    fn others(&self, name: &TopicPartition) -> Vec<(PartitionKey, BrokerId, (String, u16))> {
        let image = self.parts.image.load();
        let Some(topic) = image.topic(&name.topic) else {
            return Vec::new();
        };
        let Some(partition) = topic.partition(name.partition) else {
            return Vec::new();
        };
        let mut others = partition.isr.to_vec();
        others.sort_by_key(|broker| *broker != partition.leader);
        others
            .into_iter()
            .filter(|id| *id != self.parts.broker)
            .filter_map(|id| {
                let broker = image.brokers.get(&id).filter(|broker| !broker.fenced)?;
                let endpoint = broker.endpoint(&self.parts.listener)?;
                let key = (topic.id, name.partition);
                Some((key, id, (endpoint.host.clone(), endpoint.port)))
            })
            .collect()
    }

    async fn repair(
        &self,
        name: &TopicPartition,
        damage: &Damage,
        others: &[(PartitionKey, BrokerId, (String, u16))],
    ) -> bool {
        let Some(OpenLog { reader, actor, .. }) = self.dir.logs.open_log(name) else {
            return false;
        };
        for (key, id, (host, port)) in others {
            let found = match self.fetch_range(*key, damage, *id, (host, *port)).await {
                Ok(found) => found,
                Err(why) => {
                    log::info!("{name}: could not fetch the corrupt range from broker {id}: {why}");
                    continue;
                }
            };
            let damage = damage.clone();
            let suspect = reader.suspect_of(&damage);
            let repair = Repair {
                damage,
                batches: found,
            };
            match actor.send(repair).await {
                Ok(Ok(true)) => {
                    log::warn!("{name}: repaired a corrupt range with batches from broker {id}");
                    self.dir.logs.suspects().reinspect(suspect);
                    return true;
                }
                Ok(Ok(false)) => {
                    log::info!("{name}: the batches of broker {id} do not fit the corrupt range")
                }
                Ok(Err(error)) => {
                    log::warn!("{name}: could not overwrite a corrupt range: {error}")
                }
                Err(_) => return false,
            }
        }
        false
    }

    /// Fetches the batches of a corrupt range from another broker.
    async fn fetch_range(
        &self,
        key: PartitionKey,
        damage: &Damage,
        broker: BrokerId,
        address: (&str, u16),
    ) -> Result<Bytes, FollowError> {
        let wanted = damage.end.saturating_sub(damage.position);
        if wanted > REPAIR_BYTES_MAX {
            return Err(FollowError::RangeTooLarge(wanted));
        }
        let options = ConnectorOptions {
            client_id: format!("broker-{}-repairer", self.parts.broker),
            request_timeout: self.parts.timeout,
            ..ConnectorOptions::default()
        };
        let network = Arc::clone(&self.parts.network);
        let random = Arc::clone(&self.parts.random);
        let check = PeerCheck::broker(&self.parts.cluster_id, broker);
        let connector = Connector::start_checked(network, address, check, options, random);
        let mut found = BytesMut::new();
        let mut offset = damage.first_offset;
        while offset < damage.next_offset {
            let room = wanted.saturating_sub(found.len() as u64);
            let request = requests::read(key, offset, room);
            let response = connector.send_encoded(request, self.parts.timeout).await;
            let more = requests::batches(response)?;
            // Stop at batches past the range, which are intact here. Compaction may have left a gap
            // before them.
            let Some((_, next)) = offsets(&more).filter(|(first, _)| *first < damage.next_offset)
            else {
                break;
            };
            found.extend_from_slice(&more);
            if found.len() as u64 > wanted {
                break;
            }
            offset = next;
        }
        Ok(found.freeze())
    }
}

/// Returns the base offset of the first batch and the offset after the last.
fn offsets(bytes: &Bytes) -> Option<(Offset, Offset)> {
    let (first, _) = batches(bytes).next()?.ok()?;
    let (last, _) = batches(bytes).last()?.ok()?;
    Some((first.base_offset, last.next_offset()))
}
