//! Copies the offsets that the source's groups have in mirrored partitions.
//!
//! An offset is clamped to the local log, because a consumer would otherwise reset it. It has no
//! leader epoch, because the local log may lack the source's latest one.
//!
//! Invariants: only the coordinating broker commits. A group has *moved* once it has committed here,
//! or the operator says so, and its offsets never move back from then on.

use std::collections::{BTreeMap, BTreeSet};

use super::{Coordinator, Notes, copying};
use crate::MirrorError;
use crate::node::some_of;
use crate::source::{Bound, Offsets, known_bounds};
use crate::status::Note;
use milena_client::{
    Admin, ClientError, Each, GroupFilter, GroupListing, OffsetAndMetadata,
    SharePartitionOffsetInfo,
};
use milena_metadata::controller::MirrorChange;
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, TopicPartition, shown};

const GROUPS_PER_STEP_MAX: usize = 256;
const NOTES_MAX: usize = 5;

type Commits = BTreeMap<TopicPartition, OffsetAndMetadata>;

/// The offsets of the source that this coordinator has last taken over, by group.
pub(super) type Copied = BTreeMap<String, Offsets>;

/// One group in both clusters.
pub(super) struct Group {
    pub(super) listing: GroupListing,
    local: Option<GroupListing>,
    is_moved: bool,
    pub(super) partitions: BTreeMap<TopicPartition, Position>,
    /// Why its offsets could not be read or written.
    pub(super) error: Option<ClientError>,
}

/// The offsets of a group in one partition.
pub(super) struct Position {
    pub(super) source: OffsetAndMetadata,
    /// The source's offset within the local log, unless that has no leader.
    wanted: Option<Offset>,
    local: Option<OffsetAndMetadata>,
}

/// Returns the groups of all brokers. It fails if one of them does not respond.
pub(crate) async fn list_groups(
    admin: &Admin,
) -> Result<BTreeMap<String, GroupListing>, ClientError> {
    let mut groups = BTreeMap::new();
    for listed in admin
        .list_groups(GroupFilter::default())
        .await?
        .into_values()
    {
        groups.extend(listed?.into_iter().map(|it| (it.group_id.clone(), it)));
    }
    Ok(groups)
}

fn is_share_group(group: &GroupListing) -> bool {
    group.group_type.eq_ignore_ascii_case("share")
}

/// Whether the group has members now. Brokers before Kafka 2.6 do not report that.
pub(crate) fn has_members(group: &GroupListing) -> bool {
    !["", "Empty", "Dead"].contains(&&*group.state)
}

/// Whether a consumer has joined the group. A commit alone creates it without a protocol.
pub(crate) fn has_had_members(group: &GroupListing) -> bool {
    has_members(group) || !group.protocol_type.is_empty() && !is_share_group(group)
}

/// Returns the offsets of groups. Those of a share group are its start offsets.
pub(crate) async fn read_offsets(
    admin: &Admin,
    groups: &[&GroupListing],
    is_final: bool,
) -> Result<Each<String, Commits>, ClientError> {
    let ids = |share| -> Vec<String> {
        let groups = groups.iter().filter(|it| is_share_group(it) == share);
        groups.map(|it| it.group_id.clone()).collect()
    };
    let mut offsets = if is_final {
        admin.list_stable_group_offsets(ids(false)).await?
    } else {
        admin.list_consumer_group_offsets(ids(false)).await?
    };
    if groups.iter().any(|it| is_share_group(it)) {
        offsets.extend(read_share_offsets(admin, ids(true)).await?);
    }
    Ok(offsets)
}

/// Returns the start offsets of share groups. Kafka's stays before the last batch that was
/// acknowledged, so a partition without lag gets an end offset that was read before that lag.
async fn read_share_offsets(
    admin: &Admin,
    groups: Vec<String>,
) -> Result<Each<String, Commits>, ClientError> {
    let mut found = admin.list_share_group_offsets(groups.clone()).await?;
    let partitions = found.values().flatten().flatten();
    let finished = partitions.filter(|(_, info)| info.lag == Some(0));
    let finished: BTreeSet<_> = finished.map(|(key, _)| key.clone()).collect_tree();
    let mut ends = Offsets::new();
    if !finished.is_empty() {
        (ends, _) = known_bounds(admin, &Vec::from_iter(finished), Bound::End).await;
        found = admin.list_share_group_offsets(groups).await?;
    }
    let start = |(key, info): (TopicPartition, SharePartitionOffsetInfo)| {
        let end = ends.get(&key).copied().filter(|_| info.lag == Some(0));
        let start = info.start_offset?;
        Some((key, end.map_or(start, |end| end.max(start)).into()))
    };
    let starts =
        |partitions: BTreeMap<_, _>| partitions.into_iter().filter_map(start).collect_tree();
    let groups = found.into_iter();
    Ok(groups
        .map(|(group, result)| (group, result.map(starts)))
        .collect_tree())
}

impl Position {
    fn local(&self) -> Option<Offset> {
        self.local.as_ref().map(|it| it.offset)
    }

    /// Whether a consumer of this cluster has committed the local offset.
    fn is_committed_here(&self, copied: Option<Offset>, has_had_members: bool) -> bool {
        match (self.local(), copied) {
            (None, _) => false,
            (Some(local), Some(copied)) => local != copied,
            (Some(local), None) => has_had_members && self.wanted.is_some_and(|it| it < local),
        }
    }

    /// Whether a consumer that starts here would skip or repeat records.
    fn differs(&self, is_moved: bool) -> bool {
        self.wanted.is_none()
            || self.local() < self.wanted
            || !is_moved && self.local() != self.wanted
    }

    /// Returns the offset to commit. A moved group follows only a source that has advanced again,
    /// so that a reset in this cluster stays.
    fn next(&self, copied: Option<Offset>, is_moved: bool) -> Option<Offset> {
        let wanted = self.wanted?;
        let is_due = match &self.local {
            None => true,
            Some(local) if is_moved => {
                local.offset < wanted && copied.is_some_and(|it| it != wanted)
            }
            Some(local) => local.offset != wanted || local.metadata != self.source.metadata,
        };
        is_due.then_some(wanted)
    }
}

impl Group {
    pub(super) fn id(&self) -> &str {
        &self.listing.group_id
    }

    fn is_active_here(&self) -> bool {
        self.local.as_ref().is_some_and(has_members)
    }

    /// Describes the first of the selected partitions in which the group's offset is not copied.
    pub(super) fn difference(
        &self,
        is_selected: impl Fn(&TopicPartition) -> bool,
    ) -> Option<String> {
        if let Some(error) = &self.error {
            return Some(shown(error).up_to(200).to_string());
        }
        let mut partitions = self.partitions.iter();
        let (key, position) =
            partitions.find(|(key, it)| is_selected(key) && it.differs(self.is_moved))?;
        let local = position
            .local()
            .map_or("none".to_owned(), |it| it.to_string());
        let advice = if position.wanted.is_none() {
            "; the partition has no leader here"
        } else if self.is_active_here() {
            "; stop its consumers here until the offset is copied"
        } else if self.is_moved {
            "; it has moved, so set it with `milena groups --reset-offsets`, or add the group to mirror.groups.exclude"
        } else {
            ""
        };
        let source = position.source.offset;
        Some(format!(
            "its offset in {key} is {source} in the source, and {local} here{advice}"
        ))
    }
}

impl Coordinator {
    pub(super) async fn follow_groups(&self) -> Notes {
        let groups = self.copy_groups(false).await?;
        let failed = || groups.iter().filter(|it| it.error.is_some());
        if let Some(reason) = failed().find_map(|it| it.difference(|_| true)) {
            let names = some_of(failed().map(Group::id));
            return Err(MirrorError::Incomplete(format!(
                "the groups {names} failed: {reason}"
            )));
        }
        let notes = groups.iter().filter_map(|group| {
            let has_leader = |key: &_| {
                group
                    .partitions
                    .get(key)
                    .is_some_and(|it| it.wanted.is_some())
            };
            let reason = group.difference(has_leader)?;
            Some(Note::remark(format!(
                "the group {} is behind its source: {reason}",
                shown(group.id())
            )))
        });
        Ok(notes.take(NOTES_MAX).collect())
    }

    /// Marks a stopped group as moved once its offsets are copied. Returns what that must wait for.
    ///
    /// It runs on any broker, so it commits nothing.
    pub(crate) async fn move_group(&self, id: &str) -> Result<Option<String>, MirrorError> {
        let image = self.node.image();
        let topics = image.mirror_topics(&self.mirror);
        let partitions = topics.flat_map(|(topic, _)| copying(topic)).collect_tree();
        let Some(group) = self.read_groups(&partitions, Some(id), true).await?.pop() else {
            return Err(MirrorError::Invalid(format!(
                "the source has no group {} with offsets in the topics that this mirror copies",
                shown(id)
            )));
        };
        if has_members(&group.listing) {
            return Ok(Some(
                "it still has members in the source; stop its consumers".to_owned(),
            ));
        }
        let mut positions = group.partitions.iter();
        if let Some((key, _)) = positions.find(|(_, it)| it.wanted < Some(it.source.offset)) {
            return Ok(Some(format!(
                "the records up to its offset in {key} are not copied yet"
            )));
        }
        if let Some(reason) = group.difference(|_| true) {
            return Ok(Some(reason));
        }
        let change = MirrorChange::MoveGroups(vec![id.to_owned()]);
        self.node.change(&self.mirror, change).await.map(|_| None)
    }

    /// Copies the offsets in the followed topics, and returns the groups that have some. A final copy
    /// fails for a group whose transaction is open.
    pub(super) async fn copy_groups(&self, is_final: bool) -> Result<Vec<Group>, MirrorError> {
        let mut copied = self.groups.lock().await;
        let image = self.node.image();
        if self.followed(&image).next().is_none() {
            return Ok(Vec::new());
        }
        let view = self.view_of_followed(&image).await?;
        let same = self
            .followed(&image)
            .filter(|(it, origin)| view.topic(&it.name, origin.source_id).is_some());
        let partitions = same.flat_map(|(topic, _)| copying(topic)).collect_tree();
        let mut groups = self.read_groups(&partitions, None, is_final).await?;
        copied.retain(|id, _| groups.binary_search_by(|it| it.id().cmp(id)).is_ok());
        let mut moved = Vec::new();
        for group in &mut groups {
            let copied = copied.entry(group.id().to_owned()).or_default();
            let has_had_members = group.local.as_ref().is_some_and(has_had_members);
            let mut positions = group.partitions.iter();
            if !group.is_moved
                && positions.any(|(key, it)| {
                    it.is_committed_here(copied.get(key).copied(), has_had_members)
                })
            {
                group.is_moved = true;
                moved.push(group.id().to_owned());
            }
        }
        if !moved.is_empty() {
            self.node
                .change(&self.mirror, MirrorChange::MoveGroups(moved))
                .await?;
        }
        for group in &mut groups {
            let copied = copied.entry(group.id().to_owned()).or_default();
            if let Err(error) = self.commit(group, copied).await {
                // The commit may have happened.
                copied.clear();
                group.error = Some(error);
            }
        }
        Ok(groups)
    }

    /// Returns one group or all that have offsets in these partitions, ordered by their ids.
    async fn read_groups(
        &self,
        partitions: &BTreeSet<TopicPartition>,
        only: Option<&str>,
        is_final: bool,
    ) -> Result<Vec<Group>, MirrorError> {
        let (remote, admin) = (&self.source.admin, &self.node.admin);
        let mut listed = list_groups(remote).await.map_err(MirrorError::Source)?;
        listed.retain(|id, _| {
            only.is_none_or(|it| it == id) && self.source.settings.includes_group(id)
        });
        let local = list_groups(admin).await.map_err(MirrorError::Local)?;
        let definition = self.definition(&self.node.image());
        let mut groups = Vec::new();
        for chunk in listed
            .values()
            .collect::<Vec<_>>()
            .chunks(GROUPS_PER_STEP_MAX)
        {
            let mut offsets = read_offsets(remote, chunk, is_final)
                .await
                .map_err(MirrorError::Source)?;
            for found in offsets.values_mut().flatten() {
                found.retain(|key, _| partitions.contains(key));
            }
            offsets.retain(|_, found| !found.as_ref().is_ok_and(BTreeMap::is_empty));
            let used = offsets.values().flatten().flat_map(BTreeMap::keys).cloned();
            let used = Vec::from_iter(used.collect::<BTreeSet<_>>());
            let (starts, _) = known_bounds(admin, &used, Bound::Start).await;
            let (ends, _) = known_bounds(admin, &used, Bound::End).await;
            let mut existing = chunk.to_vec();
            existing.retain(|it| {
                offsets.contains_key(&it.group_id) && local.contains_key(&it.group_id)
            });
            let mut own = read_offsets(admin, &existing, false)
                .await
                .map_err(MirrorError::Local)?;
            groups.extend(chunk.iter().filter_map(|listing| {
                let id = &listing.group_id;
                let partitions = offsets.remove(id)?.and_then(|source| {
                    let own = own.remove(id).unwrap_or(Ok(Commits::new()))?;
                    Ok(positions(source, own, (&starts, &ends)))
                });
                Some(Group {
                    listing: (*listing).clone(),
                    local: local.get(id).cloned(),
                    is_moved: definition.moved_groups.contains(id),
                    error: partitions.as_ref().err().cloned(),
                    partitions: partitions.unwrap_or_default(),
                })
            }));
        }
        Ok(groups)
    }

    async fn commit(&self, group: &mut Group, copied: &mut Offsets) -> Result<(), ClientError> {
        let (is_active, is_moved) = (group.is_active_here(), group.is_moved);
        let due = group
            .partitions
            .iter()
            .filter(|_| !is_active)
            .filter_map(|(key, it)| {
                let offset = it.next(copied.get(key).copied(), is_moved)?;
                Some((
                    key.clone(),
                    OffsetAndMetadata::new(offset, it.source.metadata.clone()),
                ))
            });
        let mut commits: Commits = due.collect_tree();
        let admin = &self.node.admin;
        let results = if commits.is_empty() {
            Each::new()
        } else if is_share_group(&group.listing) {
            let starts = commits.iter().map(|(key, it)| (key.clone(), it.offset));
            admin
                .alter_share_group_offsets(group.id(), starts.collect_tree())
                .await?
        } else {
            admin
                .alter_consumer_group_offsets(group.id(), commits.clone())
                .await?
        };
        results.into_values().collect::<Result<(), _>>()?;
        for (key, position) in &mut group.partitions {
            position.local = commits.remove(key).or(position.local.take());
            if !position.differs(is_moved) || is_moved && !copied.contains_key(key) {
                copied.extend(position.wanted.map(|it| (key.clone(), it)));
            }
        }
        Ok(())
    }
}

fn positions(
    source: Commits,
    mut own: Commits,
    (starts, ends): (&Offsets, &Offsets),
) -> BTreeMap<TopicPartition, Position> {
    let positions = source.into_iter().map(|(key, source)| {
        let bounds = starts.get(&key).zip(ends.get(&key));
        let position = Position {
            wanted: bounds.map(|(start, end)| source.offset.min(*end).max(*start)),
            local: own.remove(&key),
            source,
        };
        (key, position)
    });
    positions.collect_tree()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(source: i64, local: Option<i64>) -> Position {
        Position {
            source: Offset(source).into(),
            wanted: Some(Offset(source)),
            local: local.map(|it| Offset(it).into()),
        }
    }

    #[test]
    fn a_group_follows_its_source_in_both_directions_until_it_has_moved() {
        for (source, copied) in [(10, None), (10, Some(Offset(90))), (95, None)] {
            let position = position(source, Some(90));
            assert!(!position.is_committed_here(copied, false));
            assert_eq!(position.next(copied, false), Some(Offset(source)));
        }
        assert!(position(90, Some(91)).is_committed_here(Some(Offset(90)), false));
        assert!(position(90, Some(91)).is_committed_here(None, true));
        assert!(!position(90, None).is_committed_here(None, true));
    }

    #[test]
    fn a_moved_group_follows_only_a_source_that_advances_beyond_it() {
        let next = |source, local| position(source, local).next(Some(Offset(50)), true);
        assert_eq!(next(200, Some(91)), Some(Offset(200)));
        assert_eq!(next(50, None), Some(Offset(50)));
        assert_eq!(next(60, Some(91)), None);
        assert_eq!(next(50, Some(10)), None);
        assert!(position(50, Some(10)).differs(true));
    }
}
