use bytes::Bytes;

use super::Verdict;
use super::records::Comparison;
use milena_wire::model::{Offset, Timestamp};
use milena_wire::record::{BatchBuilder, BatchHeader};

/// Records such as `a=1`, one at each offset. `a=` is a tombstone, and `-` a removed record.
fn compare(source: &str, mirror: &str, is_compacted: bool) -> Verdict {
    let batch = |offset, record: &str| -> Option<(BatchHeader, Bytes)> {
        let (key, value) = record.split_once('=')?;
        let value = Some(value.as_bytes()).filter(|it| !it.is_empty());
        let mut builder = BatchBuilder::new().base_offset(Offset(offset));
        builder.append(Timestamp(1), Some(key.as_bytes()), value, &[]);
        let bytes = builder.build().unwrap();
        Some((BatchHeader::parse(&bytes).unwrap(), bytes))
    };
    let mut comparison = Comparison::new(Offset(0)..Offset(100), is_compacted);
    for (offset, (one, other)) in (0..).zip(source.split(' ').zip(mirror.split(' '))) {
        comparison.add([batch(offset, one), batch(offset, other)]);
    }
    let mut verdict = Verdict::default();
    comparison.finish(&mut verdict);
    verdict
}

#[test]
fn without_compaction_every_batch_must_be_equal() {
    let equal = compare("a=1 a=2", "a=1 a=2", false);
    assert_eq!((equal.records, equal.differences), (2, vec![]));
    for (mirror, difference) in [
        ("- a=2", "the batch at offset 0 is only in the source"),
        ("a=1 a=3", "the batches at offset 1 differ"),
    ] {
        assert_eq!(compare("a=1 a=2", mirror, false).differences, [difference]);
    }
}

#[test]
fn compaction_explains_only_superseded_records_and_tombstones() {
    for (source, mirror) in [("- a=2", "a=1 a=2"), ("a=1 a=", "- -"), ("- a=", "a=1 a=")] {
        let verdict = compare(source, mirror, true);
        assert!(
            verdict.differences.is_empty() && verdict.compacted > 0,
            "{verdict:?}"
        );
    }
    for (source, mirror) in [("a=1 a=2", "a=1 -"), ("- b=1", "a=1 b=1"), ("a=1", "a=2")] {
        assert_eq!(
            compare(source, mirror, true).differences.len(),
            1,
            "{source}"
        );
    }
}
