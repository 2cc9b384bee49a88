//! The index against the rules as `StandardAuthorizerData` has them, said once more without an index.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::authorizer::{Rule, StandardAuthorizer};

fn acl(principal: &str, operation: AclOperation, pattern: AclPattern) -> Acl {
    Acl {
        resource: ResourceType::Topic,
        pattern,
        principal: principal.to_owned(),
        host: WILDCARD.to_owned(),
        operation,
        permission: Permission::Allow,
    }
}

fn deny(acl: Acl) -> Acl {
    Acl {
        permission: Permission::Deny,
        ..acl
    }
}

fn literal(name: &str) -> AclPattern {
    AclPattern::Literal(name.to_owned())
}

fn prefixed(name: &str) -> AclPattern {
    AclPattern::Prefixed(name.to_owned())
}

fn index(acls: &[Acl]) -> AclIndex {
    let mut index = AclIndex::default();
    acls.iter().for_each(|acl| index.insert(acl));
    index
}

/// What the ACLs say of `operation` on a topic.
fn ask(acls: &AclIndex, who: &str, operation: AclOperation, topic: &str) -> AclAnswer {
    let principal: Principal = who.parse().unwrap();
    acls.judge(&Action {
        principal: &principal,
        host: "10.0.0.1",
        operation,
        resource: ResourceType::Topic,
        name: topic,
    })
}

#[test]
fn a_name_is_met_by_itself_by_its_beginnings_and_by_the_wildcard() {
    use AclAnswer::{Allowed, Neither, NoAcl};
    use AclOperation::Read;
    let acls = index(&[
        acl("User:a", Read, literal("letters")),
        acl("User:b", Read, prefixed("let")),
        acl("User:c", Read, prefixed("letters-")),
    ]);
    let asked = |who, topic| ask(&acls, who, Read, topic);
    assert_eq!(asked("User:a", "letters"), Allowed);
    assert_eq!(asked("User:a", "letters-2"), Neither);
    assert_eq!(asked("User:b", "letters-2"), Allowed);
    assert_eq!(asked("User:b", "let"), Allowed);
    assert_eq!(asked("User:c", "letters"), Neither);
    assert_eq!(asked("User:a", "le"), NoAcl);
    let mut acls = acls;
    acls.insert(&acl("User:*", Read, literal(WILDCARD)));
    assert_eq!(ask(&acls, "Group:x", Read, "le"), Allowed);
}

#[test]
fn a_denial_counts_more_than_any_permission_and_implies_nothing() {
    use AclAnswer::{Allowed, Denied};
    use AclOperation::{All, Describe, Read, Write};
    let acls = index(&[
        acl("User:a", All, literal("t")),
        deny(acl("User:a", Write, prefixed("t"))),
        deny(acl("User:*", All, literal("secret"))),
        acl("User:a", Read, literal("secret")),
    ]);
    assert_eq!(ask(&acls, "User:a", Read, "t"), Allowed);
    assert_eq!(ask(&acls, "User:a", Write, "t"), Denied);
    assert_eq!(ask(&acls, "User:a", Describe, "t"), Allowed);
    assert_eq!(ask(&acls, "User:a", Read, "secret"), Denied);
}

#[test]
fn who_may_change_or_read_may_also_look() {
    use AclOperation::*;
    for operation in [Read, Write, Delete, Alter, Describe, All] {
        let acls = index(&[acl("User:a", operation, literal("t"))]);
        assert_eq!(ask(&acls, "User:a", Describe, "t"), AclAnswer::Allowed);
        let seen = ask(&acls, "User:a", DescribeConfigs, "t") == AclAnswer::Allowed;
        assert_eq!(seen, operation == All, "{operation:?}");
    }
    for operation in [Create, AlterConfigs, DescribeConfigs, ClusterAction] {
        let acls = index(&[acl("User:a", operation, literal("t"))]);
        assert_eq!(ask(&acls, "User:a", Describe, "t"), AclAnswer::Neither);
    }
    let acls = index(&[acl("User:a", AlterConfigs, literal("t"))]);
    let seen = ask(&acls, "User:a", DescribeConfigs, "t");
    assert_eq!(seen, AclAnswer::Allowed);
}

#[test]
fn a_producer_may_write_somewhere_unless_all_of_it_is_denied() {
    let write = |pattern| acl("User:a", AclOperation::Write, pattern);
    let allowed = |acls: &[Acl]| {
        let principal = Principal::user("a");
        index(acls).allows_somewhere(&Action {
            principal: &principal,
            host: "10.0.0.1",
            operation: AclOperation::Write,
            resource: ResourceType::Topic,
            name: "",
        })
    };
    assert!(!allowed(&[]));
    assert!(allowed(&[write(literal("t"))]));
    assert!(!allowed(&[write(literal("t")), deny(write(literal("t")))]));
    assert!(!allowed(&[
        write(prefixed("t-")),
        deny(write(prefixed("t")))
    ]));
    assert!(allowed(&[
        write(prefixed("t")),
        deny(write(prefixed("t-")))
    ]));
    assert!(allowed(&[write(prefixed("t")), deny(write(literal("t")))]));
    assert!(!allowed(&[
        write(literal(WILDCARD)),
        deny(write(literal(WILDCARD)))
    ]));
}

#[test]
fn a_super_user_may_do_everything_and_others_only_what_an_acl_says() {
    let acls = index(&[deny(acl("User:*", AclOperation::All, literal("t")))]);
    let may = |who: &str, topic, allows_without_acl| {
        let authorizer = StandardAuthorizer {
            super_users: vec![Principal::user("root")],
            allows_without_acl,
        };
        let principal: Principal = who.parse().unwrap();
        authorizer.judge(
            &acls,
            &Action {
                principal: &principal,
                host: "10.0.0.1",
                operation: AclOperation::Read,
                resource: ResourceType::Topic,
                name: topic,
            },
        )
    };
    assert_eq!(may("User:root", "t", false), (true, Rule::SuperUser));
    assert_eq!(may("Token:root", "t", true), (false, Rule::MatchingAcl));
    assert_eq!(may("User:a", "other", false), (false, Rule::Default));
    assert_eq!(may("User:a", "other", true), (true, Rule::Default));
}

#[test]
fn a_branch_of_any_depth_is_forgotten_again() {
    let acls = (1..5_000).map(|letters| {
        let pattern = prefixed(&"a".repeat(letters));
        acl("User:a", AclOperation::Read, pattern)
    });
    let acls: Vec<Acl> = acls.collect();
    let mut index = index(&acls);
    let copy = index.clone();
    acls.iter().rev().for_each(|acl| index.remove(acl));
    let root = &index.names[AclIndex::place(ResourceType::Topic)];
    assert!(root.children.0.is_empty() && !root.has_acls());
    let asked = ask(&copy, "User:a", AclOperation::Read, "aa");
    assert_eq!(asked, AclAnswer::Allowed);
}

/// The rules without an index: every ACL is looked at.
fn by_the_book(acls: &BTreeSet<Acl>, action: &Action<'_>) -> AclAnswer {
    let concerned: Vec<&Acl> = acls
        .iter()
        .filter(|acl| acl.resource == action.resource && acl.pattern.concerns(action.name))
        .collect();
    let says = |permission, operations: &[AclOperation]| {
        concerned.iter().any(|acl| {
            acl.permission == permission
                && (acl.principal == "User:*" || acl.principal == action.principal.to_string())
                && (acl.host == WILDCARD || acl.host == action.host)
                && (acl.operation == AclOperation::All || operations.contains(&acl.operation))
        })
    };
    let implying: &[AclOperation] = match action.operation {
        AclOperation::Describe => &[
            AclOperation::Describe,
            AclOperation::Read,
            AclOperation::Write,
            AclOperation::Delete,
            AclOperation::Alter,
        ],
        AclOperation::DescribeConfigs => {
            &[AclOperation::DescribeConfigs, AclOperation::AlterConfigs]
        }
        _ => std::slice::from_ref(&action.operation),
    };
    match concerned.is_empty() {
        true => AclAnswer::NoAcl,
        _ if says(Permission::Deny, &[action.operation]) => AclAnswer::Denied,
        _ if says(Permission::Allow, implying) => AclAnswer::Allowed,
        _ => AclAnswer::Neither,
    }
}

fn some_acl() -> impl Strategy<Value = Acl> {
    let operations =
        prop::sample::select(AclOperation::ALL.map(|(operation, _)| operation).to_vec());
    let pattern = prop_oneof![
        "[ab]{1,4}".prop_map(AclPattern::Literal),
        "[ab]{1,3}".prop_map(AclPattern::Prefixed),
        Just(AclPattern::Literal(WILDCARD.to_owned())),
    ];
    let principal = prop::sample::select(vec!["User:a", "User:b", "User:*", "Group:a"]);
    let host = prop::sample::select(vec![WILDCARD, "h", "i"]);
    let resource = prop::sample::select(vec![ResourceType::Topic, ResourceType::Group]);
    (
        resource,
        pattern,
        principal,
        host,
        operations,
        any::<bool>(),
    )
        .prop_map(
            |(resource, pattern, principal, host, operation, allows)| Acl {
                resource,
                pattern,
                principal: principal.to_owned(),
                host: host.to_owned(),
                operation,
                permission: if allows {
                    Permission::Allow
                } else {
                    Permission::Deny
                },
            },
        )
}

proptest! {
    #[test]
    fn the_index_answers_as_whoever_looks_at_every_acl(
        changes in prop::collection::vec((some_acl(), prop::bool::weighted(0.7)), 0..40),
        asked in prop::collection::vec((some_acl(), "[ab]{0,5}"), 1..20),
    ) {
        let (mut index, mut acls) = (AclIndex::default(), BTreeSet::new());
        for (acl, is_added) in changes {
            if is_added {
                index.insert(&acl);
                acls.insert(acl);
            } else {
                index.remove(&acl);
                acls.remove(&acl);
            }
        }
        for (about, name) in asked {
            let principal: Principal = about.principal.parse().unwrap();
            let action = Action {
                principal: &principal,
                host: &about.host,
                operation: about.operation,
                resource: about.resource,
                name: &name,
            };
            prop_assert_eq!(index.judge(&action), by_the_book(&acls, &action));
        }
    }
}
