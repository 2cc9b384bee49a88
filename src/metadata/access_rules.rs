//! The configured members of groups, and the rules that only newer nodes enforce.
//!
//! Invariant: no such rule is added below [`RULES_LEVEL`], at which every node enforces it.

use std::collections::BTreeSet;
use std::sync::Arc;

use rpds::{HashTrieMapSync, RedBlackTreeMapSync};

use crate::controller::{RECORDS_VERSION, records_level};
use crate::deleted_topics::is_retention_key;
use crate::image::Image;
use crate::refusal::Refusal;
use crate::share_settings::{DELAYS_LEVEL, is_delay_key};
use crate::table_settings::{self, is_table_key};
use crate::topic_policy;
use milena_security::identity::{GROUP, Groups};
use milena_security::principal::USER;
use milena_security::{Acl, Principal, acl_host};
use milena_wire::model::{deleted_topics, shown};

/// The level of [`RECORDS_VERSION`] that these rules require.
pub const RULES_LEVEL: i16 = 5;
/// The prefix of the cluster-wide keys that each list the members of one group.
const MEMBERS_PREFIX: &str = "milena.acl.group.";

/// Returns the group whose members a broker key lists.
pub fn group_of_key(key: &str) -> Option<&str> {
    key.strip_prefix(MEMBERS_PREFIX)
}

/// Returns each entry's user name, or else the invalid entry. As in `super.users`, semicolons
/// separate them, because the names of certificates contain commas.
fn members(list: &str) -> impl Iterator<Item = Result<&str, &str>> {
    let entries = list.split(';').map(str::trim).filter(|it| !it.is_empty());
    entries.map(|entry| match entry.split_once(':') {
        Some((USER, name)) if !["", "*"].contains(&name) && !name.contains("User:") => Ok(name),
        _ => Err(entry),
    })
}

pub(crate) fn validate_members(key: &str, list: &str) -> Result<(), Refusal> {
    let message = match (group_of_key(key), members(list).find_map(Result::err)) {
        (Some("" | "*"), _) => format!("{key} does not name a group; write {MEMBERS_PREFIX}NAME."),
        (Some(_), Some(entry)) => format!(
            "{} is not a user. Write the value of {} as User:alice;User:bob.",
            shown(entry),
            shown(key)
        ),
        _ => return Ok(()),
    };
    Err(Refusal::InvalidConfig(message))
}

/// The configured groups, indexed by user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    lists: RedBlackTreeMapSync<String, BTreeSet<String>>,
    groups: HashTrieMapSync<String, Groups>,
}

impl Members {
    /// Returns the groups that list a principal.
    pub fn groups_of(&self, principal: &Principal) -> &Groups {
        if self.lists.is_empty() || *principal.kind != *USER {
            return Groups::NONE;
        }
        self.groups.get(&*principal.name).unwrap_or(Groups::NONE)
    }

    /// Whether an ACL's principal is a named group without listed members.
    pub fn is_unlisted_group(&self, principal: &str) -> bool {
        principal.split_once(':').is_some_and(|(kind, name)| {
            kind == GROUP && name != "*" && !self.lists.contains_key(name)
        })
    }

    /// Replaces the members of a group.
    pub(crate) fn set(&mut self, group: &str, list: Option<&str>) {
        let after = BTreeSet::from_iter(
            members(list.unwrap_or_default())
                .flatten()
                .map(str::to_owned),
        );
        let before = self.lists.get(group).cloned().unwrap_or_default();
        let name = Arc::<str>::from(group);
        for user in before.symmetric_difference(&after) {
            let known = self.groups.get(user).unwrap_or(Groups::NONE).names();
            let joined = after.contains(user).then_some(&name);
            let groups = Groups::from_iter(known.filter(|it| **it != name).chain(joined).cloned());
            if groups.is_empty() {
                self.groups.remove_mut(user);
            } else {
                self.groups.insert_mut(user.clone(), groups);
            }
        }
        if after.is_empty() {
            self.lists.remove_mut(group);
        } else {
            self.lists.insert_mut(group.to_owned(), after);
        }
    }
}

fn is_newer_acl(acl: &Acl) -> bool {
    acl_host::is_range(&acl.host)
        || acl
            .principal
            .split_once(':')
            .is_some_and(|it| it.0 == GROUP)
}

/// Whether a key of a topic or a broker is one of these rules.
pub fn is_rule_key(key: &str) -> bool {
    group_of_key(key).is_some()
        || key.starts_with(topic_policy::PREFIX)
        || key == topic_policy::PROTECTION
}

/// Whether the cluster has any of these rules.
pub(crate) fn are_in_use(image: &Image) -> bool {
    let mut keys = image.configs.values().flat_map(|it| it.keys());
    image.security.acls.iter().any(is_newer_acl) || keys.any(|it| is_rule_key(it))
}

/// Checks an ACL that is to be created. The broker that has received the request calls it too,
/// because the controller may run an older release.
pub fn admit_acl(image: &Image, acl: &Acl) -> Result<(), Refusal> {
    if acl_host::is_range(&acl.host) {
        acl_host::parse_range(&acl.host).map_err(|it| Refusal::InvalidRequest(it.to_string()))?;
    }
    if !is_newer_acl(acl) {
        return Ok(());
    }
    require_level(
        image,
        "an ACL for a group or an address range",
        (RULES_LEVEL, "0.3"),
    )
}

/// Like [`admit_acl`], for keys that are to be set.
pub fn admit_keys<'a>(
    image: &Image,
    mut keys: impl Iterator<Item = &'a str>,
) -> Result<(), Refusal> {
    keys.try_for_each(|key| match key {
        _ if is_rule_key(key) => require_level(image, key, (RULES_LEVEL, "0.3")),
        _ if is_delay_key(key) => require_level(image, key, (DELAYS_LEVEL, "0.4")),
        _ if is_retention_key(key) => require_level(image, key, (deleted_topics::LEVEL, "0.4")),
        _ if is_table_key(key) => require_level(image, key, (table_settings::LEVEL, "0.4")),
        _ => Ok(()),
    })
}

/// `version` is the first that has the level.
fn require_level(image: &Image, rule: &str, (level, version): (i16, &str)) -> Result<(), Refusal> {
    if records_level(image) >= level {
        return Ok(());
    }
    Err(Refusal::UnsupportedVersion(format!(
        "Nodes before version {version} would ignore {}. When every node is upgraded, run: milena features upgrade --feature {RECORDS_VERSION}={level}",
        shown(rule)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_follows_the_lists() {
        let mut members = Members::default();
        let of = |members: &Members, user: &str| members.groups_of(&Principal::user(user)).clone();
        members.set("ops", Some("User:alice; User:CN=bob,OU=x"));
        members.set("dev", Some("User:alice"));
        assert_eq!(of(&members, "alice"), Groups::from_iter(["ops", "dev"]));
        members.set("ops", Some("User:CN=bob,OU=x"));
        assert_eq!(of(&members, "alice"), Groups::from_iter(["dev"]));
        assert_eq!(of(&members, "CN=bob,OU=x"), Groups::from_iter(["ops"]));
        members.set("ops", None);
        members.set("dev", Some(""));
        assert_eq!(members, Members::default());
    }

    #[test]
    fn a_list_that_would_match_nobody_is_rejected() {
        for list in [
            "alice",
            "User:alice,User:bob",
            "Group:dev",
            "User:*",
            "user:alice",
        ] {
            assert!(
                validate_members("milena.acl.group.ops", list).is_err(),
                "{list}"
            );
        }
    }
}
