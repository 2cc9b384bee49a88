//! Finds where a truncated log begins to differ from its table, so that the table also gets the
//! records that have replaced the lost ones.

use crate::digests::{Row, Windows, at, table_rows, width_max};
use crate::error::Result;
use crate::progress::Offsets;
use crate::table::Table;
use crate::worker::{FETCH_BYTES, Worker};
use milena_registry::client::Transport;

/// The number of offsets in the first window. It is small, because a row that an engine has removed
/// from a window counts as not yet copied.
const WIDTH_MIN: i64 = 64;

impl<T: Transport> Worker<T> {
    /// Returns for each range the offset from which its records must be copied, or else its end. The
    /// search goes back from the end, until a window begins with a record that the table has.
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
            let mut windows = Windows::new();
            for (partition, offsets) in &mut remaining {
                let window = offsets.start.max(offsets.end - width)..offsets.end;
                offsets.end = window.start;
                windows.insert(*partition, window);
            }
            let consumer = self.consumer("earliest", FETCH_BYTES)?;
            let read = self
                .topic_rows(&consumer, (topic, &mappings), &table.layout, &windows)
                .await?;
            let stored = table_rows(table, Some(&windows), &mut |_| {}).await?;
            for rows in read.chunk_by(|one, next| one.place.0 == next.place.0) {
                let (partition, first) = rows[0].place;
                let lacking = first_lacking(rows, &stored);
                found.extend(lacking.map(|offset| (partition as i32, offset)));
                if lacking != Some(first) {
                    remaining.remove(&partition);
                }
            }
            width *= 4;
        }
    }
}

/// Returns the offset of the first record that is stored with none of the mappings.
fn first_lacking(read: &[Row], stored: &[Row]) -> Option<i64> {
    let is_stored = |form: &Row| {
        let mut rows = at(stored, form.place).iter();
        rows.any(|row| row.digest == form.digest)
    };
    read.chunk_by(|one, next| one.place == next.place)
        .find(|forms| !forms.iter().any(is_stored))
        .map(|forms| forms[0].place.1)
}
