//! Finds where a truncated log begins to differ from its table, so that the table also gets the
//! records that have replaced the lost ones.

use crate::digests::{Row, at, width_max};
use crate::error::Result;
use crate::progress::{Offsets, Progress};
use crate::table::Table;
use crate::windows::{WIDTH_MIN, Windows, take_last};
use crate::worker::{FETCH_BYTES, Worker};
use milena_registry::client::Transport;

impl<T: Transport> Worker<T> {
    /// Returns for each range the offset of the record after the last one that the table has, or else
    /// its end. Earlier records can lack rows because of compaction, or because an engine has erased them.
    /// A record of a later leader epoch only repeats a row, so it says nothing about those before it.
    pub(crate) async fn first_uncopied(
        &self,
        topic: &str,
        (progress, table): (&Progress, &Table<'_>),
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
            let _turn = self.maintenance.lock().await;
            let stored = table.rows_in(&windows).await?;
            for rows in read.chunk_by(|one, next| one.place.0 == next.place.0) {
                let partition = rows[0].place.0;
                let position = progress.partitions[&(partition as i32)];
                // A record has a row for each mapping.
                for forms in rows.chunk_by(|one, next| one.place == next.place).rev() {
                    if !is_stored(forms, &stored) {
                        found.insert(partition as i32, forms[0].place.1);
                    } else if !position.precedes(forms[0].leader_epoch) {
                        remaining.remove(&partition);
                        break;
                    }
                }
            }
        }
    }
}

fn is_stored(forms: &[Row], stored: &[Row]) -> bool {
    let rows = at(stored, forms[0].place);
    forms
        .iter()
        .any(|form| rows.iter().any(|row| row.digest == form.digest))
}
