//! The compacted topic `_redrive-TOPIC`, which has the letters that were sent and the plan of the
//! latest round.
//!
//! The keys are `TOPIC_ID PARTITION BLOCK`, with a bit for each of 4,096 offsets, and `TOPIC_ID plan`
//! and `TOPIC_ID PARTITION last`, with JSON. The last letter that was read identifies a mirrored
//! partition, which has another topic id. Invariant: a writer uses the topic's name as its
//! transactional id, so only the latest run can plan a round.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::RedriveError;
use crate::letters::{Position, describe};
use crate::reader::Reader;
use milena_client::{
    Client, ClientError, IsolationLevel, NewTopic, OffsetSpec, Producer, ProducerRecord,
    TopicDescription,
};
use milena_wire::model::{ErrorCode, Offset, TopicPartition};
use milena_wire::record::ConsumerRecord;

const BLOCK_OFFSETS: i64 = 4_096;
const BLOCK_BYTES: usize = BLOCK_OFFSETS as usize / 8;

/// A partition, and an offset divided by [`BLOCK_OFFSETS`].
type Block = (i32, i64);

/// The batches of a round, which all have this producer and start at sequence 0.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Plan {
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
    pub(crate) batches: Vec<PlannedBatch>,
}

impl Plan {
    pub(crate) fn letters(&self) -> usize {
        self.batches.iter().map(|batch| batch.letters.len()).sum()
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PlannedBatch {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    /// The end of the partition before the batch was sent.
    pub(crate) after: Offset,
    pub(crate) letters: Vec<Position>,
}

/// The offset and the fingerprint of a letter.
type Identity = (Offset, u32);

/// What the journal has for one partition of a topic with another id.
#[derive(Default)]
struct ForeignPartition {
    last_read: Option<Identity>,
    sent: BTreeMap<Block, Vec<u8>>,
}

pub(crate) struct Journal {
    name: String,
    /// The id of the dead-letter topic, so that a new topic with its name starts afresh.
    topic_id: String,
    /// `None` in a preview.
    writer: Option<Producer>,
    sent: BTreeMap<Block, Vec<u8>>,
    unsaved: BTreeSet<Block>,
    plan: Option<Plan>,
    last_read: BTreeMap<i32, Identity>,
    /// By topic id and partition. It is empty once the journal is open.
    foreign: BTreeMap<(String, i32), ForeignPartition>,
}

impl Journal {
    /// Reads the journal of a dead-letter topic. A writer first creates it, and fences other writers.
    pub(crate) async fn open(
        client: &Client,
        topic: &TopicDescription,
        reader: &mut Reader,
        is_writer: bool,
    ) -> Result<Journal, RedriveError> {
        let mut journal = Journal {
            name: format!("_redrive-{}", topic.name),
            topic_id: topic.id.to_string(),
            writer: None,
            sent: BTreeMap::new(),
            unsaved: BTreeSet::new(),
            plan: None,
            last_read: BTreeMap::new(),
            foreign: BTreeMap::new(),
        };
        let end = journal
            .prepare(client, is_writer)
            .await
            .map_err(|cause| journal.failure(cause))?;
        let partition = TopicPartition::new(&*journal.name, 0);
        let mut offsets = Offset::ZERO..end;
        while let Some(record) = reader.first_in(&partition, offsets.clone()).await? {
            offsets.start = record.offset + 1;
            let applied = journal.apply(
                record.key.as_deref().unwrap_or_default(),
                record.value.as_deref(),
            );
            applied.ok_or_else(|| RedriveError::InvalidJournal(journal.name.clone()))?;
        }
        journal.adopt_copies(topic, reader).await?;
        Ok(journal)
    }

    /// Takes over the sent letters of each partition of which this topic has a copy.
    async fn adopt_copies(
        &mut self,
        topic: &TopicDescription,
        reader: &mut Reader,
    ) -> Result<(), RedriveError> {
        for ((_, index), foreign) in std::mem::take(&mut self.foreign) {
            let exists = topic.partitions.iter().any(|info| info.partition == index);
            let Some((offset, fingerprint)) = foreign.last_read.filter(|_| exists) else {
                continue;
            };
            let partition = TopicPartition::new(&*topic.name, index);
            let letter = reader.record_at(&partition, offset).await?;
            if let Some(letter) = letter.filter(|letter| letter.fingerprint() == fingerprint) {
                self.note_read(&letter);
                for (block, bits) in foreign.sent {
                    self.add_sent(block, &bits);
                }
            }
        }
        Ok(())
    }

    fn add_sent(&mut self, block: Block, bits: &[u8]) {
        let sent = self.sent.entry(block);
        let sent = sent.or_insert_with(|| vec![0; BLOCK_BYTES]);
        for (own, added) in sent.iter_mut().zip(bits) {
            if *own | added != *own {
                *own |= added;
                self.unsaved.insert(block);
            }
        }
    }

    /// Notes a letter before it can be sent.
    pub(crate) fn note_read(&mut self, letter: &ConsumerRecord) {
        let last = self.last_read.get(&letter.partition);
        if last.is_none_or(|(offset, _)| *offset < letter.offset) {
            let identity = (letter.offset, letter.fingerprint());
            self.last_read.insert(letter.partition, identity);
        }
    }

    /// Returns the end of the journal.
    async fn prepare(&mut self, client: &Client, is_writer: bool) -> Result<Offset, ClientError> {
        let admin = client.admin()?;
        match describe(&admin, &self.name).await {
            Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
                return Err(error);
            }
            Err(_) if !is_writer => return Ok(Offset::ZERO),
            Err(_) => {
                let topic = NewTopic::new(&self.name)
                    .partitions(1)
                    .config("cleanup.policy", "compact");
                let topic = topic.config("segment.bytes", "16777216");
                let mut created = admin.create_topics(vec![topic], false).await?.into_values();
                match created.find_map(Result::err) {
                    Some(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => {
                        return Err(error);
                    }
                    _ => {}
                }
            }
            Ok(_) => {}
        }
        let mut isolation = IsolationLevel::ReadCommitted;
        if is_writer {
            let writer = client.producer(&[
                ("transactional.id", &self.name),
                ("linger.ms", "0"),
                ("acks", "all"),
            ])?;
            writer.init_transactions().await?;
            self.writer = Some(writer);
            // The marker of the previous writer's last transaction may still be on its way.
            isolation = IsolationLevel::ReadUncommitted;
        }
        let request = BTreeMap::from([(TopicPartition::new(&*self.name, 0), OffsetSpec::Latest)]);
        let listed = admin.list_offsets(request, isolation).await?.pop_first();
        let end = listed
            .map(|(_, listed)| listed)
            .transpose()?
            .and_then(|listed| listed.offset);
        end.ok_or_else(|| ClientError::Unreachable("its end is unknown".to_owned()))
    }

    /// Returns `None` if the record is invalid.
    fn apply(&mut self, key: &[u8], value: Option<&[u8]>) -> Option<()> {
        match *Vec::from_iter(str::from_utf8(key).ok()?.split(' ')) {
            [id, "plan"] if id != self.topic_id => {}
            [_, "plan"] => self.plan = value.map(serde_json::from_slice).transpose().ok()?,
            [id, partition, "last"] => {
                let partition = partition.parse().ok()?;
                let identity = serde_json::from_slice(value?).ok()?;
                match self.foreign_partition(id, partition) {
                    Some(foreign) => foreign.last_read = Some(identity),
                    None => _ = self.last_read.insert(partition, identity),
                }
            }
            [id, partition, block] => {
                let bits = value.filter(|bits| bits.len() == BLOCK_BYTES)?.to_vec();
                let block: Block = (partition.parse().ok()?, block.parse().ok()?);
                match self.foreign_partition(id, block.0) {
                    Some(foreign) => foreign.sent.insert(block, bits),
                    None => self.sent.insert(block, bits),
                };
            }
            _ => return None,
        }
        Some(())
    }

    fn foreign_partition(&mut self, id: &str, partition: i32) -> Option<&mut ForeignPartition> {
        (id != self.topic_id).then(|| self.foreign.entry((id.to_owned(), partition)).or_default())
    }

    /// The round whose outcome is not stored yet.
    pub(crate) fn plan(&self) -> Option<&Plan> {
        self.plan.as_ref()
    }

    pub(crate) fn is_sent(&self, position: Position) -> bool {
        let (block, byte, bit) = locate(position);
        self.sent
            .get(&block)
            .is_some_and(|bits| bits[byte] & bit != 0)
    }

    pub(crate) fn mark_sent(&mut self, position: Position) {
        let (block, byte, bit) = locate(position);
        self.sent
            .entry(block)
            .or_insert_with(|| vec![0; BLOCK_BYTES])[byte] |= bit;
        self.unsaved.insert(block);
    }

    /// Stores the letters that were sent and the next plan, both or neither.
    pub(crate) async fn store(&mut self, plan: Option<Plan>) -> Result<(), RedriveError> {
        self.write(plan.as_ref())
            .await
            .map_err(|cause| self.failure(cause))?;
        self.unsaved.clear();
        self.plan = plan;
        Ok(())
    }

    async fn write(&self, plan: Option<&Plan>) -> Result<(), ClientError> {
        let writer = self.writer.as_ref().expect("a preview stores nothing");
        let send = |key: String, value: Option<&[u8]>| {
            let key = format!("{} {key}", self.topic_id);
            // The commit reports any failure.
            writer.send_with(
                (&self.name, 0),
                ProducerRecord::new(value).key(key.as_str()),
                drop,
            );
        };
        writer.begin_transaction()?;
        for block @ (partition, index) in &self.unsaved {
            send(format!("{partition} {index}"), Some(&self.sent[block]));
        }
        for (partition, identity) in &self.last_read {
            if self.unsaved.iter().any(|block| block.0 == *partition) {
                let json = serde_json::json!(identity).to_string();
                send(format!("{partition} last"), Some(json.as_bytes()));
            }
        }
        let json = plan.map(|plan| serde_json::json!(plan).to_string());
        send("plan".to_owned(), json.as_deref().map(str::as_bytes));
        let committed = writer.commit_transaction().await;
        if matches!(committed, Err(ClientError::MustAbort(_))) {
            // This tells a writer that has been fenced.
            writer.abort_transaction().await?;
        }
        committed
    }

    fn failure(&self, cause: ClientError) -> RedriveError {
        match cause {
            ClientError::Fenced(_)
            | ClientError::Refused {
                code: ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced,
                ..
            } => RedriveError::TakenOver,
            cause => RedriveError::Journal {
                topic: self.name.clone(),
                cause,
            },
        }
    }
}

/// Returns the block of a letter, and its byte and bit in that.
fn locate((partition, offset): Position) -> (Block, usize, u8) {
    let within = offset.0.rem_euclid(BLOCK_OFFSETS) as usize;
    (
        (partition, offset.0.div_euclid(BLOCK_OFFSETS)),
        within / 8,
        1 << (within % 8),
    )
}
