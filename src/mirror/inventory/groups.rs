//! The part of an inventory that covers groups and their settings.

use std::collections::BTreeSet;

use super::{SETTING, Stocktake};
use crate::Source;
use crate::coordinator::{list_groups, read_offsets};
use crate::settings::{EXCLUDED_GROUPS, EXCLUDED_KEYS, INCLUDED_GROUPS};
use milena_client::{
    ClientError, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource, GroupListing,
};
use milena_metadata::ResourceKind;
use milena_wire::model::{ErrorCode, shown};

const GROUP: &str = "group";
const GROUPS_PER_STEP_MAX: usize = 256;
/// The types of groups to which group settings apply. Older sources have neither.
const CONFIGURABLE_TYPES: [&str; 3] = ["consumer", "share", "streams"];

impl Stocktake<'_> {
    pub(super) async fn groups(&mut self, copied: &BTreeSet<&str>) -> Result<(), ClientError> {
        let Source {
            admin, settings, ..
        } = self.source;
        let groups = list_groups(admin).await?;
        let ids: Vec<_> = groups.keys().map(String::as_str).collect();
        self.warn_unmatched_in(&[INCLUDED_GROUPS, EXCLUDED_GROUPS], GROUP, &ids);
        let (included, excluded): (Vec<_>, Vec<_>) = groups
            .values()
            .partition(|group| settings.includes_group(&group.group_id));
        for group in excluded {
            let reason = format!("by {INCLUDED_GROUPS} or {EXCLUDED_GROUPS}");
            self.items.exclude(GROUP, &group.group_id, reason);
        }
        self.included_groups = included.len();
        for groups in included.chunks(GROUPS_PER_STEP_MAX) {
            self.group_settings(groups).await?;
            for (id, offsets) in read_offsets(admin, groups, false).await? {
                match offsets {
                    Ok(offsets) if offsets.keys().any(|key| copied.contains(&*key.topic)) => {
                        self.items.copy(GROUP, &id);
                    }
                    Ok(offsets) if offsets.is_empty() => {}
                    Ok(_) => self.items.exclude(GROUP, &id, "it reads only other topics"),
                    // Describe on the cluster lists groups whose offsets still cannot be read.
                    Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => {
                        let reason = format!(
                            "the source does not grant Describe; grant it, or set {EXCLUDED_GROUPS}"
                        );
                        self.items.fail(GROUP, &id, reason);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// Adds the settings that these groups have in the source. A mirror does not copy them.
    async fn group_settings(&mut self, groups: &[&GroupListing]) -> Result<(), ClientError> {
        let configurable = groups
            .iter()
            .filter(|group| CONFIGURABLE_TYPES.contains(&&*group.group_type.to_ascii_lowercase()));
        let resources = configurable
            .map(|group| ConfigResource::new(ConfigResourceType::Group, &*group.group_id));
        let resources: Vec<_> = resources.collect();
        if resources.is_empty() {
            return Ok(());
        }
        let described = match self.source.admin.describe_configs(resources).await {
            Err(error) if error.code().is_none() => return Err(error),
            // Kafka 3 has the consumer protocol as a preview, but no settings of groups.
            described => described.unwrap_or_default(),
        };
        for (group, entries) in described {
            match entries {
                Ok(entries) => entries
                    .iter()
                    .filter(|entry| entry.source == ConfigSource::DynamicGroupConfig)
                    .for_each(|entry| self.add_group_setting(&group.name, entry)),
                Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => {
                    let group = shown(&group.name);
                    self.warnings.push(format!(
                        "the source does not grant DescribeConfigs on the group {group}, whose settings are not copied"
                    ));
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    fn add_group_setting(&mut self, group: &str, entry: &ConfigEntry) {
        let image = self.node.image();
        let local = image.config(ResourceKind::Group, group);
        let key = shown(&entry.name).up_to(100);
        let item = format!("{key} of the group {group}");
        if local.and_then(|local| local.get(&entry.name)) == entry.value.as_ref() {
            self.items.copy(SETTING, &item);
        } else if self
            .source
            .settings
            .excluded_topic_keys
            .matches(&entry.name)
        {
            self.items
                .exclude(SETTING, &item, format!("by {EXCLUDED_KEYS}"));
        } else {
            let value = shown(entry.value.as_deref().unwrap_or_default()).up_to(40);
            let reason = format!(
                "run `milena configs --alter --group GROUP --add-config {key}={value}`, or add {key} to {EXCLUDED_KEYS} with --alter"
            );
            self.items.leave(SETTING, &item, reason);
        }
    }
}
