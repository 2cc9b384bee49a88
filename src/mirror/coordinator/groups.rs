//! Copies the offsets that the source's groups have in mirrored partitions.
//!
//! An offset is clamped to the local log, because a consumer would otherwise reset it. It has no
//! leader epoch, because the local log may lack the source's latest one.
//!
//! Invariants: a group that has had a local member is never written again. An offset moves back
//! only if this coordinator has written it, so the progress of a local consumer without a membership
//! is never undone.

use std::collections::{BTreeMap, BTreeSet};

use super::{Coordinator, Notes, copying};
use crate::MirrorError;
use crate::node::some_of;
use crate::source::{Bound, Offsets, known_bounds};
use milena_client::{Admin, ClientError, Each, GroupFilter, GroupListing, OffsetAndMetadata};
use milena_metadata::controller::MirrorChange;
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, TopicPartition, shown};

const GROUPS_PER_STEP_MAX: usize = 256;

type Commits = BTreeMap<TopicPartition, OffsetAndMetadata>;

/// The offsets that this coordinator has last written, by group.
pub(super) type Written = BTreeMap<String, Offsets>;

/// The state of one group after a copy.
pub(super) struct Copied {
    pub(super) group: GroupListing,
    /// Its offsets in the source.
    pub(super) offsets: Offsets,
    /// Why its local offsets are not those.
    pub(super) incomplete: Option<Incomplete>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Incomplete {
    #[error("the records up to its offset in {0} are not copied yet")]
    Behind(TopicPartition),
    #[error("{}", shown(.0).up_to(200))]
    Failed(ClientError),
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
pub(super) fn has_members(group: &GroupListing) -> bool {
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
        for (group, found) in admin.list_share_group_offsets(ids(true)).await? {
            let starts = found.map(|found| {
                let starts = found.into_iter();
                starts
                    .filter_map(|(key, it)| Some((key, it.start_offset?.into())))
                    .collect_tree()
            });
            offsets.insert(group, starts);
        }
    }
    Ok(offsets)
}

/// Returns the offset to commit, if any. `written` is the last one that this coordinator wrote.
fn next_offset(wanted: Offset, local: Option<Offset>, written: Option<Offset>) -> Option<Offset> {
    let may_write = local.is_none_or(|local| local < wanted || Some(local) == written);
    (may_write && local != Some(wanted)).then_some(wanted)
}

impl Coordinator {
    pub(super) async fn follow_groups(&self) -> Notes {
        let mut failed: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for copied in self.copy_groups(None, false).await? {
            if let Some(reason @ Incomplete::Failed(_)) = copied.incomplete {
                failed
                    .entry(reason.to_string())
                    .or_default()
                    .push(copied.group.group_id);
            }
        }
        let note =
            |(reason, groups)| format!("the groups {} failed: {reason}", some_of::<String>(groups));
        match failed.into_iter().next().map(note) {
            Some(text) => Err(MirrorError::Incomplete(text)),
            None => Ok(Vec::new()),
        }
    }

    /// Copies a group's offsets for the last time. Returns what that must wait for.
    pub(crate) async fn move_group(&self, group: &str) -> Result<Option<String>, MirrorError> {
        let is_moved = || {
            self.definition(&self.node.image())
                .moved_groups
                .contains(group)
        };
        if is_moved() {
            return Ok(None);
        }
        let Some(copied) = self.copy_groups(Some(group), true).await?.pop() else {
            return Err(MirrorError::Invalid(if is_moved() {
                format!(
                    "the group {} has had members here already, so its offsets are no longer copied",
                    shown(group)
                )
            } else {
                format!(
                    "the source has no group {} with offsets in the topics that this mirror copies",
                    shown(group)
                )
            }));
        };
        if has_members(&copied.group) {
            return Ok(Some(
                "it still has members in the source; stop its consumers".to_owned(),
            ));
        }
        if let Some(reason) = copied.incomplete {
            return Ok(Some(reason.to_string()));
        }
        let change = MirrorChange::MoveGroups(vec![group.to_owned()]);
        self.node.change(&self.mirror, change).await.map(|_| None)
    }

    /// Copies the offsets of one group or of all, and returns those that have some. A final copy
    /// fails for a group whose transaction is open.
    pub(super) async fn copy_groups(
        &self,
        only: Option<&str>,
        is_final: bool,
    ) -> Result<Vec<Copied>, MirrorError> {
        let mut written = self.groups.lock().await;
        let image = self.node.image();
        if self.followed(&image).next().is_none() {
            return Ok(Vec::new());
        }
        let view = self.view_of_followed(&image).await?;
        let same = self
            .followed(&image)
            .filter(|(it, origin)| view.topic(&it.name, origin.source_id).is_some());
        let partitions: BTreeSet<_> = same.flat_map(|(topic, _)| copying(topic)).collect_tree();
        let listed = list_groups(&self.source.admin)
            .await
            .map_err(MirrorError::Source)?;
        let local = list_groups(&self.node.admin)
            .await
            .map_err(MirrorError::Local)?;
        let moved = &self.definition(&image).moved_groups;
        let wanted = listed.values().filter(|it| {
            let id = &it.group_id;
            only.is_none_or(|only| only == id)
                && self.source.settings.includes_group(id)
                && !moved.contains(id)
        });
        let (joined, wanted): (Vec<_>, Vec<_>) =
            wanted.partition(|it| local.get(&it.group_id).is_some_and(has_had_members));
        if !joined.is_empty() {
            let ids = joined.iter().map(|it| it.group_id.clone());
            self.node
                .change(&self.mirror, MirrorChange::MoveGroups(ids.collect()))
                .await?;
        }
        written.retain(|group, _| listed.contains_key(group));
        let mut copied = Vec::new();
        for groups in wanted.chunks(GROUPS_PER_STEP_MAX) {
            let read = read_offsets(&self.source.admin, groups, is_final).await;
            let mut offsets = read.map_err(MirrorError::Source)?;
            offsets.retain(|_, found| {
                found
                    .iter_mut()
                    .for_each(|it| it.retain(|key, _| partitions.contains(key)));
                !found.as_ref().is_ok_and(BTreeMap::is_empty)
            });
            let groups: Vec<_> = groups
                .iter()
                .copied()
                .filter(|it| offsets.contains_key(&it.group_id))
                .collect();
            let existing: Vec<_> = groups
                .iter()
                .copied()
                .filter(|it| local.contains_key(&it.group_id))
                .collect();
            let own = read_offsets(&self.node.admin, &existing, false).await;
            let own = own.map_err(MirrorError::Local)?;
            copied.extend(self.commit_all(&groups, offsets, own, &mut written).await);
        }
        Ok(copied)
    }

    async fn commit_all(
        &self,
        groups: &[&GroupListing],
        mut offsets: Each<String, Commits>,
        mut own: Each<String, Commits>,
        written: &mut Written,
    ) -> Vec<Copied> {
        let admin = &self.node.admin;
        let used: BTreeSet<_> = offsets
            .values()
            .flatten()
            .flat_map(BTreeMap::keys)
            .cloned()
            .collect_tree();
        let used: Vec<_> = used.into_iter().collect();
        // A partition without bounds has no leader here, which the groups report as not copied yet.
        let (starts, _) = known_bounds(admin, &used, Bound::Start).await;
        let (ends, _) = known_bounds(admin, &used, Bound::End).await;
        let mut copied = Vec::new();
        for group in groups {
            let id = &group.group_id;
            let source = offsets.remove(id).unwrap_or(Ok(Commits::new()));
            let own = own.remove(id).unwrap_or(Ok(Commits::new()));
            let offsets = source
                .iter()
                .flatten()
                .map(|(key, it)| (key.clone(), it.offset))
                .collect_tree();
            let written = written.entry(id.clone()).or_default();
            let committed = async {
                self.commit(group, (source?, own?), (&starts, &ends), written)
                    .await
            };
            copied.push(Copied {
                group: (*group).clone(),
                offsets,
                incomplete: committed
                    .await
                    .unwrap_or_else(|error| Some(Incomplete::Failed(error))),
            });
        }
        copied
    }

    async fn commit(
        &self,
        group: &GroupListing,
        (source, own): (Commits, Commits),
        (starts, ends): (&Offsets, &Offsets),
        written: &mut Offsets,
    ) -> Result<Option<Incomplete>, ClientError> {
        let mut behind = None;
        let mut commits = Commits::new();
        for (key, commit) in source {
            let bounds = starts.get(&key).zip(ends.get(&key));
            if bounds.is_none_or(|(_, end)| *end < commit.offset) {
                behind = Some(Incomplete::Behind(key.clone()));
            }
            let Some((start, end)) = bounds else {
                continue;
            };
            let wanted = commit.offset.min(*end).max(*start);
            let local = own.get(&key);
            let has_new_metadata =
                local.is_some_and(|it| it.offset == wanted && it.metadata != commit.metadata);
            let next = next_offset(
                wanted,
                local.map(|it| it.offset),
                written.get(&key).copied(),
            );
            if next.is_some() || has_new_metadata || local.is_some_and(|it| it.offset == wanted) {
                written.insert(key.clone(), wanted);
            }
            if next.is_some() || has_new_metadata {
                commits.insert(key, OffsetAndMetadata::new(wanted, commit.metadata));
            }
        }
        let admin = &self.node.admin;
        let results = if commits.is_empty() {
            Each::new()
        } else if is_share_group(group) {
            let starts = commits.into_iter().map(|(key, it)| (key, it.offset));
            admin
                .alter_share_group_offsets(&group.group_id, starts.collect_tree())
                .await?
        } else {
            admin
                .alter_consumer_group_offsets(&group.group_id, commits)
                .await?
        };
        results
            .into_values()
            .collect::<Result<(), _>>()
            .map(|()| behind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_moves_back_only_if_the_mirror_wrote_it() {
        let next = |wanted, local: Option<i64>, written: Option<i64>| {
            next_offset(Offset(wanted), local.map(Offset), written.map(Offset)).map(|it| it.0)
        };
        assert_eq!(next(5, None, None), Some(5));
        assert_eq!(next(5, Some(3), None), Some(5));
        assert_eq!(next(5, Some(5), Some(5)), None);
        assert_eq!(next(5, Some(9), Some(9)), Some(5));
        assert_eq!(next(5, Some(9), Some(5)), None);
        assert_eq!(next(5, Some(9), None), None);
    }
}
