//! Compares the batches of one partition in two clusters.
//!
//! Without compaction they must be equal byte for byte. With it, a record that only one cluster has
//! must be one that compaction may remove: aborted, a tombstone, or followed by another with its key.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Range;

use bytes::{Buf as _, Bytes};

use super::Verdict;
use crate::MirrorError;
use crate::source::{Bound, bounds};
use milena_client::{Admin, ClientError};
use milena_storage::producer_state::marker_of;
use milena_wire::model::{ErrorCode, Offset, ProducerId, TopicPartition};
use milena_wire::record::{BatchHeader, Scratch, batches, records, verify_crc};

const READ_BYTES: i32 = 1 << 20;
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;
/// The empty responses after which a partition counts as unreadable.
const EMPTY_READS_MAX: usize = 20;
const SIDES: [&str; 2] = ["in the source", "here"];

type Batch = (BatchHeader, Bytes);

/// Reads a partition's batches up to the end that it had when it was opened.
pub(super) struct Reader<'a> {
    admin: &'a Admin,
    key: &'a TopicPartition,
    error: fn(ClientError) -> MirrorError,
    pub(super) start: Offset,
    pub(super) end: Offset,
    position: Offset,
    buffer: Bytes,
}

impl<'a> Reader<'a> {
    pub(super) async fn open(
        admin: &'a Admin,
        key: &'a TopicPartition,
        error: fn(ClientError) -> MirrorError,
    ) -> Result<Reader<'a>, MirrorError> {
        let mut reader = Reader {
            admin,
            key,
            error,
            start: Offset::ZERO,
            end: Offset::ZERO,
            position: Offset::ZERO,
            buffer: Bytes::new(),
        };
        reader.start = reader.bound(Bound::Start).await?;
        reader.end = reader.bound(Bound::End).await?;
        Ok(reader)
    }

    async fn bound(&self, bound: Bound) -> Result<Offset, MirrorError> {
        let found = bounds(self.admin, std::slice::from_ref(self.key), bound).await;
        Ok(found
            .map_err(self.error)?
            .into_values()
            .next()
            .unwrap_or_default())
    }

    pub(super) fn seek(&mut self, offset: Offset) {
        self.position = offset;
        self.buffer.clear();
    }

    pub(super) async fn next(&mut self) -> Result<Option<Batch>, MirrorError> {
        for _ in 0..EMPTY_READS_MAX {
            if self.position >= self.end {
                return Ok(None);
            }
            let batch = batches(&self.buffer).next().transpose().ok().flatten();
            if let Some((header, _)) =
                batch.filter(|(it, bytes)| it.next_offset() > self.position && verify_crc(bytes))
            {
                let bytes = self.buffer.slice(..header.size());
                self.buffer.advance(header.size());
                self.position = header.next_offset();
                return Ok(Some((header, bytes)));
            }
            match self
                .admin
                .read_batches(self.key.clone(), self.position, READ_BYTES)
                .await
            {
                // Retention has overtaken the comparison.
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                    self.start = self.bound(Bound::Start).await?;
                    self.seek(self.position.max(self.start));
                }
                read => self.buffer = read.map_err(self.error)?,
            }
        }
        let reason = format!("it returns no intact batch at offset {}", self.position);
        Err((self.error)(ClientError::Unreachable(reason)))
    }
}

/// A record, reduced to what the comparison needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Digest {
    offset: Offset,
    key: Option<u128>,
    content: u64,
    is_tombstone: bool,
}

/// A record, and the side that has it if the other does not.
type Seen = (Digest, Option<usize>);

pub(super) struct Comparison {
    range: Range<Offset>,
    is_compacted: bool,
    hashers: [RandomState; 2],
    /// The latest committed record of each key.
    latest: HashMap<u128, (Offset, Option<usize>)>,
    /// The records of each open transaction.
    open: HashMap<ProducerId, Vec<Seen>>,
    equal: u64,
    one_sided: u64,
    /// The first difference that needs no later record to be certain.
    difference: Option<String>,
}

impl Comparison {
    pub(super) fn new(range: Range<Offset>, is_compacted: bool) -> Comparison {
        Comparison {
            range,
            is_compacted,
            hashers: Default::default(),
            latest: HashMap::new(),
            open: HashMap::new(),
            equal: 0,
            one_sided: 0,
            difference: None,
        }
    }

    /// Compares the source with the mirror. Beyond the range, records only supersede earlier ones.
    pub(super) async fn run(
        mut self,
        mut readers: [Reader<'_>; 2],
        verdict: &mut Verdict,
    ) -> Result<(), MirrorError> {
        let mut heads: [Option<Batch>; 2] = [None, None];
        while self.difference.is_none() {
            for (head, reader) in heads.iter_mut().zip(&mut readers) {
                if head.is_none() {
                    *head = reader.next().await?;
                }
                self.range.start = self.range.start.max(reader.start);
            }
            let lowest = heads.iter().flatten().map(|(it, _)| it.base_offset).min();
            let Some(lowest) = lowest.filter(|it| self.is_compacted || *it < self.range.end) else {
                break;
            };
            self.add(
                heads
                    .each_mut()
                    .map(|it| it.take_if(|(it, _)| it.base_offset == lowest)),
            );
        }
        self.finish(verdict);
        Ok(())
    }

    /// Handles the batches that the two sides have at one offset.
    pub(super) fn add(&mut self, pair: [Option<Batch>; 2]) {
        let Some((header, _)) = pair.iter().flatten().next() else {
            return;
        };
        let offset = header.base_offset;
        let is_in_range = offset < self.range.end && header.next_offset() > self.range.start;
        match &pair {
            _ if self.is_compacted => self.add_records(&pair),
            _ if !is_in_range => {}
            [Some(one), Some(other)] if one.1 == other.1 => {
                self.equal += u64::from(header.records_count.unsigned_abs())
            }
            [Some(_), Some(_)] => {
                self.difference = Some(format!("the batches at offset {offset} differ"))
            }
            [_, local] => {
                let side = SIDES[usize::from(local.is_some())];
                self.difference = Some(format!("the batch at offset {offset} is only {side}"));
            }
        }
    }

    fn digests(&mut self, batch: Option<&Batch>) -> Vec<Digest> {
        let Some((header, bytes)) = batch else {
            return Vec::new();
        };
        let mut scratch = Scratch::new();
        let mut digests = Vec::new();
        let read =
            records(header, bytes, DECOMPRESSED_BYTES_MAX, &mut scratch).and_then(|mut reader| {
                while let Some(record) = reader.next()? {
                    let hashes = |key| {
                        self.hashers
                            .each_ref()
                            .map(|it| u128::from(it.hash_one(key)))
                    };
                    let timestamp = header.record_timestamp(record.timestamp_delta);
                    let headers: Vec<_> = record.headers().map(|it| (it.key, it.value)).collect();
                    let origin = (header.producer_id, header.partition_leader_epoch);
                    digests.push(Digest {
                        offset: header.base_offset + i64::from(record.offset_delta),
                        key: record.key.map(hashes).map(|[high, low]| high << 64 | low),
                        content: self.hashers[0].hash_one((
                            record.value,
                            timestamp,
                            headers,
                            origin,
                        )),
                        is_tombstone: record.value.is_none(),
                    });
                }
                Ok(())
            });
        // Redpanda's own control batches need not be readable.
        if let Some(error) = read.err().filter(|_| !header.is_control()) {
            self.difference = Some(format!(
                "the batch at offset {} is unreadable: {error}",
                header.base_offset
            ));
        }
        digests
    }

    fn add_records(&mut self, pair: &[Option<Batch>; 2]) {
        let sides = pair.each_ref().map(|batch| self.digests(batch.as_ref()));
        let mut seen: Vec<Seen> = Vec::new();
        for (side, own) in sides.iter().enumerate() {
            let other = &sides[1 - side];
            for record in own {
                let is_compared = self.range.contains(&record.offset);
                let found = other.binary_search_by_key(&record.offset, |it| it.offset);
                match found
                    .ok()
                    .and_then(|index| other.get(index))
                    .filter(|_| is_compared)
                {
                    Some(other) if other != record => {
                        self.difference =
                            Some(format!("the records at offset {} differ", record.offset));
                    }
                    Some(_) if side > 0 => {}
                    other => {
                        self.equal += u64::from(other.is_some());
                        let only = (is_compared && other.is_none()).then_some(side);
                        self.one_sided += u64::from(only.is_some());
                        seen.push((*record, only));
                    }
                }
            }
        }
        let Some((header, _)) = pair.iter().flatten().next() else {
            return;
        };
        let marker = pair
            .iter()
            .flatten()
            .find_map(|(header, bytes)| marker_of(header, bytes));
        if let Some(marker) = marker {
            let records = self.open.remove(&marker.producer_id).unwrap_or_default();
            records
                .into_iter()
                .filter(|_| !marker.aborted)
                .for_each(|it| self.commit(it));
        } else if header.is_transactional() && !header.is_control() {
            self.open
                .entry(header.producer_id)
                .or_default()
                .extend(seen);
        } else if !header.is_control() {
            seen.into_iter().for_each(|it| self.commit(it));
        }
    }

    fn commit(&mut self, (record, only): Seen) {
        // Compaction removes a record without a key.
        if let Some(key) = record.key {
            let latest = self.latest.entry(key).or_insert((Offset::NONE, None));
            *latest = (*latest).max((record.offset, only.filter(|_| !record.is_tombstone)));
        }
    }

    pub(super) fn finish(self, verdict: &mut Verdict) {
        verdict.records += self.equal;
        if let Some(difference) = self.difference {
            return verdict.differences.push(difference);
        }
        let lone = || {
            let lone = self
                .latest
                .values()
                .filter_map(|(offset, only)| Some((*offset, (*only)?)));
            lone.filter(|(offset, _)| *offset >= self.range.start)
        };
        let count = lone().count();
        verdict.compacted += self.one_sided.saturating_sub(count as u64);
        verdict.differences.extend(lone().min().map(|(offset, side)| {
            format!(
                "the latest records of {count} keys are in only one cluster; the first, at offset {offset}, is only {}",
                SIDES[side]
            )
        }));
    }
}
