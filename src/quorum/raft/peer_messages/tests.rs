//! Pins the encoding of every Raft message, which nodes of different releases share, and tests
//! invalid input.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use expect_test::{Expect, expect};
use openraft::{BasicNode, EntryPayload};

use super::*;
use crate::raft::types::{
    Entry, LeaderId, LogId, Membership, Records, SnapshotMeta, StoredMembership, Vote,
};
use milena_metadata::MetadataRecord;
use milena_random::SplitMix64;

fn at(index: u64) -> LogId {
    let leader_id = LeaderId {
        term: 3,
        node_id: 1,
    };
    LogId { leader_id, index }
}

fn members() -> Membership {
    let nodes = BTreeMap::from([1, 2].map(|id| (id, BasicNode::new(format!("h:{id}")))));
    Membership::new(vec![BTreeSet::from([1, 2])], nodes).unwrap()
}

fn entries() -> Vec<StoredEntry> {
    let records = [MetadataRecord::ProducerIds { next: 1000 }];
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Records(Arc::from(records))),
        EntryPayload::Membership(members()),
    ];
    payloads
        .into_iter()
        .zip(700..)
        .map(|(payload, index)| Entry {
            log_id: at(index),
            payload,
        })
        .map(|entry| StoredEntry::of(&entry).unwrap())
        .collect()
}

fn requests() -> Vec<PeerRequest> {
    let leader = StoredVote::from(Vote::new_committed(3, 1));
    let candidacy = |is_transfer| Candidacy {
        vote: Vote::new(4, 2).into(),
        last: Some(at(700).into()),
        is_transfer,
    };
    let head = SnapshotHead::from(&SnapshotMeta {
        last_log_id: Some(at(700)),
        last_membership: StoredMembership::new(Some(at(0)), members()),
    });
    vec![
        PeerRequest::Append(Append {
            leader,
            previous: Some(at(699).into()),
            entries: entries(),
            committed: None,
        }),
        PeerRequest::PreVote(candidacy(false)),
        PeerRequest::Vote(candidacy(true)),
        PeerRequest::Snapshot(SnapshotPart {
            leader,
            head,
            length: 300,
            position: 2,
            bytes: vec![7, 8],
        }),
        PeerRequest::Transfer(Transfer {
            leader,
            to: 2,
            last: None,
        }),
        PeerRequest::Admit(Incarnation(5)),
    ]
}

fn responses() -> Vec<PeerResponse> {
    let vote = StoredVote::from(Vote::new(4, 2));
    vec![
        PeerResponse::Appended(Appended::All),
        PeerResponse::Appended(Appended::UpTo(Some(at(700).into()))),
        PeerResponse::Appended(Appended::Conflict),
        PeerResponse::Appended(Appended::HigherVote(vote)),
        PeerResponse::Voted(Voted {
            vote,
            is_granted: true,
            last: None,
        }),
        PeerResponse::SnapshotTaken(vote),
        PeerResponse::Done(()),
        PeerResponse::Emptied(Incarnation(5)),
        PeerResponse::Refused("no".to_owned()),
    ]
}

fn digits(all: impl IntoIterator<Item = Vec<u8>>) -> String {
    let line = |bytes: Vec<u8>| -> String { bytes.iter().map(|b| format!("{b:02x}")).collect() };
    all.into_iter().map(|bytes| line(bytes) + "\n").collect()
}

fn check(written: Vec<Vec<u8>>, expected: &Expect) {
    expected.assert_eq(&digits(written));
}

#[test]
fn the_encoding_is_stable() {
    let written = requests().iter().map(|r| r.write().unwrap()).collect();
    check(
        written,
        &expect![[r#"
            0101030101010301fbbb02030301fbbc02000301fbbd020301080003fbd0070301fbbe020201020102020103683a310203683a3200dc94c61f
            0102040200010301fbbc02001b5d6653
            0103040200010301fbbc0201d9297c36
            0104030101010301fbbc020103010001020102020103683a310203683a32fb2c01020207089468c075
            0105030101020017a28a99
            0106052a741b99
        "#]],
    );
    let written = responses().iter().map(|r| r.write().unwrap()).collect();
    check(
        written,
        &expect![[r#"
            01010073a987d6
            010101010301fbbc020a2b5192
            01010284d9bc37
            010103040200f265b25b
            0102040200010020e33144
            01030402005404daa6
            0104ba785925
            010505b3dcfcad
            0106026e6f2c41dbbd
        "#]],
    );
}

#[test]
fn messages_round_trip() {
    for request in requests() {
        assert_eq!(PeerRequest::read(&request.write().unwrap()), Ok(request));
    }
    for response in responses() {
        assert_eq!(PeerResponse::read(&response.write().unwrap()), Ok(response));
    }
    for (sent, entry) in entries().into_iter().zip(entries()) {
        let entry = entry.into_entry().unwrap();
        assert_eq!(StoredEntry::of(&entry), Ok(sent));
    }
}

#[test]
fn truncated_messages_are_rejected() {
    for request in requests() {
        let bytes = request.write().unwrap();
        for length in 0..bytes.len() {
            let read = PeerRequest::read(&bytes[..length]);
            assert!(read.is_err(), "{length} bytes of {request:?}");
        }
    }
}

#[test]
fn corrupt_messages_are_rejected() {
    let mut random = SplitMix64::new(7);
    for request in requests() {
        let sent = request.write().unwrap();
        for _ in 0..2_000 {
            let mut bytes = sent.clone();
            for _ in 0..=random.below(3) {
                let place = random.index(bytes.len());
                bytes[place] = random.next_u64().to_le_bytes()[0];
            }
            let read = PeerRequest::read(&bytes);
            assert!(bytes == sent || read.is_err(), "{bytes:?}");
        }
    }
}

/// Appends a valid checksum.
fn with_checksum(message: &[u8]) -> Vec<u8> {
    [message, &checksum(message)].concat()
}

#[test]
fn random_fields_are_rejected_or_round_trip() {
    let mut random = SplitMix64::new(7);
    for _ in 0..20_000 {
        let kind = random.next_u64().to_le_bytes()[0] % 8;
        let mut message = vec![VERSION, kind];
        message.extend((0..random.below(40)).map(|_| random.next_u64().to_le_bytes()[0]));
        if let Ok(request) = PeerRequest::read(&with_checksum(&message)) {
            assert_eq!(PeerRequest::read(&request.write().unwrap()), Ok(request));
        }
    }
}

#[test]
fn the_error_names_an_unknown_kind_or_version() {
    let newer = PeerRequest::read(&with_checksum(&[1, 99, 0]))
        .unwrap_err()
        .to_string();
    assert!(newer.contains("kind 99, version 1"), "{newer}");
    let newer = PeerResponse::read(&with_checksum(&[2, 1, 0]))
        .unwrap_err()
        .to_string();
    assert!(newer.contains("kind 1, version 2"), "{newer}");
}

#[test]
fn a_false_length_allocates_nothing() {
    // 253 marks an eight-byte varint, here the claimed number of entries.
    let mut hostile = vec![1, 1, 3, 1, 1, 0, 253];
    hostile.extend_from_slice(&(1u64 << 40).to_le_bytes());
    let read = PeerRequest::read(&with_checksum(&hostile));
    assert!(matches!(
        read,
        Err(UnreadableMessage::Damaged { kind: 1, .. })
    ));
}
