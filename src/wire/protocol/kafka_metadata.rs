//! Decodes the parts of Kafka's `__cluster_metadata` records that an import needs.
//!
//! Used by the Kafka importer. Each record starts with a frame version, a record type and a record
//! version (`MetadataRecordSerde`), and all are flexible. Invariant: an unknown record type is an
//! error, so that no metadata is dropped silently.

use super::error::ProtocolError;
use super::reader::Reader;
use crate::model::{BrokerId, TopicId, Uuid};

/// A record of Kafka's metadata log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KafkaRecord {
    /// A topic was created (`TopicRecord`).
    Topic {
        /// The topic name.
        name: String,
        /// The topic id.
        id: TopicId,
    },
    /// A topic was deleted (`RemoveTopicRecord`).
    RemoveTopic {
        /// The topic id.
        id: TopicId,
    },
    /// The full state of a partition (`PartitionRecord`).
    Partition {
        /// The topic id.
        topic: TopicId,
        /// The partition index.
        partition: i32,
        /// The brokers that have a replica.
        replicas: Vec<BrokerId>,
        /// The leader epoch.
        leader_epoch: i32,
        /// The partition epoch, which increases with each change.
        partition_epoch: i32,
    },
    /// A partition has changed (`PartitionChangeRecord`).
    PartitionChange {
        /// The topic id.
        topic: TopicId,
        /// The partition index.
        partition: i32,
        /// The new replicas, if they changed.
        replicas: Option<Vec<BrokerId>>,
        /// Whether a new leader epoch has begun.
        has_new_leader: bool,
    },
    /// A configuration value was set, or removed.
    Config {
        /// The id of the `ConfigResource.Type`.
        resource_type: i8,
        /// The resource name; empty for the cluster-wide broker default.
        resource: String,
        /// The key.
        key: String,
        /// The value; `None` removes the key.
        value: Option<String>,
    },
    /// A block of producer ids was allocated (`ProducerIdsRecord`).
    ProducerIds {
        /// The first unallocated producer id.
        next: i64,
    },
    /// An ACL was created or deleted.
    Acl {
        /// The ACL's id.
        id: Uuid,
        /// The ACL; `None` deletes it.
        acl: Option<KafkaAcl>,
    },
    /// A SCRAM credential was set or removed.
    ScramCredential {
        /// The user name.
        user: String,
        /// The id of the SCRAM mechanism.
        mechanism: i8,
        /// The salt, stored key and server key, and the iteration count; `None` removes the
        /// credential.
        credential: Option<([Vec<u8>; 3], i32)>,
    },
    /// A quota was set, or removed.
    ClientQuota {
        /// The entity: pairs of type and name, where `None` is the default entity.
        entity: Vec<(String, Option<String>)>,
        /// The quota key, such as `producer_byte_rate`.
        key: String,
        /// The bits of the `f64` value; `None` removes the quota.
        value: Option<u64>,
    },
    /// Starts a metadata transaction, whose records take effect when it ends (KIP-868).
    BeginTransaction,
    /// Commits the open transaction.
    EndTransaction,
    /// Discards the open transaction.
    AbortTransaction,
    /// State that is specific to the source cluster, such as broker registrations and feature
    /// levels.
    OfTheCluster,
    /// The creation or removal of an object that cannot be imported.
    Other {
        /// The plural name of the object type.
        what: &'static str,
        /// 1 for a creation, -1 for a removal.
        change: i64,
    },
}

/// An ACL, with the numeric codes of Kafka's protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KafkaAcl {
    /// The resource type.
    pub resource_type: i8,
    /// The resource name or name prefix.
    pub name: String,
    /// The pattern type: literal or prefixed.
    pub pattern_type: i8,
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The client's address, or `*`.
    pub host: String,
    /// The operation.
    pub operation: i8,
    /// The permission type: allow or deny.
    pub permission: i8,
}

/// The version of the frame around every record.
const FRAME_VERSION: u32 = 1;
/// The tags of `PartitionChangeRecord` that the import uses.
const LEADER_TAG: u32 = 1;
const REPLICAS_TAG: u32 = 2;

/// Reads the value of a record of `__cluster_metadata`.
///
/// # Errors
/// [`ProtocolError::Malformed`] if the value is invalid, or its type is unknown to Kafka 4.4.
pub fn decode(value: &[u8]) -> Result<KafkaRecord, ProtocolError> {
    let mut fields = Reader::for_record(value);
    let frame = fields.varint()?;
    if frame != FRAME_VERSION {
        return Err(fields.malformed(&format!("a frame of version {frame}")));
    }
    let kind = fields.varint()?;
    let _version = fields.varint()?;
    let other = |what, change| Ok(KafkaRecord::Other { what, change });
    match kind {
        2 => Ok(KafkaRecord::Topic {
            name: fields.str(true)?.to_owned(),
            id: fields.uuid()?,
        }),
        3 => partition(&mut fields),
        4 => Ok(KafkaRecord::Config {
            resource_type: fields.i8()?,
            resource: fields.str(true)?.to_owned(),
            key: fields.str(true)?.to_owned(),
            value: fields.nullable_str(true)?.map(str::to_owned),
        }),
        5 => partition_change(&mut fields),
        9 => Ok(KafkaRecord::RemoveTopic { id: fields.uuid()? }),
        15 => {
            let _broker = fields.i32()?;
            let _epoch = fields.i64()?;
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
            user: fields.str(true)?.to_owned(),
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

fn acl(fields: &mut Reader<'_>) -> Result<KafkaAcl, ProtocolError> {
    Ok(KafkaAcl {
        resource_type: fields.i8()?,
        name: fields.str(true)?.to_owned(),
        pattern_type: fields.i8()?,
        principal: fields.str(true)?.to_owned(),
        host: fields.str(true)?.to_owned(),
        operation: fields.i8()?,
        permission: fields.i8()?,
    })
}

fn credential(fields: &mut Reader<'_>) -> Result<([Vec<u8>; 3], i32), ProtocolError> {
    let mut next = || fields.bytes(true).map(Vec::from);
    Ok(([next()?, next()?, next()?], fields.i32()?))
}

fn client_quota(fields: &mut Reader<'_>) -> Result<KafkaRecord, ProtocolError> {
    let mut entity = Vec::new();
    for _ in 0..fields.count(true, 3)? {
        let kind = fields.str(true)?.to_owned();
        entity.push((kind, fields.nullable_str(true)?.map(str::to_owned)));
        fields.skip_tagged_fields()?;
    }
    let key = fields.str(true)?.to_owned();
    let bits = fields.i64()?.cast_unsigned();
    let is_removed = fields.i8()? != 0;
    let value = (!is_removed).then_some(bits);
    Ok(KafkaRecord::ClientQuota { entity, key, value })
}

fn brokers(fields: &mut Reader<'_>) -> Result<Vec<BrokerId>, ProtocolError> {
    Ok(fields.i32_array(true)?.into_iter().map(BrokerId).collect())
}

fn partition(fields: &mut Reader<'_>) -> Result<KafkaRecord, ProtocolError> {
    let partition = fields.i32()?;
    let topic = fields.uuid()?;
    let replicas = brokers(fields)?;
    let _isr = brokers(fields)?;
    let _removing = brokers(fields)?;
    let _adding = brokers(fields)?;
    let _leader = fields.i32()?;
    Ok(KafkaRecord::Partition {
        topic,
        partition,
        replicas,
        leader_epoch: fields.i32()?,
        partition_epoch: fields.i32()?,
    })
}

fn partition_change(fields: &mut Reader<'_>) -> Result<KafkaRecord, ProtocolError> {
    let partition = fields.i32()?;
    let topic = fields.uuid()?;
    let mut replicas = None;
    let mut has_new_leader = false;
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
    fn topic_and_partition_records_are_decoded() {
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
    fn leader_tag_marks_a_leader_change() {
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
    fn unknown_record_type_is_named_in_the_error() {
        let error = decode(&[1, 99, 0, 0]).unwrap_err().to_string();
        assert!(error.contains("kind 99"), "{error}");
        assert!(decode(&[2, 2, 0]).is_err());
        assert!(decode(&[]).is_err());
    }
}
