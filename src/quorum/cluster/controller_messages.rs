//! The wire format of controller requests and replies between nodes.
//!
//! Each message has a version and a kind, followed by its fields. A new field needs a new message
//! version, sent only to nodes that support it; a new request needs a new kind. Invariant: invalid
//! input returns a descriptive error and allocates no more than its own length.

use milena_metadata::controller::{ControllerUnavailable, Reply, Request};
use milena_wire::codec::{CodecError, decode, encode};

/// The version of all current messages.
const VERSION: u8 = 1;

/// Why a message cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum UnreadableMessage {
    #[error("controller message is truncated")]
    Empty,
    /// The message comes from a newer release.
    #[error(
        "controller message has unknown kind {kind}, version {version}; the sender runs a newer release"
    )]
    Unknown { kind: u8, version: u8 },
    #[error("malformed controller message: {0}")]
    Damaged(#[from] CodecError),
}

/// A type that nodes send to each other.
pub(super) trait Message: Sized {
    fn write(&self) -> Result<Vec<u8>, CodecError>;
    fn read(bytes: &[u8]) -> Result<Self, UnreadableMessage>;
}

/// Turns a variant's fields into a tuple, usable as an expression and as a pattern.
macro_rules! fields {
    ({ $($field:ident),* }) => { ($($field,)*) };
    (($field:ident)) => { ($field,) };
}

macro_rules! messages {
    ($name:ident $($number:literal $kind:ident $fields:tt)*) => {
        impl Message for $name {
            fn write(&self) -> Result<Vec<u8>, CodecError> {
                let (kind, fields) = match self {
                    $($name::$kind $fields => ($number, encode(&fields!($fields))?),)*
                };
                let mut bytes = vec![VERSION, kind];
                bytes.extend(fields);
                Ok(bytes)
            }

            fn read(bytes: &[u8]) -> Result<$name, UnreadableMessage> {
                let [version, kind, bytes @ ..] = bytes else {
                    return Err(UnreadableMessage::Empty);
                };
                match (*version, *kind) {
                    $((VERSION, $number) => {
                        let fields!($fields) = decode(bytes)?;
                        Ok($name::$kind $fields)
                    })*
                    (version, kind) => Err(UnreadableMessage::Unknown { kind, version }),
                }
            }
        }
    };
}

messages! {
    Request
    1 CreateTopics { topics, validate_only }
    2 DeleteTopics { topics }
    3 CreatePartitions { topics, validate_only }
    4 AlterConfigs { resources, replace, validate_only }
    5 RegisterBroker(registration)
    6 FenceBroker { broker, fenced }
    7 UnregisterBroker { broker }
    8 AllocateProducerIds { broker, length }
    9 UpdateFeatures { updates, validate_only }
    10 AlterPartition { broker, broker_epoch, partitions }
    11 ChangeDirectories { broker, broker_epoch, offline, cordoned }
    12 AssignDirectories { broker, broker_epoch, assignments }
    13 ElectLeaders { election, topics }
    14 ReassignPartitions { topics, allow_factor_change }
    15 Heartbeat(heartbeat)
    16 BalanceLeaders {}
    17 CreateAcls { acls }
    18 DeleteAcls { filters }
    19 AlterScramCredentials { changes }
    20 AlterClientQuotas { changes, validate_only }
    21 PutDelegationToken { token, renews }
    22 RemoveDelegationTokens { ids }
    23 EndBroker { broker }
    24 AlterRemoteLog(update)
    25 FinishRemoteDeletion { topic_id }
    26 Operate { operation, voters }
    27 AdvanceOperations { without_vote }
    28 ReportLoad(report)
    29 DescribeLoad {}
    30 ReportLogEnds(report)
    31 AdvanceElections {}
    32 PlanElections { topic }
    33 DescribeSlowCopies {}
    34 Mirror { name, change, now }
    35 ReportCopies { report, intact }
    36 ChangeRetention(change)
}

messages! {
    Reply
    1 CreateTopics(topics)
    2 DeleteTopics(topics)
    3 CreatePartitions(topics)
    4 AlterConfigs(resources)
    5 RegisterBroker(epoch)
    6 FenceBroker(done)
    7 UnregisterBroker(done)
    8 AllocateProducerIds(block)
    9 UpdateFeatures(done)
    10 AlterPartition(partitions)
    11 ChangeDirectories(done)
    12 AssignDirectories(done)
    13 ElectLeaders(elections)
    14 ReassignPartitions(partitions)
    15 Heartbeat(done)
    16 BalanceLeaders(more)
    17 CreateAcls(done)
    18 DeleteAcls(done)
    19 AlterScramCredentials(done)
    20 AlterClientQuotas(done)
    21 PutDelegationToken(done)
    22 RemoveDelegationTokens(done)
    23 AlterRemoteLog(done)
    24 Operate(plan)
    25 AdvanceOperations(drained)
    26 DescribeLoad(summary)
    27 PlanElections(plans)
    28 Done {}
    29 DescribeSlowCopies(copies)
    30 Mirror(results)
    31 ChangeRetention(done)
}

/// A reply with the metadata log index that it reflects.
pub(super) type Outcome = Result<(u64, Reply), ControllerUnavailable>;

impl Message for Outcome {
    fn write(&self) -> Result<Vec<u8>, CodecError> {
        let outcome = match self {
            Ok((index, reply)) => Ok((*index, reply.write()?)),
            Err(unavailable) => Err(*unavailable),
        };
        encode(&outcome)
    }

    fn read(bytes: &[u8]) -> Result<Outcome, UnreadableMessage> {
        let outcome: Result<(u64, Vec<u8>), ControllerUnavailable> = decode(bytes)?;
        match outcome {
            Ok((index, reply)) => Ok(Ok((index, Reply::read(&reply)?))),
            Err(unavailable) => Ok(Err(unavailable)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_metadata::Refusal;
    use milena_metadata::controller::{BrokerRegistration, NewTopic};
    use milena_wire::model::{BrokerId, Uuid};

    #[test]
    fn requests_and_replies_round_trip() {
        let requests = [
            Request::CreateTopics {
                topics: vec![NewTopic {
                    name: "letters".to_owned(),
                    partitions: 3,
                    assignments: vec![(0, vec![BrokerId(2)])],
                    ..NewTopic::default()
                }],
                validate_only: true,
            },
            Request::RegisterBroker(BrokerRegistration {
                broker: BrokerId(3),
                incarnation: Uuid([7; 16]),
                endpoints: Vec::new(),
                rack: Some("prague".to_owned()),
                directories: vec![Uuid([1; 16])],
                unclean: true,
                last_epoch: None,
                fenced: true,
            }),
        ];
        for request in requests {
            assert_eq!(Request::read(&request.write().unwrap()), Ok(request));
        }
        let refusal = Refusal::TopicAlreadyExists("it is there".to_owned());
        let outcomes: [Outcome; 2] = [
            Ok((7, Reply::CreatePartitions(vec![Ok(()), Err(refusal)]))),
            Err(ControllerUnavailable::NotController {
                leader: Some(BrokerId(2)),
            }),
        ];
        for outcome in outcomes {
            assert_eq!(Outcome::read(&outcome.write().unwrap()), Ok(outcome));
        }
    }

    #[test]
    fn unknown_and_malformed_messages_are_rejected() {
        let unknown = UnreadableMessage::Unknown {
            kind: 99,
            version: 1,
        };
        assert_eq!(Request::read(&[1, 99, 0]), Err(unknown));
        assert_eq!(Request::read(&[1]), Err(UnreadableMessage::Empty));
        assert!(matches!(
            Request::read(&[1, 2, 255]),
            Err(UnreadableMessage::Damaged(_))
        ));
    }
}
