//! What ACLs match: a principal, its groups and its host.

use std::sync::Arc;

use super::acl::{AclOperation, Action, ResourceType};
use super::principal::Principal;

/// The principal type of groups.
pub const GROUP: &str = "Group";

/// FNV-1a. A collision costs one comparison, and only an administrator or an issuer of tokens could
/// provoke one.
pub(crate) const fn hash(name: &[u8]) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut at = 0;
    while at < name.len() {
        hash = (hash ^ name[at] as u64).wrapping_mul(0x0100_0000_01b3);
        at += 1;
    }
    hash
}

/// A set of group names that is cheap to clone. It is sorted by their hashes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Groups(Option<Arc<[HashedName]>>);

type HashedName = (u64, Arc<str>);

impl<S: Into<Arc<str>>> FromIterator<S> for Groups {
    fn from_iter<I: IntoIterator<Item = S>>(names: I) -> Groups {
        let names = names.into_iter().map(Into::<Arc<str>>::into);
        let mut all = Vec::from_iter(names.map(|name| (hash(name.as_bytes()), name)));
        all.sort_unstable();
        all.dedup();
        Groups((!all.is_empty()).then(|| all.into()))
    }
}

impl Groups {
    /// The empty set.
    pub const NONE: &'static Groups = &Groups(None);

    pub(crate) fn hashed(&self) -> &[HashedName] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the names, in no meaningful order.
    pub fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.hashed().iter().map(|(_, name)| name)
    }

    /// Whether the set has this name.
    pub fn contains(&self, name: &str) -> bool {
        self.contains_hashed(hash(name.as_bytes()), name)
    }

    pub(crate) fn contains_hashed(&self, hash: u64, name: &str) -> bool {
        let order =
            |(own, known): &(u64, Arc<str>)| own.cmp(&hash).then_with(|| (**known).cmp(name));
        self.hashed().binary_search_by(order).is_ok()
    }

    /// Returns a number that differs between sets, and is 0 for the empty one.
    pub fn fingerprint(&self) -> u64 {
        let mix = |sum: u64, (hash, _): &(u64, _)| sum.rotate_left(5) ^ hash;
        self.hashed().iter().fold(0, mix)
    }
}

/// The groups of one principal: those that its token names, and those that list it as a member.
pub type Memberships<'a> = [&'a Groups; 2];

/// An authenticated client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The user.
    pub principal: Principal,
    /// The groups that the user's token names.
    pub groups: Groups,
    /// The client's address, or a name for the inside of the process.
    pub host: Arc<str>,
}

impl Identity {
    /// Returns the action in which this client performs `operation` on a resource.
    pub fn action<'a>(
        &'a self,
        operation: AclOperation,
        resource: ResourceType,
        name: &'a str,
    ) -> Action<'a> {
        Action {
            principal: &self.principal,
            host: &self.host,
            operation,
            resource,
            name,
        }
    }
}
