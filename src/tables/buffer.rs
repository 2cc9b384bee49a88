//! The rows of one table that are not in a file yet, within the memory that all tables share.
//!
//! Invariant: a batch counts until its file is stored, so a slow store slows the reading.

use std::cell::Cell;
use std::collections::BTreeMap;

use crate::columns::{Batch, Layout};
use crate::data_file::encode;
use crate::error::Result;
use crate::manifest::DataFile;
use crate::table::Table;

/// The most days with rows in memory.
const BATCHES_MAX: usize = 8_192;

/// The memory of a worker. Half is for rows, a quarter for fetches, and a quarter for a compaction.
pub(crate) struct Memory {
    pub bytes_max: usize,
    pub buffered_bytes: Cell<usize>,
    pub tables: Cell<usize>,
}

impl Memory {
    /// The memory that a table needs at least.
    pub(crate) const TABLE_BYTES_MIN: usize = 512 << 10;

    /// A consumer holds one fetch while it awaits the next.
    pub(crate) fn fetch_bytes(&self) -> usize {
        (self.bytes_max / 8 / self.tables.get().max(1)).min(4 << 20)
    }

    /// A compaction holds its input and its output.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.bytes_max as u64 / 8
    }
}

pub(crate) struct Buffer<'a> {
    memory: &'a Memory,
    /// By day.
    batches: BTreeMap<Option<i32>, Batch>,
    bytes: usize,
    /// The files that have been written since the last commit.
    pub files: Vec<DataFile>,
}

impl Drop for Buffer<'_> {
    fn drop(&mut self) {
        self.set_bytes(0);
    }
}

impl<'a> Buffer<'a> {
    pub(crate) fn new(memory: &'a Memory) -> Buffer<'a> {
        Buffer {
            memory,
            batches: BTreeMap::new(),
            bytes: 0,
            files: Vec::new(),
        }
    }

    fn set_bytes(&mut self, bytes: usize) {
        self.memory
            .buffered_bytes
            .update(|all| all - self.bytes + bytes);
        self.bytes = bytes;
    }

    /// Lets `append` add a row to the batch of a day.
    pub(crate) fn add(
        &mut self,
        day: Option<i32>,
        layout: &Layout,
        append: impl FnOnce(&mut Batch),
    ) {
        let mut before = 0;
        let batch = self
            .batches
            .entry(day)
            .and_modify(|batch| before = batch.bytes)
            .or_insert_with(|| Batch::new(layout));
        append(batch);
        let bytes = self.bytes + batch.bytes - before;
        self.set_bytes(bytes);
    }

    /// Half of the memory for rows goes to whichever table takes it, and half in equal shares, because a
    /// table that waits for its store frees nothing.
    pub(crate) fn is_full(&self) -> bool {
        let half = self.memory.bytes_max / 4;
        self.memory.buffered_bytes.get() > half
            && self.bytes > half / self.memory.tables.get().max(1)
            || self.batches.len() > BATCHES_MAX
    }

    pub(crate) async fn write_largest(&mut self, table: &Table<'_>) -> Result<()> {
        let largest = self
            .batches
            .iter()
            .max_by_key(|(_, batch)| batch.bytes)
            .map(|(day, _)| *day);
        match largest.and_then(|day| self.batches.remove_entry(&day)) {
            Some((day, batch)) => self.write(table, day, batch).await,
            None => Ok(()),
        }
    }

    async fn write(&mut self, table: &Table<'_>, day: Option<i32>, batch: Batch) -> Result<()> {
        let bytes = batch.bytes;
        self.files
            .push(table.write_data(day, encode(&table.layout, batch)?).await?);
        self.set_bytes(self.bytes - bytes);
        Ok(())
    }

    pub(crate) async fn write_all(&mut self, table: &Table<'_>) -> Result<()> {
        while let Some((day, batch)) = self.batches.pop_first() {
            self.write(table, day, batch).await?;
        }
        Ok(())
    }
}
