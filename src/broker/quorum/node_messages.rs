//! What nodes of one cluster ask each other on the controller listener, in a request of our own
//! (`api::controller_listener`): who asks whom, what kind of question it is, and its bytes.
//!
//! What voters and the controller say has versions of its own. Whoever changes anything else writes the
//! next version of the request. Invariant: a question that is
//! understood names its sender, and whom it takes the other for.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use milena_storage::quorum_log::codec::{CodecError, decode, encode};
use milena_wire::model::{BrokerId, ClusterId, Uuid};

/// What is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Question {
    /// Who are you? Answered with an [`Introduction`].
    Introduce,
    /// Something between voters (`actors::quorum`).
    Vote,
    /// Something of the controller (`controller_messages`).
    Change,
    /// How is the quorum? Answered with a `QuorumDescription`.
    Describe,
    /// As [`Question::Change`], for heartbeats, which are answered late.
    Heartbeat,
    /// A change of the members (`ChangeMember`).
    Members,
    /// What is this node asked? Answered with a question for it (`visitors`).
    Fetch,
}

impl Question {
    /// In the order of their numbers.
    const ALL: [Question; 7] = [
        Question::Introduce,
        Question::Vote,
        Question::Change,
        Question::Describe,
        Question::Heartbeat,
        Question::Members,
        Question::Fetch,
    ];
}

/// Who asks, and whom.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sender {
    /// Its cluster, once it belongs to one.
    pub(super) cluster: Option<ClusterId>,
    /// Its `node.id`.
    pub(super) node: BrokerId,
    /// This run of its process.
    pub(super) run: Uuid,
    /// The node that it wants to reach; none for whoever is at an address.
    pub(super) to: Option<BrokerId>,
    /// Where it is reached itself; empty if nowhere.
    pub(super) address: String,
}

/// Who a node is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Introduction {
    /// Its `node.id`.
    pub(super) node: BrokerId,
    /// Its cluster, once it belongs to one.
    pub(super) cluster: Option<ClusterId>,
    /// This run of its process.
    pub(super) run: Uuid,
    /// Whether its cluster had begun before the run that asks; none while it does not know.
    pub(super) has_begun: Option<bool>,
    /// The voters with which it would begin a cluster; none while it does not know.
    pub(super) founders: Option<BTreeSet<BrokerId>>,
    /// Who leads the quorum, if it knows.
    pub(super) leader: Option<BrokerId>,
    /// Where the members of the quorum are reached.
    pub(super) addresses: BTreeMap<BrokerId, String>,
}

/// What stands in front of the bytes of a question.
pub(super) fn write_head(question: Question, sender: &Sender) -> Result<Bytes, CodecError> {
    let sender = encode(sender)?;
    let length = u16::try_from(sender.len());
    let length = length.map_err(|_| CodecError::Encode("the sender is too long".to_owned()))?;
    let mut head = BytesMut::with_capacity(3 + sender.len());
    let kind = Question::ALL.iter().position(|kind| *kind == question);
    head.put_u8(
        kind.and_then(|kind| u8::try_from(kind).ok())
            .unwrap_or(u8::MAX),
    );
    head.put_u16(length);
    head.put_slice(&sender);
    Ok(head.freeze())
}

/// The parts of a question. The error is a sentence.
pub(super) fn read(mut body: Bytes) -> Result<(Question, Sender, Bytes), String> {
    let Some([kind, high, low]) = body.first_chunk().copied() else {
        return Err("the question is cut off".to_owned());
    };
    let question = Question::ALL.get(usize::from(kind));
    let question = question.ok_or_else(|| format!("question {kind} comes from a newer broker"))?;
    let end = 3 + usize::from(u16::from_be_bytes([high, low]));
    if end > body.len() {
        return Err("the question is cut off".to_owned());
    }
    let head = body.split_to(end);
    let sender = decode(&head[3..]).map_err(|error| format!("who asks is not known: {error}"))?;
    Ok((*question, sender, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_comes_back_in_its_parts_and_nonsense_does_not() {
        let sender = Sender {
            cluster: Some("c".to_owned()),
            node: BrokerId(1),
            run: Uuid([3; 16]),
            to: Some(BrokerId(2)),
            address: "a:9093".to_owned(),
        };
        let head = write_head(Question::Change, &sender).unwrap();
        let whole: Bytes = [&head[..], b"bytes"].concat().into();
        let expected = (Question::Change, sender, Bytes::from_static(b"bytes"));
        assert_eq!(read(whole.clone()), Ok(expected));
        for length in 0..head.len() {
            assert!(read(whole.slice(..length)).is_err(), "{length} bytes");
        }
        assert!(read(Bytes::from_static(&[9, 0, 0])).is_err());
    }
}
