//! Tables of text. On a terminal they take no more room than it has; elsewhere the columns have the
//! widths that Kafka's tools give them.

use serde_json::Value;

use milena_wire::model::shown;

/// No column is cut below this.
const WIDTH_MIN: usize = 8;

/// What stands where there is nothing to say.
pub(super) const NOTHING: &str = "-";

/// See the module.
#[derive(Debug)]
pub(super) struct Table {
    /// Names, and the widths that Kafka gives them at least.
    columns: Vec<(&'static str, usize)>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// One without rows.
    pub(super) fn new(columns: &[(&'static str, usize)]) -> Table {
        Table {
            columns: columns.to_vec(),
            rows: Vec::new(),
        }
    }

    /// Adds a row, with a text for each column.
    pub(super) fn row<const N: usize>(&mut self, cells: [String; N]) {
        // What clients say of themselves must not move the cursor.
        let cells = cells.into_iter().map(|text| shown(text).to_string());
        self.rows.push(cells.collect());
    }

    /// Takes a column out.
    pub(super) fn hide(&mut self, name: &str) {
        if let Some(index) = self.columns.iter().position(|(one, _)| *one == name) {
            self.columns.remove(index);
            self.rows.iter_mut().for_each(|row| drop(row.remove(index)));
        }
    }

    /// Whether it has no rows.
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Its lines as those of Kafka's tools that part columns by tabs.
    pub(super) fn tabbed(&self) -> String {
        let widths = self.widths(None);
        let line = |cells: &mut dyn Iterator<Item = &str>| {
            let cells = cells
                .zip(&widths)
                .map(|(cell, width)| format!("{cell:width$}\t"));
            cells.chain(["\n".to_owned()]).collect::<String>()
        };
        let names = line(&mut self.columns.iter().map(|(name, _)| *name));
        let rows = self.rows.iter();
        let rows = rows.map(|row| line(&mut row.iter().map(String::as_str)));
        std::iter::once(names).chain(rows).collect()
    }

    /// Returns an object for each row, keyed by column name. Only the `numeric` columns have numbers: a name such
    /// as `007` stays a string.
    pub(super) fn json(&self, numeric: &[&str]) -> Value {
        let rows = self.rows.iter().map(|row| {
            let fields = self.columns.iter().zip(row).map(|((name, _), cell)| {
                let value = match cell.parse::<i64>() {
                    Ok(number) if numeric.contains(name) => Value::from(number),
                    _ => Value::from(cell.as_str()),
                };
                ((*name).to_owned(), value)
            });
            Value::Object(fields.collect())
        });
        rows.collect()
    }

    /// Its lines, none longer than `room` if that is possible.
    pub(super) fn text(&self, room: Option<usize>) -> String {
        let widths = self.widths(room);
        let line = |cells: &mut dyn Iterator<Item = &str>| {
            let mut line = String::new();
            for (cell, width) in cells.zip(&widths) {
                line.push_str(&cut(cell, *width));
                let missing = width.saturating_sub(cell.chars().count());
                line.extend(std::iter::repeat_n(' ', missing + 1));
            }
            line.truncate(line.trim_end().len());
            line.push('\n');
            line
        };
        let names = line(&mut self.columns.iter().map(|(name, _)| *name));
        let rows = self.rows.iter();
        let rows = rows.map(|row| line(&mut row.iter().map(String::as_str)));
        std::iter::once(names).chain(rows).collect()
    }

    fn widths(&self, room: Option<usize>) -> Vec<usize> {
        let needed = |(index, (name, width)): (usize, &(&str, usize))| {
            let cells = self.rows.iter().filter_map(|row| row.get(index));
            let longest = cells.map(|cell| cell.chars().count()).max();
            let least = match room {
                Some(_) => name.len(),
                None => *width,
            };
            longest.unwrap_or_default().max(least).max(name.len())
        };
        let mut widths: Vec<usize> = self.columns.iter().enumerate().map(needed).collect();
        let Some(room) = room else {
            return widths;
        };
        // The widest gives way first.
        while widths.iter().sum::<usize>() + widths.len() - 1 > room {
            match widths.iter_mut().max() {
                Some(widest) if *widest > WIDTH_MIN => *widest -= 1,
                _ => break,
            }
        }
        widths
    }
}

/// The text, or its beginning and a sign that there is more.
fn cut(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    let beginning = text.chars().take(width.saturating_sub(1));
    beginning.chain(['…']).collect()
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
    fn programs_find_columns_where_kafka_has_them() {
        let expected = "\
GROUP      CONSUMER-ID               LAG
letters    a-consumer-with-a-long-id 7
a\\nb       -                         0
";
        assert_eq!(table().text(None), expected);
    }

    #[test]
    fn a_column_can_be_taken_out() {
        let mut table = table();
        table.hide("CONSUMER-ID");
        assert_eq!(table.text(Some(80)), "GROUP   LAG\nletters 7\na\\nb    0\n");
    }

    #[test]
    fn on_a_terminal_the_longest_column_is_cut() {
        let text = table().text(Some(30));
        let expected = "\
GROUP   CONSUMER-ID        LAG
letters a-consumer-with-a… 7
a\\nb    -                  0
";
        assert_eq!(text, expected);
    }
}
