//! The records of `__share_group_state`, in Kafka's schema (`ShareSnapshotValue.json`,
//! `ShareUpdateValue.json`).
//!
//! A snapshot has the complete state of a share-partition, and the updates after it have changes.
//! `coordination::share_state` plans and replays them. Invariant: everything that Kafka writes can
//! be read, and Kafka can read everything that is written here.
//!
//! Milena's additions to these records, and to the requests between brokers, are tagged fields, which
//! Kafka and earlier releases skip.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_wire_core::{TaggedField, TaggedFields};

use super::reader::Reader;
use super::writer::{put_count, put_string, put_tagged_numbers, put_varint};
use super::{EncodedRecord, ProtocolError};
use crate::model::share::{
    DeliveryState, EPOCH_STARTS_MAX, EpochStarts, SharePartitionKey, StateBatch,
};
use crate::model::{LeaderEpoch, Offset, Timestamp};

const SNAPSHOT_KEY: i16 = 0;
const UPDATE_KEY: i16 = 1;
const VALUE_VERSION: i16 = 0;
const DELIVERY_COMPLETE_COUNT_TAG: u8 = 0;
const LOG_EPOCH_TAG: u8 = 100;
const IS_DELETED_TAG: u8 = 101;
const LINEAGE_TAG: u8 = 102;
/// The encoded size of an entry of [`EpochStarts`].
const EPOCH_START_BYTES: usize = 12;
/// The tag of the [`extension`] of a request or response.
const EXTENSION_TAG: u32 = 100;
/// The encoded size of a [`StateBatch`].
const BATCH_BYTES: usize = 20;
/// An upper bound on the size of a record without its group id and its batches.
const FIXED_BYTES: usize = 96;

/// The delivery complete count of a share-partition whose count is unknown.
pub const UNKNOWN_COUNT: i32 = -1;

/// A share coordinator record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The share-partition.
    pub key: SharePartitionKey,
    /// The change to its state.
    pub change: Change,
}

/// The content of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Replaces the state.
    Snapshot(Snapshot),
    /// Is merged into the state.
    Update(Progress),
    /// Deletes the state.
    Tombstone,
}

/// The complete state of a share-partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The epoch with which the group coordinator initialized the state.
    pub state_epoch: i32,
    /// When this state was first written.
    pub created: Timestamp,
    /// When this record was written. It is later than `created` in a copy of an idle state.
    pub written: Timestamp,
    /// Whether the state is deleted. The snapshot then only fences requests of earlier epochs.
    pub is_deleted: bool,
    /// The delivery state.
    pub progress: Progress,
}

/// The fields that snapshots and updates have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// Counts the snapshots of the share-partition.
    pub snapshot_epoch: i32,
    /// The newest leader epoch that has read the state.
    pub leader_epoch: LeaderEpoch,
    /// `None` in an update leaves the start offset unchanged.
    pub start_offset: Option<Offset>,
    /// The number of finished records from the start offset on, or [`UNKNOWN_COUNT`].
    pub delivery_complete_count: i32,
    /// The states of offset ranges.
    pub batches: Vec<StateBatch>,
    /// The leader epoch of the log to which the offsets refer, if it is known.
    pub log_epoch: Option<LeaderEpoch>,
    /// The log whose records the group has read, if it is known. Only snapshots have it.
    pub lineage: Option<Lineage>,
}

/// Identifies the log of one leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lineage {
    /// The log's epochs when its leader read the state.
    pub epochs: EpochStarts,
    /// The last epoch in which that leader is known to have continued the log.
    pub last_epoch: LeaderEpoch,
}

/// Converts a start offset from its form in requests and records, where -1 means none.
pub fn start_offset(offset: i64) -> Option<Offset> {
    (offset >= 0).then_some(Offset(offset))
}

/// Returns the tagged fields for a partition of a request or response, with the number that Milena
/// adds to that message:
///
/// | Message | Number |
/// |---|---|
/// | InitializeShareGroupState request | The leader epoch to which the start offset refers |
/// | ReadShareGroupState response | The leader epoch to which the offsets refer |
/// | WriteShareGroupState request | The offset to which the state is truncated |
/// | DeleteShareGroupState request | The state epoch of the deletion |
/// | ReadShareGroupStateSummary response | 1 if there is no state |
pub fn extension(number: Option<impl Into<i64>>) -> TaggedFields {
    let field = number.map(|number| {
        let bytes = Bytes::copy_from_slice(&number.into().to_be_bytes());
        TaggedField::new(EXTENSION_TAG, bytes)
    });
    TaggedFields::from_sorted(Vec::from_iter(field)).expect("a single tag is sorted")
}

/// Returns the number that [`extension`] has encoded, if there is one and it fits the type.
pub fn read_extension<T: TryFrom<i64>>(fields: &TaggedFields) -> Option<T> {
    let field = fields.iter().find(|field| field.tag() == EXTENSION_TAG)?;
    let bytes = field.data()[..].try_into().ok()?;
    i64::from_be_bytes(bytes).try_into().ok()
}

/// Returns the tagged fields for a partition of a ReadShareGroupState request, with the epochs of
/// the leader's log.
pub fn epochs_extension(epochs: &EpochStarts) -> TaggedFields {
    let mut bytes = BytesMut::new();
    put_epochs(&mut bytes, epochs);
    let field = TaggedField::new(EXTENSION_TAG, bytes.freeze());
    TaggedFields::from_sorted(vec![field]).expect("a single tag is sorted")
}

/// Returns what [`epochs_extension`] has encoded, or no epochs if that is missing or invalid.
pub fn read_epochs_extension(fields: &TaggedFields) -> EpochStarts {
    let field = fields.iter().find(|field| field.tag() == EXTENSION_TAG);
    field
        .and_then(|field| decode_epochs(&mut Reader::for_record(field.data())).ok())
        .unwrap_or_default()
}

fn put_epochs(buffer: &mut BytesMut, epochs: &EpochStarts) {
    buffer.put_i32(i32::try_from(epochs.len()).unwrap_or(i32::MAX));
    for (epoch, start) in epochs {
        buffer.put_i32(epoch.0);
        buffer.put_i64(start.0);
    }
}

fn decode_epochs(reader: &mut Reader<'_>) -> Result<EpochStarts, ProtocolError> {
    let count = reader.count(false, EPOCH_START_BYTES)?;
    if count > EPOCH_STARTS_MAX {
        return Err(reader.malformed(&format!("{count} leader epochs")));
    }
    let epochs = (0..count)
        .map(|_| Ok((LeaderEpoch(reader.i32()?), Offset(reader.i64()?))))
        .collect::<Result<EpochStarts, ProtocolError>>()?;
    let ascends = epochs.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1);
    if !ascends || epochs.first().is_some_and(|first| first.1 < Offset::ZERO) {
        return Err(reader.malformed("leader epochs that do not ascend from offset 0"));
    }
    Ok(epochs)
}

/// Encodes a record as Kafka 4.4 does.
///
/// # Errors
/// If the group id is longer than 32,767 bytes.
pub fn encode(record: &Record) -> Result<EncodedRecord, ProtocolError> {
    let (kind, snapshot, progress) = match &record.change {
        Change::Snapshot(snapshot) => (SNAPSHOT_KEY, Some(snapshot), Some(&snapshot.progress)),
        Change::Update(progress) => (UPDATE_KEY, None, Some(progress)),
        Change::Tombstone => (SNAPSHOT_KEY, None, None),
    };
    let batches = progress.map_or(0, |progress| progress.batches.len());
    let mut buffer =
        BytesMut::with_capacity(FIXED_BYTES + record.key.group.len() + batches * BATCH_BYTES);
    buffer.put_i16(kind);
    put_string(&mut buffer, false, &record.key.group)?;
    buffer.put_slice(&record.key.topic_id.0);
    buffer.put_i32(record.key.partition);
    let key = buffer.split().freeze();
    let Some(progress) = progress else {
        return Ok(EncodedRecord { key, value: None });
    };
    put_value(&mut buffer, snapshot, progress)?;
    let value = Some(buffer.freeze());
    Ok(EncodedRecord { key, value })
}

fn put_value(
    buffer: &mut BytesMut,
    snapshot: Option<&Snapshot>,
    progress: &Progress,
) -> Result<(), ProtocolError> {
    buffer.put_i16(VALUE_VERSION);
    buffer.put_i32(progress.snapshot_epoch);
    if let Some(snapshot) = snapshot {
        buffer.put_i32(snapshot.state_epoch);
    }
    buffer.put_i32(progress.leader_epoch.0);
    buffer.put_i64(progress.start_offset.unwrap_or(Offset::NONE).0);
    if let Some(snapshot) = snapshot {
        buffer.put_i64(snapshot.created.0);
        buffer.put_i64(snapshot.written.0);
    }
    put_count(buffer, true, progress.batches.len())?;
    for batch in &progress.batches {
        buffer.put_i64(batch.first_offset.0);
        buffer.put_i64(batch.last_offset.0);
        buffer.put_i8(batch.state.code());
        buffer.put_i16(batch.delivery_count);
        buffer.put_u8(0);
    }
    let count = Some(progress.delivery_complete_count).filter(|count| *count != UNKNOWN_COUNT);
    let is_deleted = snapshot.is_some_and(|snapshot| snapshot.is_deleted);
    let tag_count_at = buffer.len();
    put_tagged_numbers(
        buffer,
        &[
            (DELIVERY_COMPLETE_COUNT_TAG, count),
            (LOG_EPOCH_TAG, progress.log_epoch.map(|epoch| epoch.0)),
            (IS_DELETED_TAG, is_deleted.then_some(1)),
        ],
    );
    if let Some(Lineage { epochs, last_epoch }) = &progress.lineage {
        // The count of so few fields is one byte.
        buffer[tag_count_at] += 1;
        buffer.put_u8(LINEAGE_TAG);
        put_varint(buffer, (8 + epochs.len() * EPOCH_START_BYTES) as u32);
        buffer.put_i32(last_epoch.0);
        put_epochs(buffer, epochs);
    }
    Ok(())
}

/// Decodes a record. Returns `None` for an unknown key type, which the caller should skip.
///
/// # Errors
/// If the bytes violate their schema.
pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, ProtocolError> {
    let mut reader = Reader::for_record(key);
    let kind = reader.i16()?;
    if kind != SNAPSHOT_KEY && kind != UPDATE_KEY {
        return Ok(None);
    }
    let key = SharePartitionKey {
        group: Arc::from(reader.str(false)?),
        topic_id: reader.uuid()?,
        partition: reader.i32()?,
    };
    let change = match value {
        Some(value) => decode_value(value, kind == SNAPSHOT_KEY)?,
        None if kind == SNAPSHOT_KEY => Change::Tombstone,
        None => return Err(reader.malformed("an update without a value")),
    };
    Ok(Some(Record { key, change }))
}

fn decode_value(bytes: &[u8], is_snapshot: bool) -> Result<Change, ProtocolError> {
    let mut reader = Reader::for_record(bytes);
    let version = reader.i16()?;
    if version != VALUE_VERSION {
        return Err(reader.malformed(&format!("value version {version}")));
    }
    let snapshot_epoch = reader.i32()?;
    let state_epoch = is_snapshot.then(|| reader.i32()).transpose()?;
    let leader_epoch = LeaderEpoch(reader.i32()?);
    let start_offset = start_offset(reader.i64()?);
    let snapshot = match state_epoch {
        Some(epoch) => Some((epoch, Timestamp(reader.i64()?), Timestamp(reader.i64()?))),
        None => None,
    };
    let count = reader.count(true, BATCH_BYTES)?;
    let mut progress = Progress {
        snapshot_epoch,
        leader_epoch,
        start_offset,
        delivery_complete_count: UNKNOWN_COUNT,
        batches: (0..count)
            .map(|_| decode_batch(&mut reader))
            .collect::<Result<_, _>>()?,
        log_epoch: None,
        lineage: None,
    };
    let mut is_deleted = false;
    reader.tagged_fields(|tag, field| {
        match u8::try_from(tag) {
            Ok(DELIVERY_COMPLETE_COUNT_TAG) => progress.delivery_complete_count = field.i32()?,
            Ok(LOG_EPOCH_TAG) => progress.log_epoch = Some(LeaderEpoch(field.i32()?)),
            Ok(IS_DELETED_TAG) => is_deleted = field.i32()? != 0,
            Ok(LINEAGE_TAG) => {
                let last_epoch = LeaderEpoch(field.i32()?);
                let epochs = decode_epochs(field)?;
                progress.lineage = Some(Lineage { epochs, last_epoch });
            }
            _ => {}
        }
        Ok(())
    })?;
    Ok(match snapshot {
        Some((state_epoch, created, written)) => Change::Snapshot(Snapshot {
            state_epoch,
            created,
            written,
            is_deleted,
            progress,
        }),
        None => Change::Update(progress),
    })
}

fn decode_batch(reader: &mut Reader<'_>) -> Result<StateBatch, ProtocolError> {
    let first_offset = Offset(reader.i64()?);
    let last_offset = Offset(reader.i64()?);
    let code = reader.i8()?;
    let state = DeliveryState::from_code(code)
        .ok_or_else(|| reader.malformed(&format!("delivery state {code}")))?;
    let delivery_count = reader.i16()?;
    reader.skip_tagged_fields()?;
    Ok(StateBatch {
        first_offset,
        last_offset,
        state,
        delivery_count,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Uuid;

    fn records() -> [Record; 3] {
        let progress = Progress {
            snapshot_epoch: 1,
            leader_epoch: LeaderEpoch(3),
            start_offset: Some(Offset(5)),
            delivery_complete_count: 2,
            batches: vec![StateBatch {
                first_offset: Offset(6),
                last_offset: Offset(7),
                state: DeliveryState::Acknowledged,
                delivery_count: 1,
            }],
            log_epoch: None,
            lineage: None,
        };
        let update = Progress {
            start_offset: None,
            delivery_complete_count: UNKNOWN_COUNT,
            ..progress.clone()
        };
        let snapshot = Snapshot {
            state_epoch: 2,
            created: Timestamp(8),
            written: Timestamp(9),
            is_deleted: false,
            progress,
        };
        let key = SharePartitionKey {
            group: "g".into(),
            topic_id: Uuid([0xaa; 16]),
            partition: 4,
        };
        [
            Change::Snapshot(snapshot),
            Change::Update(update),
            Change::Tombstone,
        ]
        .map(|change| Record {
            key: key.clone(),
            change,
        })
    }

    #[test]
    fn records_have_the_layout_of_kafkas_schemas() {
        let hex = |bytes: &[u8]| -> String { bytes.iter().map(|b| format!("{b:02x}")).collect() };
        let key = "0001 67 aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa 00000004";
        let batches = "02 0000000000000006 0000000000000007 02 0001 00";
        let times = "0000000000000008 0000000000000009";
        let expected = [
            format!(
                "0000 {key} = 0000 00000001 00000002 00000003 0000000000000005 {times} {batches} 01 00 04 00000002"
            ),
            format!("0001 {key} = 0000 00000001 00000003 ffffffffffffffff {batches} 00"),
            format!("0000 {key} ="),
        ];
        for (record, expected) in records().into_iter().zip(expected) {
            let EncodedRecord { key, value } = encode(&record).unwrap();
            let actual = format!("{}={}", hex(&key), hex(value.as_deref().unwrap_or(&[])));
            assert_eq!(actual, expected.replace(' ', ""));
            assert_eq!(decode(&key, value.as_deref()).unwrap(), Some(record));
        }
    }

    #[test]
    fn additions_to_kafkas_schema_are_tagged_fields() {
        let [mut record, ..] = records();
        let kafka = encode(&record).unwrap().value.unwrap();
        if let Change::Snapshot(snapshot) = &mut record.change {
            snapshot.is_deleted = true;
            snapshot.progress.log_epoch = Some(LeaderEpoch(3));
        }
        let EncodedRecord { key, value } = encode(&record).unwrap();
        let tags = [3, 0, 4, 0, 0, 0, 2, 100, 4, 0, 0, 0, 3, 101, 4, 0, 0, 0, 1];
        let expected = [&kafka[..kafka.len() - 7], &tags].concat();
        assert_eq!(value.as_deref(), Some(&expected[..]));
        assert_eq!(decode(&key, value.as_deref()).unwrap(), Some(record));
    }

    #[test]
    fn epochs_survive_in_records_and_requests_unless_they_are_invalid() {
        let epochs = Vec::from_iter((0..20).map(|it| (LeaderEpoch(it), Offset(it.into()))));
        assert_eq!(read_epochs_extension(&epochs_extension(&epochs)), epochs);
        let reversed = epochs.iter().copied().rev().collect();
        assert_eq!(read_epochs_extension(&epochs_extension(&reversed)), []);
        let [mut record, ..] = records();
        if let Change::Snapshot(snapshot) = &mut record.change {
            let last_epoch = LeaderEpoch(21);
            snapshot.progress.lineage = Some(Lineage { epochs, last_epoch });
        }
        let EncodedRecord { key, value } = encode(&record).unwrap();
        assert_eq!(decode(&key, value.as_deref()).unwrap(), Some(record));
    }

    #[test]
    fn a_truncated_value_is_an_error_and_an_unknown_key_type_is_skipped() {
        let EncodedRecord { key, value } = encode(&records()[0]).unwrap();
        let value = value.unwrap();
        for length in 0..value.len() {
            assert!(decode(&key, Some(&value[..length])).is_err(), "{length}");
        }
        assert_eq!(decode(&[0, 2], None).unwrap(), None);
    }
}
