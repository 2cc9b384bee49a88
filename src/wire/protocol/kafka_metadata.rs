//! The records of Kafka's own metadata log, as far as another broker can take over what they say.
//!
//! Read by `broker::import`. In front of each are the version of the frame, a kind and the version of its
//! fields (`MetadataRecordSerde`); all are flexible. Invariant: a kind that is not known here is an error,
//! so that nothing is passed over in silence.

use super::cursor::Cursor;
use super::error::ProtocolError;
use crate::model::{BrokerId, TopicId, Uuid};

/// One record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KafkaRecord {
    /// A topic exists.
    Topic {
        /// Its name.
        name: String,
        /// Its identity.
        id: TopicId,
    },
    /// A topic is gone.
    RemoveTopic {
        /// Its identity.
        id: TopicId,
    },
    /// A partition exists, with all its state.
    Partition {
        /// Its topic.
        topic: TopicId,
        /// Its index.
        partition: i32,
        /// The brokers that have a replica.
        replicas: Vec<BrokerId>,
        /// The epoch of its leader.
        leader_epoch: i32,
        /// Rises with each change.
        partition_epoch: i32,
    },
    /// A partition has changed.
    PartitionChange {
        /// Its topic.
        topic: TopicId,
        /// Its index.
        partition: i32,
        /// Its replicas, if they are others now.
        replicas: Option<Vec<BrokerId>>,
        /// Whether a new leader epoch has begun.
        has_new_leader: bool,
    },
    /// A configuration value was set, or removed.
    Config {
        /// What it belongs to, as `ConfigResource.Type` numbers it.
        resource_type: i8,
        /// Which one; empty for the default of all brokers.
        resource: String,
        /// The key.
        key: String,
        /// The value.
        value: Option<String>,
    },
    /// The producer ids below this one are given out.
    ProducerIds {
        /// The next one.
        next: i64,
    },
    /// An ACL exists, or is gone.
    Acl {
        /// Its identity.
        id: Uuid,
        /// What it says.
        acl: Option<KafkaAcl>,
    },
    /// A user has a password, or none any more.
    ScramCredential {
        /// His name.
        user: String,
        /// The number of the mechanism.
        mechanism: i8,
        /// Salt, stored key and server key; and how often it was hashed.
        credential: Option<([Vec<u8>; 3], i32)>,
    },
    /// A quota was set, or removed.
    ClientQuota {
        /// Whose it is: kinds with their names, or with none for the default.
        entity: Vec<(String, Option<String>)>,
        /// What it limits.
        key: String,
        /// The bits of a floating-point number.
        value: Option<u64>,
    },
    /// What follows counts once it has ended (KIP-868).
    BeginTransaction,
    /// It counts.
    EndTransaction,
    /// It does not count.
    AbortTransaction,
    /// Something that other brokers have no use for: who was registered, which features are finalized.
    OfTheCluster,
    /// Something for which there is no place here: one more of these, or one less.
    Other {
        /// What it is, in the plural.
        what: &'static str,
        /// 1 or -1.
        change: i64,
    },
}

/// An ACL, with the numbers of Kafka's protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KafkaAcl {
    /// The kind of resource.
    pub resource_type: i8,
    /// Its name, or the beginning of it.
    pub name: String,
    /// Which of the two.
    pub pattern_type: i8,
    /// Who.
    pub principal: String,
    /// From where.
    pub host: String,
    /// What.
    pub operation: i8,
    /// Whether it is allowed or denied.
    pub permission: i8,
}

/// The version of the frame around every record.
const FRAME_VERSION: u32 = 1;
/// The tags of a changed partition that are read.
const LEADER_TAG: u32 = 1;
const REPLICAS_TAG: u32 = 2;

/// Reads the value of a record of `__cluster_metadata`.
///
/// # Errors
/// [`ProtocolError::Malformed`] if it is none, or of a kind that no Kafka up to 4.4 writes.
pub fn decode(value: &[u8]) -> Result<KafkaRecord, ProtocolError> {
    let mut fields = Cursor::new(value);
    let frame = fields.varint()?;
    if frame != FRAME_VERSION {
        return Err(fields.malformed(&format!("a frame of version {frame}")));
    }
    let (kind, _version) = (fields.varint()?, fields.varint()?);
    let other = |what, change| Ok(KafkaRecord::Other { what, change });
    match kind {
        2 => Ok(KafkaRecord::Topic {
            name: fields.text(true)?.to_owned(),
            id: fields.uuid()?,
        }),
        3 => partition(&mut fields),
        4 => Ok(KafkaRecord::Config {
            resource_type: fields.i8()?,
            resource: fields.text(true)?.to_owned(),
            key: fields.text(true)?.to_owned(),
            value: fields.nullable_text(true)?.map(str::to_owned),
        }),
        5 => partition_change(&mut fields),
        9 => Ok(KafkaRecord::RemoveTopic { id: fields.uuid()? }),
        15 => {
            let (_broker, _epoch) = (fields.i32()?, fields.i64()?);
            Ok(KafkaRecord::ProducerIds {
                next: fields.i64()?,
            })
        }
        23 => Ok(KafkaRecord::BeginTransaction),
        24 => Ok(KafkaRecord::EndTransaction),
        25 => Ok(KafkaRecord::AbortTransaction),
        0 | 1 | 7 | 8 | 12 | 17 | 20 | 21 | 27 | 28 => Ok(KafkaRecord::OfTheCluster),
        10 => other("delegation tokens", 1),
        26 => other("delegation tokens", -1),
        11 | 22 => Ok(KafkaRecord::ScramCredential {
            user: fields.text(true)?.to_owned(),
            mechanism: fields.i8()?,
            credential: (kind == 11).then(|| credential(&mut fields)).transpose()?,
        }),
        14 => client_quota(&mut fields),
        18 | 19 => Ok(KafkaRecord::Acl {
            id: fields.uuid()?,
            acl: (kind == 18).then(|| acl(&mut fields)).transpose()?,
        }),
        _ => Err(fields.malformed(&format!("a metadata record of kind {kind}"))),
    }
}

fn acl(fields: &mut Cursor<'_>) -> Result<KafkaAcl, ProtocolError> {
    Ok(KafkaAcl {
        resource_type: fields.i8()?,
        name: fields.text(true)?.to_owned(),
        pattern_type: fields.i8()?,
        principal: fields.text(true)?.to_owned(),
        host: fields.text(true)?.to_owned(),
        operation: fields.i8()?,
        permission: fields.i8()?,
    })
}

fn credential(fields: &mut Cursor<'_>) -> Result<([Vec<u8>; 3], i32), ProtocolError> {
    let mut next = || fields.bytes(true).map(<[u8]>::to_vec);
    Ok(([next()?, next()?, next()?], fields.i32()?))
}

fn client_quota(fields: &mut Cursor<'_>) -> Result<KafkaRecord, ProtocolError> {
    let mut entity = Vec::new();
    for _ in 0..fields.count(true, 3)? {
        let kind = fields.text(true)?.to_owned();
        entity.push((kind, fields.nullable_text(true)?.map(str::to_owned)));
        fields.skip_tagged_fields()?;
    }
    let key = fields.text(true)?.to_owned();
    let (bits, is_removed) = (fields.i64()?.cast_unsigned(), fields.i8()? != 0);
    let value = (!is_removed).then_some(bits);
    Ok(KafkaRecord::ClientQuota { entity, key, value })
}

fn brokers(fields: &mut Cursor<'_>) -> Result<Vec<BrokerId>, ProtocolError> {
    Ok(fields.numbers(true)?.into_iter().map(BrokerId).collect())
}

fn partition(fields: &mut Cursor<'_>) -> Result<KafkaRecord, ProtocolError> {
    let (partition, topic) = (fields.i32()?, fields.uuid()?);
    let replicas = brokers(fields)?;
    let (_isr, _removing, _adding) = (brokers(fields)?, brokers(fields)?, brokers(fields)?);
    let _leader = fields.i32()?;
    Ok(KafkaRecord::Partition {
        topic,
        partition,
        replicas,
        leader_epoch: fields.i32()?,
        partition_epoch: fields.i32()?,
    })
}

fn partition_change(fields: &mut Cursor<'_>) -> Result<KafkaRecord, ProtocolError> {
    let (partition, topic) = (fields.i32()?, fields.uuid()?);
    let (mut replicas, mut has_new_leader) = (None, false);
    fields.tagged_fields(|tag, field| {
        match tag {
            LEADER_TAG => has_new_leader = true,
            REPLICAS_TAG => replicas = Some(brokers(field)?),
            _ => {}
        }
        Ok(())
    })?;
    Ok(KafkaRecord::PartitionChange {
        topic,
        partition,
        replicas,
        has_new_leader,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_and_its_partition_are_read() {
        let id = Uuid([7; 16]);
        let topic = [&[1, 2, 0, 8][..], b"letters", &id.0, &[0]].concat();
        let name = "letters".to_owned();
        assert_eq!(decode(&topic), Ok(KafkaRecord::Topic { name, id }));
        let list = |brokers: &[i32]| {
            let count = u8::try_from(brokers.len() + 1).unwrap();
            let brokers = brokers.iter().flat_map(|broker| broker.to_be_bytes());
            [count].into_iter().chain(brokers).collect::<Vec<u8>>()
        };
        let partition = [
            &[1, 3, 1, 0, 0, 0, 4][..],
            &id.0,
            &list(&[1]),
            &list(&[1]),
            &list(&[]),
            &list(&[]),
            &1i32.to_be_bytes(),
            &9i32.to_be_bytes(),
            &11i32.to_be_bytes(),
            &[1, 0],
        ];
        let expected = KafkaRecord::Partition {
            topic: id,
            partition: 4,
            replicas: vec![BrokerId(1)],
            leader_epoch: 9,
            partition_epoch: 11,
        };
        assert_eq!(decode(&partition.concat()), Ok(expected));
    }

    #[test]
    fn a_new_leader_is_told_by_its_tag() {
        let id = Uuid([7; 16]);
        let change = |tags: &[u8]| [&[1, 5, 0, 0, 0, 0, 4][..], &id.0, tags].concat();
        let has_new_leader = |tags: &[u8]| match decode(&change(tags)) {
            Ok(KafkaRecord::PartitionChange { has_new_leader, .. }) => has_new_leader,
            other => panic!("{other:?}"),
        };
        assert!(has_new_leader(&[1, 1, 4, 0, 0, 0, 1]));
        assert!(!has_new_leader(&[1, 5, 1, 0]));
    }

    #[test]
    fn what_nobody_knows_is_named() {
        let error = decode(&[1, 99, 0, 0]).unwrap_err().to_string();
        assert!(error.contains("kind 99"), "{error}");
        assert!(decode(&[2, 2, 0]).is_err());
        assert!(decode(&[]).is_err());
    }
}
