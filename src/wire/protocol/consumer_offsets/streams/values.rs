//! Encodes and decodes the record values of streams groups. All have version 0 and are flexible.
//!
//! Source topic patterns are written as empty lists and skipped on reading, because Kafka and Milena
//! reject a topology that has any.

use std::sync::Arc;

use bytes::{BufMut, BytesMut};

use super::{
    CopartitionGroup, CurrentValue, Endpoint, GroupValue, InternalTopic, MemberValue, Pairs, Role,
    Subtopology, Task, TaskEpochs, Tasks, Topology, by_subtopology,
};
use crate::protocol::ProtocolError;
use crate::protocol::consumer_offsets::{MemberState, put_no_tags, put_tag, text, version};
use crate::protocol::reader::Reader;
use crate::protocol::writer::{put_count, put_nullable_string, put_string, put_varint};

type Result<T> = std::result::Result<T, ProtocolError>;

const VERSION: i16 = 0;
const VALIDATED_TOPOLOGY_EPOCH_TAG: u32 = 0;
const ASSIGNMENT_CONFIGS_TAG: u32 = 1;
const ASSIGNMENT_EPOCHS_TAG: u32 = 0;

/// Reads a value's version, its fields and its tagged fields, none of which is known.
fn parse_value<T>(
    bytes: &[u8],
    fields: impl FnOnce(&mut Reader<'_>) -> Result<T>,
) -> Result<Arc<T>> {
    let mut reader = Reader::for_record(bytes);
    version(&mut reader, VERSION)?;
    let value = fields(&mut reader)?;
    reader.skip_tagged_fields()?;
    Ok(Arc::new(value))
}

fn parse_array<T, C: FromIterator<T>>(
    reader: &mut Reader<'_>,
    mut item: impl FnMut(&mut Reader<'_>) -> Result<T>,
) -> Result<C> {
    let count = reader.nullable_count(true, 1)?.unwrap_or(0);
    (0..count).map(|_| item(reader)).collect()
}

fn parse_structs<T, C: FromIterator<T>>(
    reader: &mut Reader<'_>,
    mut fields: impl FnMut(&mut Reader<'_>) -> Result<T>,
) -> Result<C> {
    parse_array(reader, |reader| {
        let item = fields(reader)?;
        reader.skip_tagged_fields()?;
        Ok(item)
    })
}

fn put_structs<T>(
    buffer: &mut BytesMut,
    items: impl ExactSizeIterator<Item = T>,
    mut fields: impl FnMut(&mut BytesMut, T) -> Result<()>,
) -> Result<()> {
    put_count(buffer, true, items.len())?;
    for item in items {
        fields(buffer, item)?;
        put_no_tags(buffer);
    }
    Ok(())
}

fn parse_name(reader: &mut Reader<'_>) -> Result<Arc<str>> {
    reader.str(true).map(text)
}

fn put_names(buffer: &mut BytesMut, names: &[Arc<str>]) -> Result<()> {
    put_count(buffer, true, names.len())?;
    names
        .iter()
        .try_for_each(|name| put_string(buffer, true, name))
}

fn parse_pairs(reader: &mut Reader<'_>) -> Result<Pairs> {
    parse_structs(reader, |pair| Ok((parse_name(pair)?, parse_name(pair)?)))
}

fn put_pairs(buffer: &mut BytesMut, pairs: &Pairs) -> Result<()> {
    put_structs(buffer, pairs.iter(), |buffer, (key, value)| {
        put_string(buffer, true, key)?;
        put_string(buffer, true, value)
    })
}

pub(super) fn parse_group(bytes: &[u8]) -> Result<GroupValue> {
    let mut reader = Reader::for_record(bytes);
    version(&mut reader, VERSION)?;
    let mut value = GroupValue {
        epoch: reader.i32()?,
        metadata_hash: reader.i64()?,
        validated_topology_epoch: -1,
        assignment_configs: Pairs::new(),
    };
    reader.tagged_fields(|tag, field| {
        match tag {
            VALIDATED_TOPOLOGY_EPOCH_TAG => value.validated_topology_epoch = field.i32()?,
            ASSIGNMENT_CONFIGS_TAG => value.assignment_configs = parse_pairs(field)?,
            _ => {}
        }
        Ok(())
    })?;
    Ok(value)
}

pub(super) fn put_group(buffer: &mut BytesMut, value: &GroupValue) -> Result<()> {
    buffer.put_i16(VERSION);
    buffer.put_i32(value.epoch);
    buffer.put_i64(value.metadata_hash);
    let is_validated = value.validated_topology_epoch != -1;
    put_varint(buffer, 1 + u32::from(is_validated));
    if is_validated {
        put_varint(buffer, VALIDATED_TOPOLOGY_EPOCH_TAG);
        put_varint(buffer, 4);
        buffer.put_i32(value.validated_topology_epoch);
    }
    let mut configs = BytesMut::new();
    put_pairs(&mut configs, &value.assignment_configs)?;
    let length = u32::try_from(configs.len())
        .map_err(|_| ProtocolError::Unencodable(format!("a field of {} bytes", configs.len())))?;
    put_varint(buffer, ASSIGNMENT_CONFIGS_TAG);
    put_varint(buffer, length);
    buffer.put_slice(&configs);
    Ok(())
}

pub(super) fn parse_member(bytes: &[u8]) -> Result<Arc<MemberValue>> {
    parse_value(bytes, |reader| {
        Ok(MemberValue {
            instance_id: reader.nullable_str(true)?.map(text),
            rack_id: reader.nullable_str(true)?.map(text),
            client_id: parse_name(reader)?,
            client_host: parse_name(reader)?,
            rebalance_timeout_ms: reader.i32()?,
            topology_epoch: reader.i32()?,
            process_id: parse_name(reader)?,
            endpoint: parse_endpoint(reader)?,
            client_tags: parse_pairs(reader)?,
        })
    })
}

/// Parses a nullable struct, which starts with a byte that is negative for null.
fn parse_endpoint(reader: &mut Reader<'_>) -> Result<Option<Endpoint>> {
    if reader.i8()? < 0 {
        return Ok(None);
    }
    let endpoint = Endpoint {
        host: parse_name(reader)?,
        port: reader.i16()?.cast_unsigned(),
    };
    reader.skip_tagged_fields()?;
    Ok(Some(endpoint))
}

pub(super) fn put_member(buffer: &mut BytesMut, value: &MemberValue) -> Result<()> {
    buffer.put_i16(VERSION);
    put_nullable_string(buffer, true, value.instance_id.as_deref())?;
    put_nullable_string(buffer, true, value.rack_id.as_deref())?;
    put_string(buffer, true, &value.client_id)?;
    put_string(buffer, true, &value.client_host)?;
    buffer.put_i32(value.rebalance_timeout_ms);
    buffer.put_i32(value.topology_epoch);
    put_string(buffer, true, &value.process_id)?;
    match &value.endpoint {
        Some(endpoint) => {
            buffer.put_i8(1);
            put_string(buffer, true, &endpoint.host)?;
            buffer.put_u16(endpoint.port);
            put_no_tags(buffer);
        }
        None => buffer.put_i8(-1),
    }
    put_pairs(buffer, &value.client_tags)?;
    put_no_tags(buffer);
    Ok(())
}

/// Parses one list of tasks per role. An active task without an assignment epoch, as written before
/// Kafka 4.2, gets `member_epoch`.
fn parse_tasks(reader: &mut Reader<'_>, member_epoch: i32) -> Result<TaskEpochs> {
    let mut tasks = TaskEpochs::new();
    for role in Role::ALL {
        let default_epoch = if role == Role::Active {
            member_epoch
        } else {
            0
        };
        for _ in 0..reader.count(true, 3)? {
            let subtopology = parse_name(reader)?;
            let partitions = reader.i32_array(true)?;
            let mut epochs: Vec<i32> = Vec::new();
            reader.tagged_fields(|tag, field| {
                if tag == ASSIGNMENT_EPOCHS_TAG && role == Role::Active {
                    epochs = parse_array(field, |field| field.i32())?;
                }
                Ok(())
            })?;
            for (index, partition) in partitions.into_iter().enumerate() {
                let task = Task {
                    role,
                    subtopology: Arc::clone(&subtopology),
                    partition,
                };
                tasks.insert(task, epochs.get(index).copied().unwrap_or(default_epoch));
            }
        }
    }
    Ok(tasks)
}

fn put_numbers(buffer: &mut BytesMut, numbers: &[i32]) -> Result<()> {
    put_count(buffer, true, numbers.len())?;
    numbers.iter().for_each(|number| buffer.put_i32(*number));
    Ok(())
}

/// Writes one list of tasks per role. `epochs` has one entry per task, or none.
fn put_tasks<'a>(
    buffer: &mut BytesMut,
    tasks: impl Iterator<Item = &'a Task> + Clone,
    mut epochs: impl Iterator<Item = i32>,
) -> Result<()> {
    for role in Role::ALL {
        let groups = by_subtopology(tasks.clone(), role);
        put_count(buffer, true, groups.len())?;
        for (subtopology, partitions) in groups {
            put_string(buffer, true, subtopology)?;
            put_numbers(buffer, &partitions)?;
            let epochs: Vec<i32> = epochs.by_ref().take(partitions.len()).collect();
            if role == Role::Active && !epochs.is_empty() {
                let mut field = BytesMut::new();
                put_numbers(&mut field, &epochs)?;
                put_tag(buffer, ASSIGNMENT_EPOCHS_TAG, &field)?;
            } else {
                put_no_tags(buffer);
            }
        }
    }
    Ok(())
}

pub(super) fn parse_target(bytes: &[u8]) -> Result<Arc<Tasks>> {
    parse_value(bytes, |reader| {
        Ok(parse_tasks(reader, 0)?.into_keys().collect())
    })
}

pub(super) fn put_target(buffer: &mut BytesMut, tasks: &Tasks) -> Result<()> {
    buffer.put_i16(VERSION);
    put_tasks(buffer, tasks.iter(), std::iter::empty())?;
    put_no_tags(buffer);
    Ok(())
}

pub(super) fn parse_current(bytes: &[u8]) -> Result<Arc<CurrentValue>> {
    parse_value(bytes, |reader| {
        let epoch = reader.i32()?;
        Ok(CurrentValue {
            epoch,
            previous_epoch: reader.i32()?,
            // These ids are one higher than those of consumer groups.
            state: match reader.i8()? {
                1 => MemberState::Stable,
                2 => MemberState::UnrevokedPartitions,
                3 => MemberState::UnreleasedPartitions,
                other => MemberState::Unknown(other),
            },
            assigned: parse_tasks(reader, epoch)?,
            pending_revocation: parse_tasks(reader, epoch)?,
        })
    })
}

pub(super) fn put_current(buffer: &mut BytesMut, value: &CurrentValue) -> Result<()> {
    buffer.put_i16(VERSION);
    buffer.put_i32(value.epoch);
    buffer.put_i32(value.previous_epoch);
    buffer.put_i8(match value.state {
        MemberState::Stable => 1,
        MemberState::UnrevokedPartitions => 2,
        MemberState::UnreleasedPartitions => 3,
        MemberState::Unknown(other) => other,
    });
    for tasks in [&value.assigned, &value.pending_revocation] {
        put_tasks(buffer, tasks.keys(), tasks.values().copied())?;
    }
    put_no_tags(buffer);
    Ok(())
}

pub(super) fn parse_topology(bytes: &[u8]) -> Result<Arc<Topology>> {
    parse_value(bytes, |reader| {
        let epoch = reader.i32()?;
        let subtopologies = parse_structs(reader, parse_subtopology)?;
        Ok(Topology::new(epoch, subtopologies))
    })
}

fn parse_subtopology(reader: &mut Reader<'_>) -> Result<Subtopology> {
    let id = parse_name(reader)?;
    let sources = parse_array(reader, parse_name)?;
    let _patterns: Vec<Arc<str>> = parse_array(reader, parse_name)?;
    Ok(Subtopology {
        id,
        sources,
        changelogs: parse_structs(reader, parse_internal_topic)?,
        repartition_sinks: parse_array(reader, parse_name)?,
        repartition_sources: parse_structs(reader, parse_internal_topic)?,
        copartition_groups: parse_structs(reader, parse_copartition_group)?,
    })
}

fn parse_internal_topic(reader: &mut Reader<'_>) -> Result<InternalTopic> {
    Ok(InternalTopic {
        name: parse_name(reader)?,
        partitions: reader.i32()?,
        replication_factor: reader.i16()?,
        configs: parse_pairs(reader)?,
    })
}

fn parse_copartition_group(reader: &mut Reader<'_>) -> Result<CopartitionGroup> {
    let sources = parse_array(reader, |reader| reader.i16())?;
    let _patterns: Vec<i16> = parse_array(reader, |reader| reader.i16())?;
    Ok(CopartitionGroup {
        sources,
        repartition_sources: parse_array(reader, |reader| reader.i16())?,
    })
}

pub(super) fn put_topology(buffer: &mut BytesMut, topology: &Topology) -> Result<()> {
    buffer.put_i16(VERSION);
    buffer.put_i32(topology.epoch);
    put_structs(buffer, topology.subtopologies.iter(), put_subtopology)?;
    put_no_tags(buffer);
    Ok(())
}

fn put_subtopology(buffer: &mut BytesMut, subtopology: &Subtopology) -> Result<()> {
    put_string(buffer, true, &subtopology.id)?;
    put_names(buffer, &subtopology.sources)?;
    put_names(buffer, &[])?;
    put_structs(buffer, subtopology.changelogs.iter(), put_internal_topic)?;
    put_names(buffer, &subtopology.repartition_sinks)?;
    let repartition_sources = subtopology.repartition_sources.iter();
    put_structs(buffer, repartition_sources, put_internal_topic)?;
    let groups = subtopology.copartition_groups.iter();
    put_structs(buffer, groups, |buffer, group| {
        for indexes in [&group.sources[..], &[], &group.repartition_sources[..]] {
            put_count(buffer, true, indexes.len())?;
            indexes.iter().for_each(|index| buffer.put_i16(*index));
        }
        Ok(())
    })
}

fn put_internal_topic(buffer: &mut BytesMut, topic: &InternalTopic) -> Result<()> {
    put_string(buffer, true, &topic.name)?;
    buffer.put_i32(topic.partitions);
    buffer.put_i16(topic.replication_factor);
    put_pairs(buffer, &topic.configs)
}
