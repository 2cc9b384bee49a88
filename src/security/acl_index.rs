//! An index of all ACLs by resource name and principal.
//!
//! The metadata image contains one, and the [`authorizer`](super::authorizer) queries it. Resource
//! names form a radix tree, so one walk along a name visits every ACL that applies to it,
//! regardless of how many others exist. Clones share their unchanged nodes. Invariant: lookups
//! depend only on the current set of ACLs, not on the order of insertions and removals.

use core::net::IpAddr;
use std::cell::OnceCell;
use std::sync::Arc;

use super::acl::{Acl, AclOperation, AclPattern, Action, Permission, ResourceType, WILDCARD};
use super::acl_host::HostMatcher;
use super::identity::{GROUP, Groups, Memberships, hash};
use super::principal::{Principal, USER};

/// The result of evaluating an action against the ACLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AclAnswer {
    /// An ACL denies the action.
    Denied,
    /// An ACL allows the action, and none denies it.
    Allowed,
    /// The resource has ACLs, but none of them matches the action.
    Neither,
    /// There is no ACL for the resource.
    NoAcl,
}

/// A persistent index of ACLs that is cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct AclIndex {
    /// One tree per resource type.
    names: [Arc<Node>; ResourceType::ALL.len()],
}

impl PartialEq for AclIndex {
    /// Always true: the index is derived from ACLs that the caller compares separately.
    fn eq(&self, _: &AclIndex) -> bool {
        true
    }
}

impl Eq for AclIndex {}

/// A node of the radix tree, which represents a resource name or a prefix.
#[derive(Debug, Clone, Default)]
struct Node {
    /// The bytes that this node adds to its parent's name.
    label: Box<[u8]>,
    /// ACLs for all names with this prefix.
    prefixed: Grantees,
    /// ACLs for this name alone.
    literal: Grantees,
    children: Children,
}

/// Child nodes, sorted by the first byte of their label.
#[derive(Debug, Clone, Default)]
struct Children(Vec<(u8, Arc<Node>)>);

impl Drop for Children {
    /// Drops iteratively, because long names could overflow the stack with recursion.
    fn drop(&mut self) {
        while let Some((_, child)) = self.0.pop() {
            if let Some(mut child) = Arc::into_inner(child) {
                self.0.append(&mut child.children.0);
            }
        }
    }
}

/// The principals in the ACLs of one pattern, each list sorted by the hash of their names.
#[derive(Debug, Clone, Default)]
struct Grantees {
    groups: Vec<Grantee>,
    others: Vec<Grantee>,
}

#[derive(Debug, Clone)]
struct Grantee {
    hash: u64,
    principal: Principal,
    /// The grants for all hosts.
    anywhere: Grants,
    /// The grants for specific hosts.
    hosts: Vec<Host>,
}

#[derive(Debug, Clone)]
struct Host {
    /// The host as written in the ACLs.
    text: Box<str>,
    matcher: HostMatcher,
    grants: Grants,
}

/// The operations that ACLs allow and deny, a bit for each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Grants {
    allowed: u16,
    denied: u16,
}

/// An action with precomputed lookup data.
struct Query<'a> {
    action: &'a Action<'a>,
    /// The hash of the principal's name.
    hash: u64,
    memberships: Memberships<'a>,
    /// The parsed host, once a range needs it.
    address: OnceCell<Option<IpAddr>>,
}

const WILDCARD_HASH: u64 = hash(WILDCARD.as_bytes());

const fn bit(operation: AclOperation) -> u16 {
    1 << operation as u16
}

/// Returns the operations whose Deny ACLs deny `operation`: itself and `All`.
const fn denying(operation: AclOperation) -> u16 {
    bit(operation) | bit(AclOperation::All)
}

/// Returns the operations whose Allow ACLs allow `operation`, including those that imply it
/// (`StandardAuthorizerData`).
const fn allowing(operation: AclOperation) -> u16 {
    use AclOperation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let implying = match operation {
        Describe => bit(Read) | bit(Write) | bit(Delete) | bit(Alter),
        DescribeConfigs => bit(AlterConfigs),
        _ => 0,
    };
    denying(operation) | implying
}

impl Grants {
    fn add(&mut self, others: Grants) {
        self.allowed |= others.allowed;
        self.denied |= others.denied;
    }

    fn allow(self, operation: AclOperation) -> bool {
        self.allowed & allowing(operation) != 0
    }

    fn deny(self, operation: AclOperation) -> bool {
        self.denied & denying(operation) != 0
    }

    fn set(&mut self, acl: &Acl, is_present: bool) {
        let bits = match acl.permission {
            Permission::Allow => &mut self.allowed,
            Permission::Deny => &mut self.denied,
        };
        if is_present {
            *bits |= bit(acl.operation);
        } else {
            *bits &= !bit(acl.operation);
        }
    }
}

impl<'a> Query<'a> {
    fn new(action: &'a Action<'a>, memberships: Memberships<'a>) -> Query<'a> {
        Query {
            action,
            hash: hash(action.principal.name.as_bytes()),
            memberships,
            address: OnceCell::new(),
        }
    }

    fn address(&self) -> Option<IpAddr> {
        let parse = || Some(self.action.host.parse::<IpAddr>().ok()?.to_canonical());
        *self.address.get_or_init(parse)
    }
}

fn find(grantees: &[Grantee], hash: u64, kind: &str, name: &str) -> Option<usize> {
    let first = grantees.partition_point(|one| one.hash < hash);
    grantees[first..]
        .iter()
        .take_while(|one| one.hash == hash)
        .position(|one| *one.principal.name == *name && *one.principal.kind == *kind)
        .map(|offset| first + offset)
}

impl Grantees {
    fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.others.is_empty()
    }

    /// Returns the grants for the query's principal, groups and host, including wildcard ones.
    fn grants(&self, query: &Query<'_>) -> Grants {
        let Principal { kind, name } = query.action.principal;
        let mut grants = Grants::default();
        if self.is_empty() {
            return grants;
        }
        let mut add = |list: &[Grantee], hash, kind: &str, name: &str| {
            if let Some(at) = find(list, hash, kind, name) {
                grants.add(list[at].grants(query));
            }
        };
        let own = if **kind == *GROUP {
            &self.groups
        } else {
            &self.others
        };
        add(own, query.hash, kind, name);
        add(&self.others, WILDCARD_HASH, USER, WILDCARD);
        for groups in query.memberships.into_iter().filter(|it| !it.is_empty()) {
            grants.add(self.grants_of_groups(groups, query));
        }
        grants
    }

    /// Walks the shorter of the two lists, and searches the other.
    fn grants_of_groups(&self, groups: &Groups, query: &Query<'_>) -> Grants {
        let mut grants = Grants::default();
        if self.groups.len() <= groups.hashed().len() {
            for one in &self.groups {
                let name = &*one.principal.name;
                if name == WILDCARD || groups.contains_hashed(one.hash, name) {
                    grants.add(one.grants(query));
                }
            }
            return grants;
        }
        let names = groups.hashed().iter().map(|(hash, name)| (*hash, &**name));
        for (hash, name) in names.chain([(WILDCARD_HASH, WILDCARD)]) {
            if let Some(at) = find(&self.groups, hash, GROUP, name) {
                grants.add(self.groups[at].grants(query));
            }
        }
        grants
    }

    /// Adds or removes an ACL.
    fn set(&mut self, acl: &Acl, is_present: bool) {
        // A principal without a type never matches. Kafka rejects such ACLs too.
        let (kind, name) = acl
            .principal
            .split_once(':')
            .unwrap_or(("", &acl.principal));
        let hash = hash(name.as_bytes());
        let list = if kind == GROUP {
            &mut self.groups
        } else {
            &mut self.others
        };
        let at = find(list, hash, kind, name).unwrap_or_else(|| {
            let at = list.partition_point(|one| one.hash < hash);
            let principal = Principal {
                kind: kind.into(),
                name: name.into(),
            };
            let grantee = Grantee {
                hash,
                principal,
                anywhere: Grants::default(),
                hosts: Vec::new(),
            };
            list.insert(at, grantee);
            at
        });
        let grantee = &mut list[at];
        grantee.set(acl, is_present);
        if grantee.hosts.is_empty() && grantee.anywhere == Grants::default() {
            list.remove(at);
        }
    }
}

impl Grantee {
    fn grants(&self, query: &Query<'_>) -> Grants {
        let mut grants = self.anywhere;
        let matches = |one: &&Host| one.matcher.matches(query.action.host, || query.address());
        for matching in self.hosts.iter().filter(matches) {
            grants.add(matching.grants);
        }
        grants
    }

    fn set(&mut self, acl: &Acl, is_present: bool) {
        if acl.host == WILDCARD {
            return self.anywhere.set(acl, is_present);
        }
        let known = self.hosts.iter().position(|host| *host.text == *acl.host);
        let at = known.unwrap_or_else(|| {
            self.hosts.push(Host {
                text: acl.host.as_str().into(),
                matcher: HostMatcher::new(&acl.host),
                grants: Grants::default(),
            });
            self.hosts.len() - 1
        });
        self.hosts[at].grants.set(acl, is_present);
        if self.hosts[at].grants == Grants::default() {
            self.hosts.swap_remove(at);
        }
    }
}

impl Node {
    /// Returns the child whose label is a prefix of `name`, and the rest of the name.
    fn next<'a, 'n>(&'a self, name: &'n [u8]) -> Option<(&'a Node, &'n [u8])> {
        let at = self.children.find(*name.first()?).ok()?;
        let child = &*self.children.0[at].1;
        Some((child, name.strip_prefix(&*child.label)?))
    }

    fn has_acls(&self) -> bool {
        !self.prefixed.is_empty() || !self.literal.is_empty()
    }

    /// Shortens the label to `length` bytes, and moves the rest of it and the node's contents into
    /// a new child.
    fn split(&mut self, length: usize) {
        if length == self.label.len() {
            return;
        }
        let lower = Node {
            label: self.label[length..].into(),
            prefixed: std::mem::take(&mut self.prefixed),
            literal: std::mem::take(&mut self.literal),
            children: std::mem::take(&mut self.children),
        };
        self.label = self.label[..length].into();
        self.children.0.push((lower.label[0], Arc::new(lower)));
    }

    /// Returns the node for a name, creating it if necessary.
    fn at<'a>(root: &'a mut Arc<Node>, name: &[u8]) -> &'a mut Node {
        let mut node = Arc::make_mut(root);
        let mut left = name;
        while let Some(first) = left.first() {
            let at = node.children.find(*first).unwrap_or_else(|at| {
                let child = Node {
                    label: left.into(),
                    ..Node::default()
                };
                node.children.0.insert(at, (*first, Arc::new(child)));
                at
            });
            node = Arc::make_mut(&mut node.children.0[at].1);
            let common = node
                .label
                .iter()
                .zip(left)
                .take_while(|(one, other)| one == other)
                .count();
            node.split(common);
            left = &left[common..];
        }
        node
    }

    /// Removes the branch that ends at `name`, as far as it has no ACLs and no other children.
    fn prune(root: &mut Arc<Node>, name: &[u8]) {
        // The length of the name of the deepest ancestor that must stay.
        let mut kept = 0;
        let mut node = &**root;
        let mut left = name;
        while let Some((child, rest)) = node.next(left) {
            if node.has_acls() || node.children.0.len() > 1 {
                kept = name.len() - left.len();
            }
            node = child;
            left = rest;
        }
        if node.has_acls() || !node.children.0.is_empty() {
            return;
        }
        let node = Node::at(root, &name[..kept]);
        if let Some(Ok(at)) = name.get(kept).map(|first| node.children.find(*first)) {
            node.children.0.remove(at);
        }
    }
}

impl Children {
    fn find(&self, first: u8) -> Result<usize, usize> {
        self.0.binary_search_by_key(&first, |(first, _)| *first)
    }
}

impl AclIndex {
    fn slot(kind: ResourceType) -> usize {
        kind as usize - ResourceType::Topic as usize
    }

    /// Adds an ACL. Adding it again has no effect.
    pub fn insert(&mut self, acl: &Acl) {
        self.set(acl, true);
    }

    /// Removes an ACL, if it is present.
    pub fn remove(&mut self, acl: &Acl) {
        self.set(acl, false);
    }

    fn set(&mut self, acl: &Acl, is_present: bool) {
        let root = &mut self.names[AclIndex::slot(acl.resource)];
        match &acl.pattern {
            // The wildcard is equivalent to the empty prefix.
            AclPattern::Literal(name) if name == WILDCARD => {
                Node::at(root, b"").prefixed.set(acl, is_present);
            }
            AclPattern::Literal(name) => {
                Node::at(root, name.as_bytes()).literal.set(acl, is_present);
            }
            AclPattern::Prefixed(name) => {
                Node::at(root, name.as_bytes())
                    .prefixed
                    .set(acl, is_present);
            }
        }
        if !is_present {
            Node::prune(root, acl.pattern.name().as_bytes());
        }
    }

    /// Evaluates an action against the ACLs.
    pub fn judge(&self, action: &Action<'_>) -> AclAnswer {
        self.judge_member(action, [Groups::NONE; 2])
    }

    /// Like [`AclIndex::judge`], for a member of groups.
    pub(crate) fn judge_member(&self, action: &Action<'_>, groups: Memberships<'_>) -> AclAnswer {
        let query = Query::new(action, groups);
        let mut grants = Grants::default();
        let mut has_acls = false;
        let mut visit = |grantees: &Grantees| {
            has_acls |= !grantees.is_empty();
            grants.add(grantees.grants(&query));
        };
        let mut node = &*self.names[AclIndex::slot(action.resource)];
        let mut left = action.name.as_bytes();
        loop {
            visit(&node.prefixed);
            if left.is_empty() {
                visit(&node.literal);
                break;
            }
            match node.next(left) {
                Some(next) => (node, left) = next,
                None => break,
            }
        }
        if grants.deny(action.operation) {
            AclAnswer::Denied
        } else if grants.allow(action.operation) {
            AclAnswer::Allowed
        } else if has_acls {
            AclAnswer::Neither
        } else {
            AclAnswer::NoAcl
        }
    }

    /// Whether the action is allowed on at least one possible resource of its type, ignoring the
    /// action's name (`Authorizer.authorizeByResourceType`). Linear in the number of ACLs.
    pub fn allows_somewhere(&self, action: &Action<'_>) -> bool {
        self.allows_member_somewhere(action, [Groups::NONE; 2])
    }

    /// Like [`AclIndex::allows_somewhere`], for a member of groups.
    pub(crate) fn allows_member_somewhere(
        &self,
        action: &Action<'_>,
        groups: Memberships<'_>,
    ) -> bool {
        let query = Query::new(action, groups);
        let mut open = vec![&*self.names[AclIndex::slot(action.resource)]];
        while let Some(node) = open.pop() {
            let prefixed = node.prefixed.grants(&query);
            if prefixed.deny(action.operation) {
                continue;
            }
            let literal = node.literal.grants(&query);
            let allows = |grants: Grants| grants.allow(action.operation);
            if allows(prefixed) || allows(literal) && !literal.deny(action.operation) {
                return true;
            }
            open.extend(node.children.0.iter().map(|(_, child)| &**child));
        }
        false
    }
}

#[cfg(test)]
mod tests;
