//! The CSV format of `--export` and `--from-file`: `topic,partition,offset`, with the group in
//! front if the file covers several groups. Any field may be quoted, as in Kafka's files.

use std::borrow::Cow;
use std::collections::BTreeMap;

use milena_settings::properties::encoding;
use milena_toolkit::csv::cell;
use milena_wire::model::{Offset, TopicPartition};

/// A line that cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub(super) struct InvalidCsv {
    line: usize,
    problem: &'static str,
}

const DELIMITERS: [u8; 3] = *b",;\t";

/// Returns a group id in a form that a spreadsheet does not evaluate: after an apostrophe, if it
/// could be a formula. One like `-a` can call nothing, and stays as it is for Kafka's tool.
pub(super) fn defused(group: &str) -> Cow<'_, str> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    if cell::starts_like_formula(group) && !group.chars().all(is_plain) {
        Cow::Owned(format!("'{group}"))
    } else {
        Cow::Borrowed(group)
    }
}

/// The indexes of the columns, from a header.
#[derive(Clone, Copy)]
struct Columns {
    group: Option<usize>,
    /// Whether only its place suggests that this column is the group.
    is_group_guessed: bool,
    /// The topic, the partition and the offset.
    required: [usize; 3],
    count: usize,
    has_several_offsets: bool,
}

impl Columns {
    fn of(header: &csv::StringRecord) -> Option<Columns> {
        let normal = |field: &str| field.to_ascii_lowercase().replace(['_', ' ', '.', '-'], "");
        let mut names: Vec<String> = header.iter().map(normal).collect();
        while names.pop_if(|name| name.is_empty()).is_some() {}
        let find = |wanted: &str| names.iter().position(|name| name == wanted);
        // The table of `--describe` also has the end of the log.
        let is_offset = |name: &String| name.contains("offset") && !name.ends_with("endoffset");
        let required = [
            find("topic")?,
            find("partition")?,
            names.iter().position(is_offset)?,
        ];
        let group = find("group").or(names.iter().position(|name| name.contains("group")));
        // In the layout of an export, the first column is the group under any name.
        let is_exported = required == [1, 2, 3] && names.len() == 4 && !names[0].is_empty();
        Some(Columns {
            group: group.or(is_exported.then_some(0)),
            is_group_guessed: group.is_none() && is_exported,
            required,
            count: names.len(),
            has_several_offsets: names.iter().filter(|name| is_offset(name)).count() > 1,
        })
    }

    /// Returns a row that may be for another group, according to a column that is not named as the
    /// group's.
    fn ambiguous_row<'a>(
        self,
        rows: &'a [csv::StringRecord],
        group: &str,
    ) -> Option<&'a csv::StringRecord> {
        let mut rows = rows.iter().filter(|row| !row.as_slice().is_empty());
        let is_own = |row: &csv::StringRecord, at| {
            row.get(at)
                .is_some_and(|it| it == group.trim() || it == defused(group).trim())
        };
        let mut others = (0..self.count).filter(|at| !self.required.contains(at));
        match others.find(|at| rows.clone().any(|row| is_own(row, *at))) {
            Some(at) if self.group.is_none() => rows.find(|row| !is_own(row, at)),
            None if self.is_group_guessed => rows.next(),
            _ => None,
        }
    }

    /// Returns the fields of a row in the order of a file without a header.
    fn select<'a>(self, fields: &[&'a str]) -> Result<Vec<&'a str>, &'static str> {
        if self.has_several_offsets {
            return Err("the header names several offsets; keep only the one to reset to");
        }
        if fields.len() > self.count {
            return Err("the line has more fields than the header");
        }
        let indexes = self.group.into_iter().chain(self.required);
        let field = |index: usize| fields.get(index).copied().unwrap_or_default();
        Ok(indexes.map(field).collect())
    }
}

fn rows(text: &str, delimiter: u8) -> Vec<csv::StringRecord> {
    let reader = csv::ReaderBuilder::new()
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true)
        .trim(csv::Trim::All)
        .from_reader(text.as_bytes());
    let rows: Result<_, _> = reader.into_records().collect();
    rows.expect("the text is UTF-8, in memory, and may have any number of fields")
}

/// Returns the rows with data, and the columns if there is a header. Rows of fewer than three fields
/// above the header are a title.
fn table(text: &str) -> (Vec<csv::StringRecord>, Option<Columns>) {
    for delimiter in DELIMITERS {
        let mut rows = rows(text, delimiter);
        let filled = |row: &csv::StringRecord| row.iter().filter(|it| !it.is_empty()).count();
        let first = rows.iter().position(|row| filled(row) >= 3);
        if let Some((index, columns)) = first.and_then(|at| Some((at, Columns::of(&rows[at])?))) {
            return (rows.split_off(index + 1), Some(columns));
        }
    }
    // Only the group, which comes first, can contain a delimiter itself.
    let mut bytes = text.trim_end().bytes();
    let last = bytes.rfind(|byte| DELIMITERS.contains(byte));
    (rows(text, last.unwrap_or(b',')), None)
}

/// Returns the group ids in the file that differ from `group` only in case.
pub(super) fn other_spellings(bytes: &[u8], group: &str) -> Vec<String> {
    let text = encoding::decode(bytes)
        .unwrap_or_default()
        .replace("\r\n", "\n")
        .replace('\r', "\n");
    let (rows, columns) = table(&text);
    let owner = |row: &csv::StringRecord| {
        let index = columns.map_or((row.len() > 3).then_some(0), |it| it.group)?;
        let owner = row.get(index).filter(|it| *it != group.trim())?;
        (owner.to_lowercase() == group.trim().to_lowercase()).then(|| owner.to_owned())
    };
    rows.iter().filter_map(owner).collect()
}

/// Returns the offsets of `group`. Lines without a group are valid only if `is_only_group` is set.
///
/// Spreadsheets also save semicolons or tabs, empty rows and empty trailing columns. With a header,
/// the columns may be in any order, and others are ignored.
pub(super) fn parse(
    bytes: &[u8],
    group: &str,
    is_only_group: bool,
) -> Result<BTreeMap<TopicPartition, Offset>, InvalidCsv> {
    let text = encoding::decode(bytes).map_err(|(line, problem)| InvalidCsv { line, problem })?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let (rows, columns) = table(&text);
    let ambiguous = columns
        .filter(|_| is_only_group)
        .and_then(|it| it.ambiguous_row(&rows, group));
    let mut offsets: BTreeMap<&str, BTreeMap<_, _>> = BTreeMap::new();
    for row in &rows {
        let start = row.position().map_or(0, csv::Position::byte);
        let invalid = |problem| InvalidCsv {
            line: line_number(&text, start),
            problem,
        };
        if ambiguous == Some(row) {
            return Err(invalid(
                "an extra column may name another group; give it the header group, or remove it",
            ));
        }
        let mut fields: Vec<&str> = row.iter().collect();
        while fields.pop_if(|field| field.is_empty()).is_some() {}
        let has_several_lines = fields.iter().any(|field| field.contains('\n'));
        if has_several_lines && text.matches('"').count() % 2 == 1 {
            return Err(invalid("a quotation mark is not closed"));
        }
        if let Some(columns) = columns.filter(|_| !fields.is_empty()) {
            fields = columns.select(&fields).map_err(invalid)?;
        }
        let (owner, topic, partition, offset) = match fields[..] {
            [] => continue,
            [topic, partition, offset] if is_only_group => (group.trim(), topic, partition, offset),
            [owner, topic, partition, offset] => (owner, topic, partition, offset),
            _ if is_only_group => {
                return Err(invalid(
                    "expected topic,partition,offset; other columns need a header with these names",
                ));
            }
            _ => return Err(invalid("expected group,topic,partition,offset")),
        };
        if partition.eq_ignore_ascii_case("partition") {
            continue;
        }
        let (Ok(partition), Ok(offset)) = (partition.parse(), offset.parse()) else {
            return Err(invalid(
                "the partition and the offset must be whole numbers",
            ));
        };
        let partition = TopicPartition::new(topic, partition);
        let earlier = offsets
            .entry(owner)
            .or_default()
            .insert(partition, Offset(offset));
        if earlier.is_some_and(|earlier| earlier.0 != offset) {
            return Err(invalid(
                "an earlier line has another offset for this partition",
            ));
        }
    }
    let found = offsets.remove(defused(group).trim());
    Ok(found.or(offsets.remove(group.trim())).unwrap_or_default())
}

/// The position of a record precedes the blank lines that the reader skipped.
fn line_number(text: &str, position: u64) -> usize {
    let rest = usize::try_from(position).ok().and_then(|at| text.get(at..));
    let rest = rest.unwrap_or_default().trim_start_matches('\n');
    text[..text.len() - rest.len()].split('\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_toolkit::csv::cell::line;

    #[test]
    fn files_of_kafka_and_of_spreadsheets_are_read() {
        let expected = BTreeMap::from([(TopicPartition::new("a", 0), Offset(5))]);
        for text in [
            "a,0,5\n",
            "\"a\",\"0\",\"5\"",
            "me,a,0,5\ryou,b,0,6\r",
            "\u{feff}Topic;Partition;Offset\r\n;;\r\na;0;5;\r\n",
            "a\t0\t5\n \n",
            "a , 0 , 5\t\n",
            ",topic,partition,offset\n0,a,0,5\n",
            "offset,topic,partition\n5,a,0\n",
            "Topic,Partition,Offset,Consumer Group\na,0,5,me\na,0,6,you\n",
            "App,Topic,Partition,Offset\nme,a,0,5\nyou,a,0,6\n",
            "sep=;\nOffsets of May\n\nNote;Partition;Topic;New offset;Group\n1,5;0;a;5;me\nx;0;a;6;you\n",
            "GROUP\tTOPIC\tPARTITION\tCURRENT-OFFSET\tLAG\nme\ta\t0\t5\t-\n",
        ] {
            let parsed = parse(text.as_bytes(), "me", true);
            assert_eq!(parsed.as_ref(), Ok(&expected), "{text}");
        }
        let group = "a \"group\", with; separators";
        let exported = line(&[group, "a", "0", "5"]);
        assert_eq!(parse(exported.as_bytes(), group, false), Ok(expected));
    }

    #[test]
    fn a_group_id_is_exported_as_text_and_found_again() {
        let groups = ["=1+1", "'=1+1", " @a", "-a", "-a()", "a;=1+1"];
        let lines = (0..).zip(groups);
        let lines = lines.map(|(at, group)| line(&[&*defused(group), "a", "0", &at.to_string()]));
        let file: String = lines.collect();
        let expected =
            "'=1+1,a,0,0\n''=1+1,a,0,1\n' @a,a,0,2\n-a,a,0,3\n'-a(),a,0,4\n\"a;=1+1\",\"a\",0,5\n";
        assert_eq!(file, expected);
        let offset_in = |file: &str, group| {
            let offsets = parse(file.as_bytes(), group, false).unwrap();
            offsets.into_values().collect::<Vec<_>>()
        };
        for (offset, group) in (0..).zip(groups) {
            assert_eq!(offset_in(&file, group), [Offset(offset)], "{group}");
        }
        assert_eq!(offset_in("=1+1,a,0,7", "=1+1"), [Offset(7)]);
    }

    #[test]
    fn an_invalid_line_is_reported_by_its_number() {
        for text in [
            "a,0,5\n\na,0",
            "a,0,5\r\n\r\na,0,1.234",
            "\n\na,x,1",
            "group,topic,partition,offset\n\n1,2,3",
            "topic,partition,offset,new offset\n\na,0,1,2",
            "topic,partition,offset\n\na,0,1,234",
            "topic,partition,offset,app\na,0,1,me\na,0,2,you",
            "topic,partition,offset,app,note\na,0,1,me,x\na,1,2,you,x",
            "note,topic,partition,offset\n\nreplay,a,0,1",
            "topic,partition,offset,note\n\na,0,1,\"x\na,1,2,y",
        ] {
            assert_eq!(parse(text.as_bytes(), "me", true).unwrap_err().line, 3);
        }
        assert!(parse(b"a,0,5", "me", false).is_err());
    }
}
