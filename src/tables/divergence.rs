//! Finds where a truncated log begins to differ from its table, so that the table also gets the
//! records that have replaced the lost ones.

use crate::digests::{Row, at, table_rows, width_max};
use crate::error::Result;
use crate::progress::Offsets;
use crate::table::Table;
use crate::windows::{WIDTH_MIN, Windows, take_last};
use crate::worker::{FETCH_BYTES, Worker};
use milena_registry::client::Transport;

impl<T: Transport> Worker<T> {
    /// Returns for each range the offset of the record after the last one that the table has, or else
    /// its end. Earlier records can lack rows because of compaction, or because an engine has erased them.
    pub(crate) async fn first_uncopied(
        &self,
        topic: &str,
        table: &Table<'_>,
        mut remaining: Windows,
    ) -> Result<Offsets> {
        let mut found = Offsets::new();
        for (partition, offsets) in &remaining {
            found.insert(*partition as i32, offsets.end);
        }
        let mappings = table.mappings()?;
        let mut width = WIDTH_MIN;
        loop {
            remaining.retain(|_, offsets| !offsets.is_empty());
            if remaining.is_empty() {
                return Ok(found);
            }
            // A broker's tables have less memory than the command that verifies one.
            width = width.min(width_max(&remaining, &mappings) / 8 + 1);
            let windows = take_last(&mut remaining, width);
            let consumer = self.consumer("earliest", FETCH_BYTES)?;
            let read = self
                .topic_rows(&consumer, (topic, &mappings), &table.layout, &windows)
                .await?;
            width *= 4;
            if read.is_empty() {
                continue;
            }
            let stored = table_rows(table, Some(&windows), &mut |_| {}).await?;
            for rows in read.chunk_by(|one, next| one.place.0 == next.place.0) {
                let partition = rows[0].place.0;
                let copied = after_last_stored(rows, &stored);
                let lacking = rows.get(copied.unwrap_or(0));
                found.extend(lacking.map(|row| (partition as i32, row.place.1)));
                if copied.is_some() {
                    remaining.remove(&partition);
                }
            }
        }
    }
}

/// Returns the index after the last of the records that is stored with any of the mappings.
fn after_last_stored(read: &[Row], stored: &[Row]) -> Option<usize> {
    let last = read.iter().rfind(|form| {
        let mut rows = at(stored, form.place).iter();
        rows.any(|row| row.digest == form.digest)
    })?;
    Some(read.partition_point(|form| form.place <= last.place))
}
