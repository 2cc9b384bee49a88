//! The types of groups, and the admin calls that differ between them. The group commands and
//! `milena why group` read every type through this module.

use std::collections::BTreeMap;

use milena_client::lag::Position;
use milena_client::{
    Admin, ClientError, ConsumerGroupDescription, Each, GroupListing, StreamsGroupDescription,
};
use milena_wire::CollectTree as _;
use milena_wire::model::{LeaderEpoch, TopicPartition};

/// A group's position in each partition, with the leader epoch if that is known.
pub(super) type Positions = BTreeMap<TopicPartition, (Position, Option<LeaderEpoch>)>;

/// The type of a group. `Consumer` covers the classic protocol and that of KIP-848.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Consumer,
    Share,
    Streams,
}

/// A described group of any type.
pub(super) struct Group {
    pub(super) common: ConsumerGroupDescription,
    /// The tasks and topology of a streams group. Its members are in the order of `common`.
    pub(super) streams: Option<StreamsGroupDescription>,
}

impl Kind {
    /// Returns the name of the type in messages and in ListGroups.
    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Consumer => "consumer",
            Kind::Share => "share",
            Kind::Streams => "streams",
        }
    }

    /// Returns whether a listed group has this type.
    pub(super) fn includes(self, group: &GroupListing) -> bool {
        match self {
            Kind::Consumer => group.is_consumer_group(),
            _ => group.group_type.eq_ignore_ascii_case(self.name()),
        }
    }

    /// Describes groups. A group of another type fails with GROUP_ID_NOT_FOUND.
    pub(super) async fn describe(
        self,
        admin: &Admin,
        ids: Vec<String>,
    ) -> Result<Each<String, Group>, ClientError> {
        fn convert<T>(each: Each<String, T>, group: fn(T) -> Group) -> Each<String, Group> {
            each.into_iter()
                .map(|(id, result)| (id, result.map(group)))
                .collect_tree()
        }
        let plain = |common| Group {
            common,
            streams: None,
        };
        Ok(match self {
            Kind::Consumer => convert(admin.describe_consumer_groups(ids).await?, plain),
            Kind::Share => convert(admin.describe_share_groups(ids).await?, plain),
            Kind::Streams => convert(admin.describe_streams_groups(ids).await?, |group| Group {
                common: group.to_consumer_group(),
                streams: Some(group),
            }),
        })
    }

    /// Returns the positions that the broker stores for a group. A share group's position has no
    /// offset until a member has fetched from the partition.
    pub(super) async fn stored_positions(
        self,
        admin: &Admin,
        id: &str,
    ) -> Result<Positions, ClientError> {
        let ids = vec![id.to_owned()];
        if self == Kind::Share {
            let offsets = only(admin.list_share_group_offsets(ids).await?)?.into_iter();
            return Ok(offsets
                .map(|(tp, info)| (tp, (Position::Share(info), info.leader_epoch)))
                .collect_tree());
        }
        let offsets = only(admin.list_consumer_group_offsets(ids).await?)?.into_iter();
        let positions = offsets.map(|(tp, committed)| {
            let epoch = Some(committed.leader_epoch).filter(|epoch| *epoch != LeaderEpoch::NONE);
            (tp, (Position::Committed(Some(committed.offset)), epoch))
        });
        Ok(positions.collect_tree())
    }

    /// Returns the positions that Kafka's tool shows: the stored ones and, except in a share group,
    /// those of the assigned partitions.
    pub(super) async fn positions(
        self,
        admin: &Admin,
        group: &Group,
    ) -> Result<Positions, ClientError> {
        let mut positions = self.stored_positions(admin, &group.common.group_id).await?;
        if self != Kind::Share {
            for tp in group.common.members.iter().flat_map(|it| &it.assignment) {
                positions
                    .entry(tp.clone())
                    .or_insert((Position::Committed(None), None));
            }
        }
        Ok(positions)
    }
}

/// Returns the only result of a request for one group.
pub(super) fn only<T>(results: Each<String, T>) -> Result<T, ClientError> {
    let result = results.into_values().next();
    result.unwrap_or_else(|| Err(ClientError::Invalid("the response is empty".to_owned())))
}
