use super::*;

fn epochs(entries: &[(i32, i64)]) -> LeaderEpochs {
    let mut epochs = LeaderEpochs::default();
    for (epoch, start_offset) in entries {
        epochs.assign(LeaderEpoch(*epoch), Offset(*start_offset));
    }
    epochs
}

fn shown(epochs: &LeaderEpochs) -> Vec<(i32, i64)> {
    epochs
        .entries()
        .iter()
        .map(|e| (e.epoch.0, e.start_offset.0))
        .collect()
}

fn end_offset(epochs: &LeaderEpochs, epoch: i32) -> Option<(i32, i64)> {
    epochs
        .end_offset_for(LeaderEpoch(epoch), Offset(100))
        .map(|(epoch, offset)| (epoch.0, offset.0))
}

#[test]
fn assign_records_only_the_first_offset_of_an_epoch() {
    let mut epochs = epochs(&[(1, 0)]);
    assert!(!epochs.assign(LeaderEpoch(1), Offset(5)));
    assert!(epochs.assign(LeaderEpoch(3), Offset(5)));
    assert!(!epochs.assign(LeaderEpoch(-1), Offset(9)));
    assert!(!epochs.assign(LeaderEpoch(4), Offset(-1)));
    assert_eq!(shown(&epochs), [(1, 0), (3, 5)]);
}

#[test]
fn assign_removes_conflicting_entries() {
    assert_eq!(
        shown(&epochs(&[(1, 0), (2, 10), (3, 20), (4, 15)])),
        [(1, 0), (2, 10), (4, 15)]
    );
    assert_eq!(
        shown(&epochs(&[(1, 0), (2, 10), (3, 10)])),
        [(1, 0), (3, 10)]
    );
    assert_eq!(shown(&epochs(&[(5, 7), (5, 3)])), [(5, 3)]);
    assert_eq!(shown(&epochs(&[(5, 7), (4, 9)])), [(4, 9)]);
}

#[test]
fn epoch_ends_at_the_start_of_the_next_known_epoch() {
    let epochs = epochs(&[(2, 10), (4, 20), (7, 50)]);
    assert_eq!(end_offset(&epochs, 7), Some((7, 100)));
    assert_eq!(end_offset(&epochs, 4), Some((4, 50)));
    assert_eq!(end_offset(&epochs, 3), Some((2, 20)));
    assert_eq!(end_offset(&epochs, 6), Some((4, 50)));
    assert_eq!(end_offset(&epochs, 1), Some((1, 10)));
    assert_eq!(end_offset(&epochs, 8), None);
    assert_eq!(end_offset(&epochs, -1), None);
    assert_eq!(end_offset(&LeaderEpochs::default(), 0), None);
}

#[test]
fn epoch_for_returns_the_epoch_that_covers_the_offset() {
    let epochs = epochs(&[(2, 10), (4, 20)]);
    let of = |offset| epochs.epoch_for(Offset(offset)).map(|epoch| epoch.0);
    assert_eq!(
        [of(9), of(10), of(19), of(20), of(99)],
        [None, Some(2), Some(2), Some(4), Some(4)]
    );
}

#[test]
fn truncate_from_end_removes_epochs_at_or_after_the_offset() {
    let mut epochs = epochs(&[(2, 10), (4, 20)]);
    assert!(!epochs.truncate_from_end(Offset(21)));
    assert!(epochs.truncate_from_end(Offset(20)));
    assert_eq!(shown(&epochs), [(2, 10)]);
}

#[test]
fn truncate_from_start_keeps_the_covering_epoch() {
    let mut epochs = epochs(&[(2, 10), (4, 20), (7, 50)]);
    assert!(!epochs.truncate_from_start(Offset(5)));
    assert!(!epochs.truncate_from_start(Offset(10)));
    assert!(epochs.truncate_from_start(Offset(30)));
    assert_eq!(shown(&epochs), [(4, 30), (7, 50)]);
    assert!(epochs.truncate_from_start(Offset(50)));
    assert_eq!(shown(&epochs), [(7, 50)]);
}

#[test]
fn checkpoint_matches_kafka_format() {
    let text = "0\n2\n0 0\n5 42\n";
    let epochs = LeaderEpochs::parse(text).unwrap();
    assert_eq!(shown(&epochs), [(0, 0), (5, 42)]);
    assert_eq!(epochs.to_text(), text);
    assert_eq!(LeaderEpochs::parse(""), Ok(LeaderEpochs::default()));
    assert!(LeaderEpochs::parse("0\n1\n-1 0\n").is_err());
    assert!(LeaderEpochs::parse("0\n1\n1\n").is_err());
}
