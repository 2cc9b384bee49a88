//! Text tables. On a terminal they are truncated to its width; otherwise they have the column
//! widths of Kafka's tools.

use serde_json::Value;

use milena_wire::model::shown;

/// The minimum width to which a column is truncated.
const WIDTH_MIN: usize = 8;

/// The placeholder for an empty cell.
pub(super) const NOTHING: &str = "-";

/// A table that can be printed as aligned text, tab-separated text or JSON.
#[derive(Debug)]
pub(super) struct Table {
    /// The column names, with the minimum widths that Kafka's tools use.
    columns: Vec<(&'static str, usize)>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates an empty table.
    pub(super) fn new(columns: &[(&'static str, usize)]) -> Table {
        Table {
            columns: columns.to_vec(),
            rows: Vec::new(),
        }
    }

    /// Adds a row with one cell per column.
    pub(super) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        // Escape control characters, because cells can contain names that clients chose.
        let cells = cells.into_iter().map(|text| shown(text).to_string());
        self.rows.push(cells.collect());
    }

    /// Adds a row whose cells `cell` returns for the names of the columns.
    pub(super) fn row_by_name(&mut self, cell: impl Fn(&str) -> String) {
        let cells = self
            .columns
            .iter()
            .map(|(name, _)| shown(cell(name)).to_string());
        self.rows.push(cells.collect());
    }

    /// Removes a column.
    pub(super) fn hide(&mut self, name: &str) {
        if let Some(index) = self.columns.iter().position(|(item, _)| *item == name) {
            self.columns.remove(index);
            for row in &mut self.rows {
                row.remove(index);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Formats the table like those of Kafka's tools that separate columns with tabs.
    pub(super) fn tabbed(&self) -> String {
        let widths = self.widths(None);
        let line = |cells: &mut dyn Iterator<Item = &str>| {
            cells
                .zip(&widths)
                .map(|(cell, width)| format!("{cell:width$}\t"))
                .chain(["\n".to_owned()])
                .collect::<String>()
        };
        let names = line(&mut self.columns.iter().map(|(name, _)| *name));
        let rows = self
            .rows
            .iter()
            .map(|row| line(&mut row.iter().map(String::as_str)));
        std::iter::once(names).chain(rows).collect()
    }

    /// Returns an object for each row, keyed by column name. Only the `numeric` columns have
    /// numbers: a name such as `007` stays a string.
    pub(super) fn json(&self, numeric: &[&str]) -> Value {
        self.rows
            .iter()
            .map(|row| {
                let fields = self.columns.iter().zip(row).map(|((name, _), cell)| {
                    let value = match cell.parse::<i64>() {
                        Ok(number) if numeric.contains(name) => Value::from(number),
                        _ => Value::from(cell.as_str()),
                    };
                    ((*name).to_owned(), value)
                });
                Value::Object(fields.collect())
            })
            .collect()
    }

    /// Formats the table as aligned text, at most `width_max` characters wide if possible.
    pub(super) fn text(&self, width_max: Option<usize>) -> String {
        let widths = self.widths(width_max);
        let line = |cells: &mut dyn Iterator<Item = &str>| {
            let mut line = String::new();
            for (cell, width) in cells.zip(&widths) {
                line.push_str(&truncate(cell, *width));
                let missing = width.saturating_sub(cell.chars().count());
                line.extend(std::iter::repeat_n(' ', missing + 1));
            }
            line.truncate(line.trim_end().len());
            line.push('\n');
            line
        };
        let names = line(&mut self.columns.iter().map(|(name, _)| *name));
        let rows = self
            .rows
            .iter()
            .map(|row| line(&mut row.iter().map(String::as_str)));
        std::iter::once(names).chain(rows).collect()
    }

    fn widths(&self, width_max: Option<usize>) -> Vec<usize> {
        let needed = |(index, (name, width)): (usize, &(&str, usize))| {
            let longest = self
                .rows
                .iter()
                .filter_map(|row| row.get(index))
                .map(|cell| cell.chars().count())
                .max();
            let least = match width_max {
                Some(_) => name.len(),
                None => *width,
            };
            longest.unwrap_or_default().max(least).max(name.len())
        };
        let mut widths: Vec<usize> = self.columns.iter().enumerate().map(needed).collect();
        let Some(width_max) = width_max else {
            return widths;
        };
        // Shrink the widest column first.
        while widths.iter().sum::<usize>() + widths.len() - 1 > width_max {
            match widths.iter_mut().max() {
                Some(widest) if *widest > WIDTH_MIN => *widest -= 1,
                _ => break,
            }
        }
        widths
    }
}

/// Truncates `text` to `width` characters, ending with an ellipsis if it was longer.
fn truncate(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    let beginning = text.chars().take(width.saturating_sub(1));
    beginning.chain(['…']).collect()
}

/// Formats a size in the largest binary unit that fits.
pub(super) fn bytes(count: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let unit = units.iter().find(|(bits, _)| count >> bits > 0);
    match unit {
        // One decimal place.
        Some((bits, name)) => {
            let tenths = (u128::from(count) * 10) >> bits;
            format!("{}.{} {name}", tenths / 10, tenths % 10)
        }
        None => format!("{count} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let mut table = Table::new(&[("GROUP", 10), ("CONSUMER-ID", 15), ("LAG", 5)]);
        let cell = str::to_owned;
        table.row([
            cell("letters"),
            cell("a-consumer-with-a-long-id"),
            cell("7"),
        ]);
        table.row([cell("a\nb"), cell(NOTHING), cell("0")]);
        table
    }

    #[test]
    fn columns_have_kafkas_widths_outside_a_terminal() {
        let expected = "\
GROUP      CONSUMER-ID               LAG
letters    a-consumer-with-a-long-id 7
a\\nb       -                         0
";
        assert_eq!(table().text(None), expected);
    }

    #[test]
    fn hidden_column_is_omitted() {
        let mut table = table();
        table.hide("CONSUMER-ID");
        assert_eq!(table.text(Some(80)), "GROUP   LAG\nletters 7\na\\nb    0\n");
    }

    #[test]
    fn widest_column_is_truncated_on_a_terminal() {
        let text = table().text(Some(30));
        let expected = "\
GROUP   CONSUMER-ID        LAG
letters a-consumer-with-a… 7
a\\nb    -                  0
";
        assert_eq!(text, expected);
    }
}
