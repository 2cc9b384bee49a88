//! Repairing what is damaged in a log directory: another replica is asked for the same batches.
//!
//! One [`Repairer`] for each log directory, woken by its scrubber. It asks as a consumer does, so that it gets
//! committed records only, and from any replica. Invariants: one range at a time; what cannot be
//! repaired now is tried again ever more seldom; a partition without another replica stays as it is.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::{Bytes, BytesMut};

use super::requests;
use crate::log::repairing::Repair;
use crate::log_dir::LogDir;
use crate::log_dir::open_logs::OpenLog;
use crate::partition::messages::PartitionKey;
use milena_metadata::Image;
use milena_net::Network;
use milena_net::connector::{Connector, ConnectorOptions, PeerCheck, Random};
use milena_storage::Damage;
use milena_wire::model::{BrokerId, ClusterId, Offset, TopicPartition};
use milena_wire::record::batches;

/// The first pause, so that a start is over and a scrubber has found all of a segment; and the longest.
const PAUSES: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(3600)];
/// The longest range that is repaired: it is held in memory.
const REPAIR_BYTES_MAX: u64 = 128 << 20;

/// What a repairer is made of.
#[derive(Clone)]
pub struct RepairerParts {
    /// This broker.
    pub broker: BrokerId,
    /// The cluster that other brokers must belong to.
    pub cluster_id: ClusterId,
    /// The listener through which brokers reach each other.
    pub listener: Arc<str>,
    /// The newest metadata.
    pub image: Arc<ArcSwap<Image>>,
    /// Over which the other replicas are reached.
    pub network: Arc<dyn Network>,
    /// For the pauses between attempts to connect.
    pub random: Random,
    /// How long one may take for an answer.
    pub timeout: Duration,
}

/// See the module.
pub struct Repairer {
    dir: Arc<LogDir>,
    parts: RepairerParts,
}

impl Repairer {
    /// The repairer of a log directory.
    pub fn new(dir: Arc<LogDir>, parts: RepairerParts) -> Repairer {
        Repairer { dir, parts }
    }

    /// Works until it is dropped.
    pub(super) async fn run(self) {
        let [first, longest] = PAUSES;
        let mut pause = first;
        loop {
            tokio::time::sleep(pause).await;
            if self.repair_all().await {
                tokio::select! {
                    biased;
                    () = self.dir.logs.damaged() => pause = first,
                    () = tokio::time::sleep(pause) => pause = (pause * 2).min(longest),
                }
            } else {
                self.dir.logs.damaged().await;
                pause = first;
            }
        }
    }

    /// Repairs what can be; whether something is left that may be repaired later.
    async fn repair_all(&self) -> bool {
        let mut is_left = false;
        for (name, ranges) in self.dir.logs.known_damages() {
            if self.is_alone(&name) {
                continue;
            }
            let others = self.others(&name);
            for damage in ranges {
                is_left |= !self.repair(&name, &damage, &others).await;
            }
        }
        is_left
    }

    /// Whether nobody else has a replica. Before the metadata is there nobody knows.
    fn is_alone(&self, name: &TopicPartition) -> bool {
        let image = self.parts.image.load();
        let topic = image.topic(&name.topic);
        let partition = topic.and_then(|topic| topic.partition(name.partition));
        partition.is_some_and(|partition| partition.replicas.len() == 1)
    }

    /// The live brokers that have another replica in sync, the leader first.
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
        let others = others.into_iter().filter(|id| *id != self.parts.broker);
        let found = others.filter_map(|id| {
            let broker = image.brokers.get(&id).filter(|broker| !broker.fenced)?;
            let endpoint = broker.endpoint(&self.parts.listener)?;
            let key = (topic.id, name.partition);
            Some((key, id, (endpoint.host.clone(), endpoint.port)))
        });
        found.collect()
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
            let found = match self.ask(*key, damage, *id, (host, *port)).await {
                Ok(found) => found,
                Err(why) => {
                    log::info!("{name}: broker {id} does not help with damaged bytes: {why}");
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
                    log::warn!("{name}: damaged bytes were replaced by those of broker {id}");
                    self.dir.logs.suspects().look_again(suspect);
                    return true;
                }
                Ok(Ok(false)) => log::info!("{name}: broker {id} has other batches there"),
                Ok(Err(error)) => log::warn!("{name}: damaged bytes cannot be replaced: {error}"),
                Err(_) => return false,
            }
        }
        false
    }

    /// The batches another replica has where ours are damaged.
    async fn ask(
        &self,
        key: PartitionKey,
        damage: &Damage,
        broker: BrokerId,
        address: (&str, u16),
    ) -> Result<Bytes, String> {
        let wanted = damage.end.saturating_sub(damage.position);
        if wanted > REPAIR_BYTES_MAX {
            return Err(format!("{wanted} bytes are too many"));
        }
        let options = ConnectorOptions {
            client_id: format!("broker-{}-repairer", self.parts.broker),
            request_timeout: self.parts.timeout,
            ..ConnectorOptions::default()
        };
        let (network, random) = (
            Arc::clone(&self.parts.network),
            Arc::clone(&self.parts.random),
        );
        let check = PeerCheck::broker(&self.parts.cluster_id, broker);
        let connector = Connector::start_checked(network, address, check, options, random);
        let mut found = BytesMut::new();
        let mut offset = damage.first_offset;
        while offset < damage.next_offset {
            let room = wanted.saturating_sub(found.len() as u64);
            let request = requests::read(key, offset, room);
            let answer = connector.send_encoded(request, self.parts.timeout).await;
            let more = requests::batches(answer)?;
            // What lies behind the range is right here; compaction may have left a hole before it.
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

/// Where these batches begin, and where a log goes on behind them.
fn offsets(bytes: &Bytes) -> Option<(Offset, Offset)> {
    let (first, _) = batches(bytes).next()?.ok()?;
    let (last, _) = batches(bytes).last()?.ok()?;
    Some((first.base_offset, last.next_offset()))
}
