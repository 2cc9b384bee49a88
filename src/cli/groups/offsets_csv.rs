//! The CSV format of `--export` and `--from-file`: `topic,partition,offset`, with the group in
//! front if the file covers several groups. Any field may be quoted, as in Kafka's files.

use std::collections::BTreeMap;

use milena_settings::properties::encoding;
use milena_wire::model::{Offset, TopicPartition};

/// A line that cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub(super) struct InvalidCsv {
    line: usize,
    problem: &'static str,
}

/// Returns one line, with quotes where a field needs them.
pub(super) fn line(fields: &[&str]) -> String {
    let mut writer = csv::Writer::from_writer(Vec::new());
    writer
        .write_record(fields)
        .expect("a Vec accepts any write");
    let bytes = writer.into_inner().expect("a Vec accepts any write");
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns the offsets of `group`. Lines without a group are valid only if `is_only_group` is set.
///
/// Spreadsheets also save semicolons or tabs, a header, empty rows and empty trailing columns.
pub(super) fn parse(
    bytes: &[u8],
    group: &str,
    is_only_group: bool,
) -> Result<BTreeMap<TopicPartition, Offset>, InvalidCsv> {
    let text = encoding::decode(bytes).map_err(|(line, problem)| InvalidCsv { line, problem })?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut reader = csv::ReaderBuilder::new()
        .delimiter(delimiter(&text))
        .has_headers(false)
        .flexible(true)
        .trim(csv::Trim::All)
        .from_reader(text.as_bytes());
    let mut offsets = BTreeMap::new();
    for record in reader.records() {
        let record =
            record.expect("the text is UTF-8, in memory, and may have any number of fields");
        let start = record.position().map_or(0, csv::Position::byte);
        let invalid = |problem| InvalidCsv {
            line: line_number(&text, start),
            problem,
        };
        let mut fields: Vec<&str> = record.iter().collect();
        while fields.pop_if(|field| field.is_empty()).is_some() {}
        let (owner, topic, partition, offset) = match fields[..] {
            [] => continue,
            [topic, partition, offset] if is_only_group => (group, topic, partition, offset),
            [owner, topic, partition, offset] => (owner, topic, partition, offset),
            _ if is_only_group => return Err(invalid("expected topic,partition,offset")),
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
        if owner == group {
            offsets.insert(TopicPartition::new(topic, partition), Offset(offset));
        }
    }
    Ok(offsets)
}

/// Returns the last separator in the text. Only the group, which comes first, can contain one
/// itself.
fn delimiter(text: &str) -> u8 {
    let mut bytes = text.trim_end().bytes();
    bytes.rfind(|byte| b",;\t".contains(byte)).unwrap_or(b',')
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
        ] {
            let parsed = parse(text.as_bytes(), "me", true);
            assert_eq!(parsed.as_ref(), Ok(&expected), "{text}");
        }
        let group = "a \"group\", with; separators";
        let exported = line(&[group, "a", "0", "5"]);
        assert_eq!(parse(exported.as_bytes(), group, false), Ok(expected));
    }

    #[test]
    fn an_invalid_line_is_reported_by_its_number() {
        for text in ["a,0,5\n\na,0", "a,0,5\r\n\r\na,0,1.234", "\n\na,x,1"] {
            assert_eq!(parse(text.as_bytes(), "me", true).unwrap_err().line, 3);
        }
        assert!(parse(b"a,0,5", "me", false).is_err());
    }
}
