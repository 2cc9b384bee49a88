//! Pins the stored bytes of entries, votes and snapshots, in the current and earlier formats.

use std::sync::Arc;

use super::*;

fn id() -> LogId {
    LogId {
        leader_id: LeaderId {
            term: 3,
            node_id: 1,
        },
        index: 700,
    }
}

fn entry() -> Entry {
    let records = [MetadataRecord::ProducerIds { next: 1000 }];
    Entry {
        log_id: id(),
        payload: EntryPayload::Normal(Records(Arc::from(records))),
    }
}

#[test]
fn the_stored_encoding_is_stable() {
    let vote = StoredVote::from(Vote::new_committed(3, 1));
    assert_eq!(encode(&vote).unwrap(), [3, 1, 1]);
    assert_eq!(
        encode(&StoredLogId::from(id())).unwrap(),
        [3, 1, 251, 188, 2]
    );
    let bytes = StoredEntry::write(&entry()).unwrap();
    assert_eq!(bytes, [3, 1, 251, 188, 2, 3, 1, 8, 0, 3, 251, 208, 7]);
    assert_eq!(StoredEntry::read(&bytes).unwrap(), entry());
}

#[test]
fn an_entry_of_the_first_release_is_read() {
    let first = [3, 1, 251, 188, 2, 1, 1, 8, 251, 208, 7];
    assert_eq!(StoredEntry::read(&first).unwrap(), entry());
}

#[test]
fn snapshots_of_the_first_release_and_of_today_are_read() {
    let members = Membership::new(
        vec![BTreeSet::from([1])],
        BTreeMap::from([(1, BasicNode::new(""))]),
    )
    .unwrap();
    let members = StoredMembership::new(Some(id()), members);
    for records in [vec![], vec![MetadataRecord::ProducerIds { next: 1000 }]] {
        let snapshot = StateSnapshot::new(Some(id()), &members, records.clone());
        let first: Vec<_> = records
            .iter()
            .map(|_| FirstRecord::ProducerIds { next: 1000 })
            .collect();
        for bytes in [
            encode(&(&snapshot.head, first)).unwrap(),
            snapshot.write().unwrap(),
        ] {
            assert_eq!(StateSnapshot::read(&bytes).unwrap(), snapshot);
        }
    }
}

#[test]
fn members_survive_storage_with_learners_and_joint_voters() {
    let members = Membership::new(
        vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])],
        BTreeMap::from([1, 2, 3, 4].map(|id| (id, BasicNode::new(format!("host:{id}"))))),
    )
    .unwrap();
    let stored = StoredMembers::from(&members);
    let read: StoredMembers = decode(&encode(&stored).unwrap()).unwrap();
    assert_eq!(Membership::from(read), members);
}
