use proptest::prelude::*;

use super::*;

fn segment(at: usize, timestamp: Option<i64>, size: u64, has_aborted: bool) -> SegmentInfo {
    let base_offset = Offset(at as i64 * 10);
    SegmentInfo {
        size,
        has_aborted,
        max_timestamp: timestamp.map(|timestamp| TimeEntry {
            timestamp: Timestamp(timestamp),
            offset: base_offset,
        }),
        ..SegmentInfo::empty(base_offset, Timestamp(0))
    }
}

/// The reference implementation: a linear scan.
fn walk(list: &SegmentList, from: usize, target: i64) -> Option<Offset> {
    list.iter()
        .skip(from)
        .find(|segment| {
            let known = segment.max_timestamp.expect("every one is known");
            known.timestamp >= Timestamp(target)
        })
        .map(|segment| segment.base_offset)
}

/// Repeats a lookup, supplying unknown timestamps, until it has a result.
fn resolve(
    list: &mut SegmentList,
    truth: &[i64],
    mut lookup: impl FnMut(&mut SegmentList) -> TimestampLookup,
) -> Option<Offset> {
    loop {
        match lookup(list) {
            TimestampLookup::Segment(found) => return Some(found.base_offset),
            TimestampLookup::None => return None,
            TimestampLookup::Unknown(segment) => {
                let timestamp = Timestamp(truth[segment.base_offset.0 as usize / 10]);
                let offset = segment.base_offset;
                list.note_maximum(offset, TimeEntry { timestamp, offset });
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn queries_match_a_linear_scan_after_any_change(
        all in prop::collection::vec((-1i64..20, any::<bool>(), 0u64..100, any::<bool>()), 1..30),
        lookups in prop::collection::vec((0usize..30, -1i64..22, 0u8..6), 1..30),
    ) {
        let truth: Vec<i64> = all.iter().map(|(timestamp, ..)| *timestamp).collect();
        let mut known = SegmentList::default();
        let mut list = SegmentList::default();
        let mut rest = all.iter().enumerate();
        for (from, target, change) in lookups {
            match change {
                0 if !list.is_empty() => {
                    let first = list[0].base_offset;
                    list.remove_segment(first);
                    known.remove_segment(first);
                }
                1..4 => {
                    if let Some((at, (timestamp, unknown, size, aborted))) = rest.next() {
                        let listed = (!unknown).then_some(*timestamp);
                        list.push(segment(at, listed, *size, *aborted));
                        known.push(segment(at, Some(*timestamp), *size, *aborted));
                    }
                }
                _ => {}
            }
            let target_timestamp = Timestamp(target);
            let found = resolve(&mut list, &truth, |list| list.first_reaching(from, target_timestamp));
            prop_assert_eq!(found, walk(&known, from, target));
            let largest = known.iter().filter_map(|s| s.max_timestamp).map(|t| t.timestamp.0).max();
            let found = resolve(&mut list, &truth, SegmentList::with_largest);
            prop_assert_eq!(found, largest.and_then(|largest| walk(&known, 0, largest)));
            let sizes: u64 = known.iter().map(|s| s.size).sum();
            prop_assert_eq!(list.bytes(), sizes);
            let aborted = known.iter().enumerate().skip(from).find(|(_, s)| s.has_aborted);
            let found = list.next_with_aborted(from).map(|(at, _)| at);
            prop_assert_eq!(found, aborted.map(|(at, _)| at));
        }
    }
}
