//! The embedded protocol of classic consumer groups: the subscriptions in JoinGroup and the
//! assignments in SyncGroup (`ConsumerProtocolSubscription.json`,
//! `ConsumerProtocolAssignment.json`, versions 0 to 3).
//!
//! The coordinator forwards these bytes unchanged. It parses them to learn a group's subscribed
//! topics, and encodes them itself in groups with members of both protocols (KIP-848). As in
//! Kafka's `ConsumerProtocol`, an unknown newer version is parsed as the newest known one, and
//! trailing bytes are ignored.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use super::ProtocolError;
use super::reader::Reader;
use super::writer::{put_count, put_nullable_string, put_string};

/// The newest version of both schemas.
pub const VERSION_MAX: i16 = 3;

/// Partition indexes by topic name.
pub type NamedPartitions = Vec<(Arc<str>, Vec<i32>)>;

/// A member's subscription, sent as protocol metadata in JoinGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscription {
    /// The schema version.
    pub version: i16,
    /// The subscribed topic names.
    pub topics: Vec<Arc<str>>,
    /// Opaque data from the member's assignor.
    pub user_data: Option<Bytes>,
    /// The partitions that the member owns (version 1).
    pub owned: NamedPartitions,
    /// The generation in which `owned` was assigned (version 2); -1 if unknown.
    pub generation: i32,
    /// `client.rack` (version 3).
    pub rack_id: Option<Arc<str>>,
}

/// A member's assignment, sent in SyncGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberAssignment {
    /// The schema version. All versions have the same fields.
    pub version: i16,
    /// The assigned partitions.
    pub partitions: NamedPartitions,
    /// Opaque data from the leader's assignor.
    pub user_data: Option<Bytes>,
}

impl Subscription {
    /// Parses the protocol metadata of a JoinGroup request.
    pub fn parse(bytes: &[u8]) -> Result<Subscription, ProtocolError> {
        let mut reader = Reader::for_record(bytes);
        let version = version(&mut reader)?;
        let topics = parse_topics(&mut reader)?;
        let user_data = reader.nullable_bytes(false)?;
        let owned = match version {
            1.. => parse_partitions(&mut reader)?,
            _ => Vec::new(),
        };
        let generation = match version {
            2.. => reader.i32()?,
            _ => -1,
        };
        let rack_id = match version {
            3.. => reader.nullable_str(false)?.map(Arc::from),
            _ => None,
        };
        Ok(Subscription {
            version,
            topics,
            user_data,
            owned,
            generation,
            rack_id,
        })
    }

    /// Parses only the topics, which come first in every version.
    pub fn parse_topics(bytes: &[u8]) -> Result<Vec<Arc<str>>, ProtocolError> {
        let mut reader = Reader::for_record(bytes);
        version(&mut reader)?;
        parse_topics(&mut reader)
    }

    /// Encodes the subscription in its version, clamped to the known range. Fails if a name is
    /// longer than 32,767 bytes.
    pub fn encode(&self) -> Result<Bytes, ProtocolError> {
        let version = self.version.clamp(0, VERSION_MAX);
        let mut buffer = BytesMut::new();
        buffer.put_i16(version);
        put_count(&mut buffer, false, self.topics.len())?;
        for topic in &self.topics {
            put_string(&mut buffer, false, topic)?;
        }
        put_user_data(&mut buffer, self.user_data.as_ref())?;
        if version >= 1 {
            put_partitions(&mut buffer, &self.owned)?;
        }
        if version >= 2 {
            buffer.put_i32(self.generation);
        }
        if version >= 3 {
            put_nullable_string(&mut buffer, false, self.rack_id.as_deref())?;
        }
        Ok(buffer.freeze())
    }
}

impl MemberAssignment {
    /// Parses an assignment from a SyncGroup request or response.
    pub fn parse(bytes: &[u8]) -> Result<MemberAssignment, ProtocolError> {
        let mut reader = Reader::for_record(bytes);
        Ok(MemberAssignment {
            version: version(&mut reader)?,
            partitions: parse_partitions(&mut reader)?,
            user_data: reader.nullable_bytes(false)?,
        })
    }

    /// Encodes the assignment. Fails if a name is longer than 32,767 bytes.
    pub fn encode(&self) -> Result<Bytes, ProtocolError> {
        let mut buffer = BytesMut::new();
        buffer.put_i16(self.version.clamp(0, VERSION_MAX));
        put_partitions(&mut buffer, &self.partitions)?;
        put_user_data(&mut buffer, self.user_data.as_ref())?;
        Ok(buffer.freeze())
    }
}

fn version(reader: &mut Reader<'_>) -> Result<i16, ProtocolError> {
    match reader.i16()? {
        negative @ ..=-1 => Err(reader.malformed(&format!("version {negative}"))),
        version => Ok(version.min(VERSION_MAX)),
    }
}

fn parse_topics(reader: &mut Reader<'_>) -> Result<Vec<Arc<str>>, ProtocolError> {
    let count = reader.count(false, 2)?;
    (0..count)
        .map(|_| reader.str(false).map(Arc::from))
        .collect()
}

fn parse_partitions(reader: &mut Reader<'_>) -> Result<NamedPartitions, ProtocolError> {
    let count = reader.count(false, 6)?;
    (0..count)
        .map(|_| Ok((Arc::from(reader.str(false)?), reader.i32_array(false)?)))
        .collect()
}

fn put_user_data(buffer: &mut BytesMut, bytes: Option<&Bytes>) -> Result<(), ProtocolError> {
    match bytes {
        Some(bytes) => {
            put_count(buffer, false, bytes.len())?;
            buffer.put_slice(bytes);
        }
        None => buffer.put_i32(-1),
    }
    Ok(())
}

fn put_partitions(
    buffer: &mut BytesMut,
    partitions: &NamedPartitions,
) -> Result<(), ProtocolError> {
    put_count(buffer, false, partitions.len())?;
    for (topic, numbers) in partitions {
        put_string(buffer, false, topic)?;
        put_count(buffer, false, numbers.len())?;
        numbers.iter().for_each(|number| buffer.put_i32(*number));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Bytes written by Kafka 4.3.1 (`MessageUtil.toVersionPrefixedBytes`).
    const SUBSCRIPTIONS: [&str; 4] = [
        "000000000002000161000162000000020908",
        "00010000000200016100016200000002090800000001000161000000020000000000000003",
        "000200000002000161000162000000020908000000010001610000000200000000000000030000000b",
        "000300000002000161000162000000020908000000010001610000000200000000000000030000000b00047261636b",
    ];
    const BARE: &str = "000300000000ffffffff00000000ffffffffffff";
    const ASSIGNMENT: &str = "000300000001000161000000020000000000000003000000020908";

    fn bytes(hex: &str) -> Vec<u8> {
        (0..hex.len() / 2)
            .map(|at| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap())
            .collect()
    }

    fn partitions() -> NamedPartitions {
        vec![(Arc::from("a"), vec![0, 3])]
    }

    fn subscription(version: i16) -> Subscription {
        Subscription {
            version,
            topics: vec![Arc::from("a"), Arc::from("b")],
            user_data: Some(Bytes::from_static(&[9, 8])),
            owned: match version {
                0 => vec![],
                _ => partitions(),
            },
            generation: match version {
                2.. => 11,
                _ => -1,
            },
            rack_id: (version >= 3).then(|| Arc::from("rack")),
        }
    }

    #[test]
    fn subscriptions_match_kafka_in_every_version() {
        for (golden, version) in SUBSCRIPTIONS.iter().zip(0..) {
            let expected = subscription(version);
            assert_eq!(Subscription::parse(&bytes(golden)), Ok(expected.clone()));
            assert_eq!(expected.encode().unwrap(), bytes(golden), "{version}");
            let topics = Subscription::parse_topics(&bytes(golden));
            assert_eq!(topics, Ok(expected.topics));
        }
        let bare = Subscription::parse(&bytes(BARE)).unwrap();
        assert_eq!((bare.user_data.clone(), bare.rack_id.clone()), (None, None));
        assert_eq!(bare.encode().unwrap(), bytes(BARE));
    }

    #[test]
    fn assignments_match_kafka() {
        let assignment = MemberAssignment {
            version: 3,
            partitions: partitions(),
            user_data: Some(Bytes::from_static(&[9, 8])),
        };
        assert_eq!(assignment.encode().unwrap(), bytes(ASSIGNMENT));
        assert_eq!(MemberAssignment::parse(&bytes(ASSIGNMENT)), Ok(assignment));
    }

    #[test]
    fn newer_version_is_parsed_as_the_newest_known() {
        let mut future = bytes(SUBSCRIPTIONS[3]);
        future[1] = 9;
        future.extend([1, 2, 3]);
        assert_eq!(Subscription::parse(&future), Ok(subscription(3)));
        future[0] = 0xff;
        assert!(Subscription::parse(&future).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(256))]

        #[test]
        fn arbitrary_bytes_never_panic(
            version in 0u8..5,
            rest in prop::collection::vec(prop_oneof![Just(0u8), any::<u8>()], 0..60),
        ) {
            let bytes = [vec![0, version], rest].concat();
            let _ = MemberAssignment::parse(&bytes);
            if let Ok(subscription) = Subscription::parse(&bytes) {
                let written = subscription.encode().unwrap();
                prop_assert_eq!(Subscription::parse(&written), Ok(subscription));
            }
        }
    }
}
