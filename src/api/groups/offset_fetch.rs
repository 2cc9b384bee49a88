//! OffsetFetch: returns the committed offsets of groups (`KafkaApis.handleOffsetFetchRequest`).
//!
//! Version 1 repeats a group error for each partition. Version 2 adds a top-level error and
//! fetching all topics, 7 `require_stable`, 8 a batch of groups, 9 the member id and epoch, and 10
//! topic ids.

mod response;

use std::collections::HashSet;
use std::sync::Arc;

use self::response::{FIRST_WITH_GROUPS, Found, FoundGroup, FoundPartition, FoundTopic};
use super::common::{bounded_times, failure, owned};
use crate::errors::group_code;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize, authorize_quietly};
use milena_coordination::messages::{
    FetchOffsets, FetchedOffset, GroupError, Reply, Request, RequestedOffsets,
};
use milena_metadata::Image;
use milena_wire::message;
use milena_wire::model::{ErrorCode, TopicId};
use milena_wire::protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use milena_wire::protocol::messages::{
    OffsetFetchRequest, OffsetFetchResponse, StrBytes, Uuid, model_uuid, wire_uuid,
};

/// The first version that names topics by id.
const FIRST_WITH_TOPIC_IDS: i16 = 10;

/// The maximum number of entries for one group in a request. Entries may differ in topics or
/// member, so they are capped and not deduplicated. A response is many times larger than its
/// request.
const ENTRIES_PER_GROUP_MAX: u32 = 16;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: OffsetFetchRequest,
    version: i16,
    context: &RequestContext,
) -> OffsetFetchResponse {
    let require_stable = request.require_stable;
    let groups = groups(request, version);
    let mut groups = bounded_times(gateway, groups, ENTRIES_PER_GROUP_MAX, |group| {
        &group.group_id
    });
    groups.iter_mut().for_each(name_partitions_once);
    let image = gateway.image.load_full();
    let fetches: Vec<GroupFetch<'_>> = groups
        .iter()
        .map(|group| GroupFetch::new(group, &image, version, context))
        .collect();
    let requests: Vec<_> = fetches
        .iter()
        .filter(|fetch| fetch.refusal.is_none())
        .map(|fetch| fetch.to_request(require_stable))
        .collect();
    let mut replies = gateway.groups.send_many(requests).await.into_iter();
    let found = fetches.into_iter().map(|fetch| {
        let found = match fetch.refusal {
            Some(refusal) => Err(refusal),
            None => match replies.next() {
                Some(Reply::FetchOffsets(offsets)) => offsets.map_err(|error| group_code(&error)),
                Some(other) => Err(group_code(&failure(other))),
                None => Err(group_code(&GroupError::CoordinatorNotAvailable)),
            },
        };
        fetch.found(found)
    });
    response::build(found.collect(), version)
}

/// Converts the request to the batched form of version 8.
fn groups(request: OffsetFetchRequest, version: i16) -> Vec<OffsetFetchRequestGroup> {
    if version >= FIRST_WITH_GROUPS {
        return request.groups;
    }
    let topics = request.topics.map(|topics| {
        topics
            .into_iter()
            .map(|topic| {
                message!(OffsetFetchRequestTopics {
                    name: topic.name,
                    partition_indexes: topic.partition_indexes,
                })
            })
            .collect()
    });
    vec![message!(OffsetFetchRequestGroup {
        group_id: request.group_id,
        topics: topics,
        member_id: None,
        member_epoch: -1,
    })]
}

/// Removes duplicate partitions. Otherwise every four request bytes could return an offset's
/// metadata again.
fn name_partitions_once(group: &mut OffsetFetchRequestGroup) {
    let mut seen = HashSet::new();
    for topic in group.topics.iter_mut().flatten() {
        let name = &topic.name;
        let id = topic.topic_id;
        topic
            .partition_indexes
            .retain(|index| seen.insert((name.clone(), id, *index)));
    }
}

/// One group of a request.
struct GroupFetch<'a> {
    group: &'a OffsetFetchRequestGroup,
    image: &'a Image,
    version: i16,
    context: &'a RequestContext,
    refusal: Option<ErrorCode>,
    /// For each requested topic, its name or its error. `None` if all topics are requested.
    names: Option<Vec<Result<Arc<str>, ErrorCode>>>,
}

impl<'a> GroupFetch<'a> {
    fn new(
        group: &'a OffsetFetchRequestGroup,
        image: &'a Image,
        version: i16,
        context: &'a RequestContext,
    ) -> GroupFetch<'a> {
        let allowed = authorize(
            context,
            Operation::Describe,
            Resource::Group(&group.group_id),
        );
        let name = |topic: &OffsetFetchRequestTopics| {
            let name: Arc<str> = if version >= FIRST_WITH_TOPIC_IDS {
                let found = image.topic_by_id(&model_uuid(topic.topic_id));
                Arc::clone(&found.ok_or(ErrorCode::UnknownTopicId)?.name)
            } else {
                owned(&topic.name)
            };
            if authorize(context, Operation::Describe, Resource::Topic(&name)) {
                Ok(name)
            } else {
                Err(ErrorCode::TopicAuthorizationFailed)
            }
        };
        GroupFetch {
            group,
            image,
            version,
            context,
            refusal: (!allowed).then_some(ErrorCode::GroupAuthorizationFailed),
            names: group
                .topics
                .as_ref()
                .map(|topics| topics.iter().map(name).collect()),
        }
    }

    fn to_request(&self, require_stable: bool) -> (Arc<str>, Request) {
        let topics = self.group.topics.iter().flatten();
        let named = self.names.as_ref().map(|names| {
            topics
                .zip(names)
                .filter_map(|(topic, name)| {
                    Some(RequestedOffsets {
                        topic: Arc::clone(name.as_ref().ok()?),
                        topic_id: self.topic_id(topic, name.as_ref().ok()?),
                        partitions: topic.partition_indexes.clone(),
                    })
                })
                .collect()
        });
        let member_epoch = self.group.member_epoch;
        let member = match &self.group.member_id {
            Some(id) => Some((owned(id), member_epoch)),
            None if member_epoch >= 0 => Some((Arc::default(), member_epoch)),
            None => None,
        };
        let fetch = FetchOffsets {
            member,
            require_stable,
            wanted: named,
        };
        (owned(&self.group.group_id), Request::FetchOffsets(fetch))
    }

    /// Returns the current topic id. Offsets of an earlier topic with the same name do not apply.
    fn topic_id(&self, topic: &OffsetFetchRequestTopics, name: &str) -> TopicId {
        if self.version >= FIRST_WITH_TOPIC_IDS {
            model_uuid(topic.topic_id)
        } else {
            self.image
                .topic(name)
                .map_or(TopicId::ZERO, |found| found.id)
        }
    }

    fn found(self, offsets: Result<Vec<FetchedOffset>, ErrorCode>) -> FoundGroup {
        let found = match offsets {
            Err(error) => Found::Failed(error, self.requested()),
            Ok(offsets) if self.names.is_some() => Found::Topics(self.wanted(offsets)),
            Ok(offsets) => Found::Topics(self.everything(offsets)),
        };
        FoundGroup {
            group_id: self.group.group_id.clone(),
            found,
        }
    }

    /// Returns the requested partitions without offsets.
    fn requested(&self) -> Vec<FoundTopic> {
        self.group
            .topics
            .iter()
            .flatten()
            .map(|topic| {
                let partitions = topic.partition_indexes.iter();
                FoundTopic {
                    name: topic.name.clone(),
                    topic_id: topic.topic_id,
                    partitions: partitions
                        .map(|index| FoundPartition::nothing(*index, ErrorCode::None))
                        .collect(),
                }
            })
            .collect()
    }

    /// Returns the requested partitions with their offsets or errors.
    fn wanted(&self, offsets: Vec<FetchedOffset>) -> Vec<FoundTopic> {
        let mut offsets = offsets.into_iter();
        let mut topics = self.requested();
        for (topic, name) in topics.iter_mut().zip(self.names.iter().flatten()) {
            for partition in &mut topic.partitions {
                match name {
                    Err(error) => partition.error = *error,
                    Ok(_) => {
                        if let Some(offset) = offsets.next() {
                            *partition = FoundPartition::of(offset);
                        }
                    }
                }
            }
        }
        topics
    }

    /// Returns all offsets of the group. Omits topics that the client may not describe and, in
    /// versions with topic ids, deleted topics.
    fn everything(&self, offsets: Vec<FetchedOffset>) -> Vec<FoundTopic> {
        let mut topics: Vec<FoundTopic> = Vec::new();
        let mut last: Option<(Arc<str>, bool)> = None;
        for offset in offsets {
            if last.as_ref().is_none_or(|(name, _)| *name != offset.topic) {
                let id = self.image.topic(&offset.topic).map(|topic| topic.id);
                let topic = Resource::Topic(&offset.topic);
                let shown = authorize_quietly(self.context, Operation::Describe, topic)
                    && (id.is_some() || self.version < FIRST_WITH_TOPIC_IDS);
                if shown {
                    topics.push(FoundTopic {
                        name: StrBytes::from(&*offset.topic),
                        topic_id: id.map_or(Uuid::default(), wire_uuid),
                        partitions: Vec::new(),
                    });
                }
                last = Some((Arc::clone(&offset.topic), shown));
            }
            if let (Some((_, true)), Some(topic)) = (&last, topics.last_mut()) {
                topic.partitions.push(FoundPartition::of(offset));
            }
        }
        topics
    }
}
