use super::*;

fn partition(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition::new(topic, partition)
}

#[test]
fn offset_checkpoint_matches_kafka_format() {
    let text = "0\n3\n__consumer_offsets 43 0\nsmall 0 17\nzstdtopic 0 1\n";
    let offsets = parse_offsets(text).unwrap();
    assert_eq!(offsets[&partition("small", 0)], Offset(17));
    assert_eq!(offsets_to_text(&offsets), text);
    assert_eq!(offsets_to_text(&BTreeMap::new()), "0\n0\n");
    assert_eq!(parse_offsets("0\n0\n"), Ok(BTreeMap::new()));
}

#[test]
fn empty_checkpoint_has_no_entries() {
    assert_eq!(parse_offsets(""), Ok(BTreeMap::new()));
    assert_eq!(parse_offsets("0\n"), Ok(BTreeMap::new()));
}

#[test]
fn parse_error_names_the_line() {
    let version = InvalidCheckpoint::Version("1".to_owned());
    assert_eq!(parse_offsets("1\n0\n"), Err(version));
    let malformed = |line, text: &str| {
        let text = text.to_owned();
        Err(InvalidCheckpoint::Malformed { line, text })
    };
    assert_eq!(parse_offsets("0\nx\n"), malformed(2, "x"));
    assert_eq!(parse_offsets("0\n2\na 0 1\nb 0\n"), malformed(4, "b 0"));
    assert_eq!(parse_offsets("0\n1\na 0 1 2\n"), malformed(3, "a 0 1 2"));
    let count = InvalidCheckpoint::Count {
        expected: 9_999_999_999,
        found: 1,
    };
    assert_eq!(parse_offsets("0\n9999999999\na 0 1\n"), Err(count));
}

#[test]
fn no_flipped_bit_changes_an_offset_in_a_file_with_a_checksum_entry() {
    let offsets = parse_offsets("0\n2\nt 0 100\nt 1 900\n").unwrap();
    let text = format_with_checksum(&offsets);
    assert_eq!(parse_offsets(&text).as_ref(), Ok(&offsets));
    for bit in 0..text.len() * 8 {
        let mut bytes = text.clone().into_bytes();
        bytes[bit / 8] ^= 1 << (bit % 8);
        if let Ok(Ok(read)) = str::from_utf8(&bytes).map(parse_offsets) {
            let is_kept = |(name, offset)| read.get(name) == Some(offset);
            assert!(offsets.iter().all(is_kept), "bit {bit}: {read:?}");
        }
    }
}

#[test]
fn a_checksum_entry_that_an_earlier_release_has_carried_over_is_ignored() {
    let offsets = parse_offsets("0\n2\n#crc32c 0 5\nt 0 100\n").unwrap();
    assert_eq!(offsets_to_text(&offsets), "0\n1\nt 0 100\n");
    assert_eq!(parse_offsets("0\n1\n#crc32c 0 5\n"), Ok(BTreeMap::new()));
}
