//! Reads a range of offsets from each of several partitions.

use std::collections::BTreeMap;
use std::ops::Range;

use tokio::time::Instant;

use crate::error::Result;
use crate::worker::{POLL_TIME, STALL_TIME, stalled};
use milena_client::Consumer;
use milena_wire::model::{Offset, TopicPartition};
use milena_wire::record::ConsumerRecord;

/// The number of offsets with which a backward search begins.
pub(crate) const WIDTH_MIN: i64 = 64;

/// A range of offsets for each partition.
pub(crate) type Windows = BTreeMap<i64, Range<i64>>;

/// Removes the last `width` offsets from each range, and returns them.
pub(crate) fn take_last(remaining: &mut Windows, width: i64) -> Windows {
    let take = |(partition, offsets): (&i64, &mut Range<i64>)| {
        let window = offsets.start.max(offsets.end.saturating_sub(width))..offsets.end;
        offsets.end = window.start;
        (*partition, window)
    };
    remaining.iter_mut().map(take).collect()
}

pub(crate) struct WindowReader<'a> {
    consumer: &'a Consumer,
    /// The offsets that are yet to be read.
    pending: Windows,
    idle_since: Option<Instant>,
}

impl<'a> WindowReader<'a> {
    pub(crate) async fn open(
        consumer: &'a Consumer,
        topic: &str,
        mut pending: Windows,
    ) -> Result<WindowReader<'a>> {
        pending.retain(|_, offsets| !offsets.is_empty());
        let name = |partition: &i64| TopicPartition::new(topic, *partition as i32);
        let names = Vec::from_iter(pending.keys().map(name));
        consumer.assign(names.clone()).await?;
        consumer.resume(&names).await?;
        for (name, offsets) in names.iter().zip(pending.values()) {
            consumer.seek(name, Offset(offsets.start)).await?;
        }
        Ok(WindowReader {
            consumer,
            pending,
            idle_since: None,
        })
    }

    /// Returns the next records, or `None` once all windows have been read.
    pub(crate) async fn poll(&mut self) -> Result<Option<Vec<ConsumerRecord>>> {
        if self.pending.is_empty() {
            return Ok(None);
        }
        if self.idle_since.get_or_insert_with(Instant::now).elapsed() > STALL_TIME {
            return Err(stalled());
        }
        let mut records = self.consumer.poll(POLL_TIME).await?;
        records.retain(|record| {
            let offsets = self.pending.get(&record.partition.into());
            offsets.is_some_and(|offsets| offsets.contains(&record.offset.0))
        });
        for (name, (position, _)) in self.consumer.positions().await? {
            let Some(offsets) = self.pending.get_mut(&name.partition.into()) else {
                continue;
            };
            if position.0 > offsets.start {
                offsets.start = position.0;
                self.idle_since = None;
            }
            if offsets.is_empty() {
                self.pending.remove(&name.partition.into());
                self.consumer.pause(&[name]).await?;
            }
        }
        Ok(Some(records))
    }
}
