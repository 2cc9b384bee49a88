//! The records that the application has received and not yet acknowledged to their broker.
//!
//! This is the application's side of a share consumer, and performs no I/O. Invariant: an acquired
//! offset is acknowledged as a gap only if its batches were read without a fault.

use std::collections::BTreeMap;
use std::ops::Deref;

use bytes::Bytes;

use crate::ClientError;
use milena_wire::model::{BrokerId, ErrorCode, Offset, TopicId, TopicPartition};
use milena_wire::protocol::messages::share_fetch_response::AcquiredRecords;
use milena_wire::record::{ConsumerRecord, ConsumerRecords};

/// The limit on the decompressed size of a batch.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;
/// The acknowledgement of an offset that has no record.
const GAP: i8 = 0;

/// The result of processing a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum AcknowledgeType {
    /// The record was processed, and is not delivered again.
    Accept = 1,
    /// The record was not processed. It is delivered again, up to the group's delivery count limit.
    Release = 2,
    /// The record cannot be processed. It is not delivered again, and goes to the group's
    /// dead-letter topic if there is one.
    Reject = 3,
    /// The record is still being processed. Its lock is extended, and the next poll returns it
    /// again (KIP-1222).
    Renew = 4,
}

/// A record that a [`ShareConsumer`](crate::ShareConsumer) has acquired. It dereferences to its
/// [`ConsumerRecord`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareRecord {
    /// The record.
    pub record: ConsumerRecord,
    /// How often the group has delivered the record, including this time.
    pub delivery_count: i16,
}

impl Deref for ShareRecord {
    type Target = ConsumerRecord;

    fn deref(&self) -> &ConsumerRecord {
        &self.record
    }
}

/// The share session and the partition in which records were acquired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) broker: BrokerId,
    /// Counts the sessions with that broker. Locks end with their session.
    pub(super) session: u64,
    pub(super) topic_id: TopicId,
    pub(super) partition: TopicPartition,
}

/// The batches that one ShareFetch returned for one partition.
#[derive(Debug)]
pub(super) struct Fetched {
    pub(super) source: Source,
    pub(super) batches: Bytes,
    /// The ranges of the batches that this member holds, in ascending order.
    pub(super) acquired: Vec<AcquiredRecords>,
}

/// An inclusive range of offsets with the same acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AckRange {
    pub(super) first: i64,
    pub(super) last: i64,
    pub(super) code: i8,
}

/// The acknowledgements for one partition, in ascending order.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Acks {
    pub(super) source: Source,
    pub(super) ranges: Vec<AckRange>,
}

impl Acks {
    pub(super) fn renews(&self) -> bool {
        let renew = AcknowledgeType::Renew as i8;
        self.ranges.iter().any(|range| range.code == renew)
    }
}

#[derive(Debug)]
struct Delivery {
    offset: Offset,
    /// The acknowledgement that is not sent yet.
    pending: Option<AcknowledgeType>,
    /// The record, if its latest acknowledgement is a renewal.
    renewed: Option<Box<ShareRecord>>,
}

#[derive(Debug)]
struct PartitionDeliveries {
    source: Source,
    /// In ascending order of offset.
    records: Vec<Delivery>,
    /// The acknowledgements of acquired offsets that yielded no record.
    skipped: Vec<AckRange>,
}

/// The records of the latest poll.
#[derive(Debug, Default)]
pub(super) struct Deliveries(BTreeMap<TopicPartition, PartitionDeliveries>);

impl Deliveries {
    /// Decodes the acquired records into `records`. The offsets of corrupt batches are released, so
    /// that they are delivered again until the delivery count limit, and the first fault is returned.
    pub(super) fn receive(
        &mut self,
        fetched: Fetched,
        checks_crcs: bool,
        records: &mut Vec<ShareRecord>,
    ) -> Option<ClientError> {
        let partition = &fetched.source.partition;
        let start = Offset(fetched.acquired.first()?.first_offset);
        let mut reader = ConsumerRecords::new(
            partition,
            fetched.batches,
            start..start,
            DECOMPRESSED_BYTES_MAX,
        );
        if !checks_crcs {
            reader = reader.trusting_checksums();
        }
        let mut fault = None;
        let mut readable = reader
            .filter_map(|record| record.map_err(|error| fault = Some(error)).ok())
            .peekable();
        let mut delivered = Vec::new();
        let mut skipped = Vec::new();
        for range in &fetched.acquired {
            let mut next = range.first_offset;
            while let Some(record) = readable.next_if(|record| record.offset.0 <= range.last_offset)
            {
                let offset = record.offset;
                if offset.0 < next {
                    continue;
                }
                skipped.extend((offset.0 > next).then(|| (next, offset.0 - 1)));
                next = offset.0.saturating_add(1);
                delivered.push(Delivery {
                    offset,
                    pending: None,
                    renewed: None,
                });
                records.push(ShareRecord {
                    record,
                    delivery_count: range.delivery_count,
                });
            }
            skipped.extend((next <= range.last_offset).then_some((next, range.last_offset)));
        }
        drop(readable);
        let code = fault
            .as_ref()
            .map_or(GAP, |_| AcknowledgeType::Release as i8);
        let error = fault.map(|fault| ClientError::Refused {
            code: ErrorCode::CorruptMessage,
            message: Some(format!("{partition}: released unreadable records: {fault}")),
        });
        let skipped = skipped
            .into_iter()
            .map(|(first, last)| AckRange { first, last, code });
        let deliveries = PartitionDeliveries {
            records: delivered,
            skipped: skipped.collect(),
            source: fetched.source,
        };
        self.0
            .insert(deliveries.source.partition.clone(), deliveries);
        error
    }

    /// Sets the acknowledgement of a record, replacing one that is not sent yet.
    pub(super) fn acknowledge(
        &mut self,
        record: &ShareRecord,
        acknowledgement: AcknowledgeType,
    ) -> Result<(), ClientError> {
        let partition = TopicPartition::new(record.topic.clone(), record.partition);
        let delivery = self.0.get_mut(&partition).and_then(|deliveries| {
            let records = &mut deliveries.records;
            let index = records.binary_search_by_key(&record.offset, |known| known.offset);
            records.get_mut(index.ok()?)
        });
        let delivery = delivery.ok_or_else(|| {
            ClientError::Invalid(format!(
                "{partition}: the record at offset {} is not from the latest poll, or its acknowledgement has been committed",
                record.offset
            ))
        })?;
        delivery.pending = Some(acknowledgement);
        delivery.renewed =
            (acknowledgement == AcknowledgeType::Renew).then(|| Box::new(record.clone()));
        Ok(())
    }

    fn records(&mut self) -> impl Iterator<Item = &mut Delivery> {
        self.0
            .values_mut()
            .flat_map(|partition| &mut partition.records)
    }

    pub(super) fn accept_all(&mut self) {
        for delivery in self.records() {
            delivery.pending = Some(AcknowledgeType::Accept);
        }
    }

    pub(super) fn count_unacknowledged(&mut self) -> usize {
        self.records()
            .filter(|delivery| delivery.pending.is_none() && delivery.renewed.is_none())
            .count()
    }

    pub(super) fn has_renewals(&mut self) -> bool {
        self.records().any(|delivery| delivery.renewed.is_some())
    }

    /// Returns the renewed records, which then need a new acknowledgement.
    pub(super) fn take_renewed(&mut self) -> Vec<ShareRecord> {
        self.records()
            .filter_map(|delivery| delivery.renewed.take().map(|record| *record))
            .collect()
    }

    /// Forgets the renewed records of a partition, because their locks were not extended.
    pub(super) fn drop_renewed(&mut self, partition: &TopicPartition) {
        if let Some(deliveries) = self.0.get_mut(partition) {
            deliveries
                .records
                .retain(|delivery| delivery.renewed.is_none());
        }
    }

    /// Returns the acknowledgements to send. Only unacknowledged and renewed records remain.
    pub(super) fn take_acks(&mut self) -> Vec<Acks> {
        let mut all = Vec::new();
        self.0.retain(|_, deliveries| {
            let mut ranges = std::mem::take(&mut deliveries.skipped);
            deliveries.records.retain_mut(|delivery| {
                let Some(acknowledgement) = delivery.pending.take() else {
                    return true;
                };
                let offset = delivery.offset.0;
                let code = acknowledgement as i8;
                match ranges.last_mut() {
                    Some(range) if range.code == code && range.last == offset - 1 => {
                        range.last = offset;
                    }
                    _ => ranges.push(AckRange {
                        first: offset,
                        last: offset,
                        code,
                    }),
                }
                delivery.renewed.is_some()
            });
            if !ranges.is_empty() {
                ranges.sort_unstable_by_key(|range| range.first);
                let source = deliveries.source.clone();
                all.push(Acks { source, ranges });
            }
            !deliveries.records.is_empty()
        });
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::message;
    use milena_wire::model::{Timestamp, Uuid};
    use milena_wire::record::BatchBuilder;

    /// Returns the offsets 0 to 5, of which the member holds 1 to 2 and 4 to 7.
    fn fetched(is_corrupt: bool) -> Fetched {
        let mut builder = BatchBuilder::new();
        for _ in 0..6 {
            builder.append(Timestamp(0), None, Some(b"value"), &[]);
        }
        let mut batches = builder.build().unwrap().to_vec();
        *batches.last_mut().unwrap() ^= u8::from(is_corrupt);
        let acquired = [(1, 2, 1), (4, 7, 3)].map(|(first, last, count)| {
            message!(AcquiredRecords {
                first_offset: first,
                last_offset: last,
                delivery_count: count,
            })
        });
        Fetched {
            source: Source {
                broker: BrokerId(1),
                session: 0,
                topic_id: Uuid([1; 16]),
                partition: TopicPartition::new("t", 0),
            },
            batches: batches.into(),
            acquired: acquired.to_vec(),
        }
    }

    fn take_ranges(deliveries: &mut Deliveries) -> Vec<(i64, i64, i8)> {
        let ranges = deliveries
            .take_acks()
            .into_iter()
            .flat_map(|acks| acks.ranges);
        ranges
            .map(|range| (range.first, range.last, range.code))
            .collect()
    }

    #[test]
    fn only_acquired_records_are_delivered_and_missing_ones_are_gaps() {
        let mut deliveries = Deliveries::default();
        let mut records = Vec::new();
        assert_eq!(deliveries.receive(fetched(false), true, &mut records), None);
        let found: Vec<_> = records
            .iter()
            .map(|r| (r.offset.0, r.delivery_count))
            .collect();
        assert_eq!(found, [(1, 1), (2, 1), (4, 3), (5, 3)]);
        deliveries.accept_all();
        assert_eq!(
            take_ranges(&mut deliveries),
            [(1, 2, 1), (4, 5, 1), (6, 7, GAP)]
        );
        assert!(
            deliveries
                .acknowledge(&records[0], AcknowledgeType::Reject)
                .is_err()
        );
    }

    #[test]
    fn the_offsets_of_a_corrupt_batch_are_released() {
        let mut deliveries = Deliveries::default();
        let mut records = Vec::new();
        let error = deliveries.receive(fetched(true), true, &mut records);
        assert_eq!(error.unwrap().code(), Some(ErrorCode::CorruptMessage));
        assert_eq!(records, []);
        assert_eq!(take_ranges(&mut deliveries), [(1, 2, 2), (4, 7, 2)]);
    }
}
