//! Compares the index with a direct implementation of the rules in Kafka's
//! `StandardAuthorizerData`.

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

/// Evaluates `operation` on a topic.
fn evaluate(
    acls: &AclIndex,
    name_of_principal: &str,
    operation: AclOperation,
    topic: &str,
) -> AclAnswer {
    let principal: Principal = name_of_principal.parse().unwrap();
    acls.judge(&Action {
        principal: &principal,
        host: "10.0.0.1",
        operation,
        resource: ResourceType::Topic,
        name: topic,
    })
}

#[test]
fn literal_prefixed_and_wildcard_patterns_match() {
    use AclAnswer::{Allowed, Neither, NoAcl};
    use AclOperation::Read;
    let acls = index(&[
        acl("User:a", Read, literal("letters")),
        acl("User:b", Read, prefixed("let")),
        acl("User:c", Read, prefixed("letters-")),
    ]);
    let result = |name_of_principal, topic| evaluate(&acls, name_of_principal, Read, topic);
    assert_eq!(result("User:a", "letters"), Allowed);
    assert_eq!(result("User:a", "letters-2"), Neither);
    assert_eq!(result("User:b", "letters-2"), Allowed);
    assert_eq!(result("User:b", "let"), Allowed);
    assert_eq!(result("User:c", "letters"), Neither);
    assert_eq!(result("User:a", "le"), NoAcl);
    let mut acls = acls;
    acls.insert(&acl("User:*", Read, literal(WILDCARD)));
    assert_eq!(evaluate(&acls, "Group:x", Read, "le"), Allowed);
}

#[test]
fn deny_overrides_allow_and_implies_no_other_operation() {
    use AclAnswer::{Allowed, Denied};
    use AclOperation::{All, Describe, Read, Write};
    let acls = index(&[
        acl("User:a", All, literal("t")),
        deny(acl("User:a", Write, prefixed("t"))),
        deny(acl("User:*", All, literal("secret"))),
        acl("User:a", Read, literal("secret")),
    ]);
    assert_eq!(evaluate(&acls, "User:a", Read, "t"), Allowed);
    assert_eq!(evaluate(&acls, "User:a", Write, "t"), Denied);
    assert_eq!(evaluate(&acls, "User:a", Describe, "t"), Allowed);
    assert_eq!(evaluate(&acls, "User:a", Read, "secret"), Denied);
}

#[test]
fn describe_operations_are_implied_as_in_kafka() {
    use AclOperation::*;
    for operation in [Read, Write, Delete, Alter, Describe, All] {
        let acls = index(&[acl("User:a", operation, literal("t"))]);
        assert_eq!(evaluate(&acls, "User:a", Describe, "t"), AclAnswer::Allowed);
        let seen = evaluate(&acls, "User:a", DescribeConfigs, "t") == AclAnswer::Allowed;
        assert_eq!(seen, operation == All, "{operation:?}");
    }
    for operation in [Create, AlterConfigs, DescribeConfigs, ClusterAction] {
        let acls = index(&[acl("User:a", operation, literal("t"))]);
        assert_eq!(evaluate(&acls, "User:a", Describe, "t"), AclAnswer::Neither);
    }
    let acls = index(&[acl("User:a", AlterConfigs, literal("t"))]);
    let seen = evaluate(&acls, "User:a", DescribeConfigs, "t");
    assert_eq!(seen, AclAnswer::Allowed);
}

#[test]
fn authorization_by_resource_type_respects_covering_denials() {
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
fn super_users_bypass_acls_and_the_default_applies_without_acls() {
    let acls = index(&[deny(acl("User:*", AclOperation::All, literal("t")))]);
    let may = |name_of_principal: &str, topic, allows_without_acl| {
        let authorizer = StandardAuthorizer {
            super_users: vec![Principal::user("root")],
            allows_without_acl,
        };
        let principal: Principal = name_of_principal.parse().unwrap();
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
fn deep_branches_are_pruned_without_affecting_clones() {
    let acls = (1..5_000).map(|length| {
        let pattern = prefixed(&"a".repeat(length));
        acl("User:a", AclOperation::Read, pattern)
    });
    let acls: Vec<Acl> = acls.collect();
    let mut index = index(&acls);
    let copy = index.clone();
    acls.iter().rev().for_each(|acl| index.remove(acl));
    let root = &index.names[AclIndex::slot(ResourceType::Topic)];
    assert!(root.children.0.is_empty() && !root.has_acls());
    let result = evaluate(&copy, "User:a", AclOperation::Read, "aa");
    assert_eq!(result, AclAnswer::Allowed);
}

/// The reference implementation, which scans all ACLs.
fn linear_scan(acls: &BTreeSet<Acl>, action: &Action<'_>) -> AclAnswer {
    let applicable: Vec<&Acl> = acls
        .iter()
        .filter(|acl| acl.resource == action.resource && acl.pattern.concerns(action.name))
        .collect();
    let has_acl = |permission, operations: &[AclOperation]| {
        applicable.iter().any(|acl| {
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
    if applicable.is_empty() {
        AclAnswer::NoAcl
    } else if has_acl(Permission::Deny, &[action.operation]) {
        AclAnswer::Denied
    } else if has_acl(Permission::Allow, implying) {
        AclAnswer::Allowed
    } else {
        AclAnswer::Neither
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
    fn index_agrees_with_a_linear_scan(
        changes in prop::collection::vec((some_acl(), prop::bool::weighted(0.7)), 0..40),
        result in prop::collection::vec((some_acl(), "[ab]{0,5}"), 1..20),
    ) {
        let mut index = AclIndex::default();
        let mut acls = BTreeSet::new();
        for (acl, is_added) in changes {
            if is_added {
                index.insert(&acl);
                acls.insert(acl);
            } else {
                index.remove(&acl);
                acls.remove(&acl);
            }
        }
        for (about, name) in result {
            let principal: Principal = about.principal.parse().unwrap();
            let action = Action {
                principal: &principal,
                host: &about.host,
                operation: about.operation,
                resource: about.resource,
                name: &name,
            };
            prop_assert_eq!(index.judge(&action), linear_scan(&acls, &action));
        }
    }
}

fn index_of_writers(rules: &[(Permission, &str, &str)]) -> AclIndex {
    let mut index = AclIndex::default();
    for (permission, principal, host) in rules {
        index.insert(&Acl {
            resource: ResourceType::Topic,
            pattern: AclPattern::Literal("t".to_owned()),
            principal: (*principal).to_owned(),
            host: (*host).to_owned(),
            operation: AclOperation::Write,
            permission: *permission,
        });
    }
    index
}

fn may_write(index: &AclIndex, host: &str, groups: Memberships<'_>) -> bool {
    let action = Action {
        principal: &Principal::user("ops"),
        host,
        operation: AclOperation::Write,
        resource: ResourceType::Topic,
        name: "t",
    };
    let allowed = index.judge_member(&action, groups) == AclAnswer::Allowed;
    assert_eq!(index.allows_member_somewhere(&action, groups), allowed);
    allowed
}

#[test]
fn a_range_allows_and_denies_the_addresses_of_its_family() {
    for (range, host, matches) in [
        ("127.0.0.0/8", "127.0.0.1", true),
        ("127.0.0.0/8", "::ffff:127.0.0.1", true),
        ("127.0.0.0/8", "128.0.0.0", false),
        ("10.0.0.9/24", "10.0.0.0", true),
        ("010.0.0.9/24", "10.0.0.255", true),
        ("0.0.0.0/0", "::1", false),
        ("0.0.0.0/0", "in-process", false),
        ("::/0", "127.0.0.1", false),
        ("2001:DB8::/32", "2001:db8::7", true),
        ("[::1]/128", "::1", true),
        ("::1%1/128", "::1", true),
        ("127.0.0.1/33", "127.0.0.1", false),
    ] {
        let none = [Groups::NONE; 2];
        let allowing = index_of_writers(&[(Permission::Allow, "User:ops", range)]);
        assert_eq!(may_write(&allowing, host, none), matches, "{range} {host}");
        let denying = index_of_writers(&[
            (Permission::Allow, "User:ops", "*"),
            (Permission::Deny, "User:ops", range),
        ]);
        assert_eq!(may_write(&denying, host, none), !matches, "{range} {host}");
    }
}

#[test]
fn a_deny_for_any_group_wins_however_many_groups_there_are() {
    let index = index_of_writers(&[
        (Permission::Allow, "Group:ops", "*"),
        (Permission::Allow, "Group:/sales/admin", "*"),
        (Permission::Deny, "Group:guests", "*"),
        (Permission::Deny, "Group:*", "10.0.0.0/8"),
    ]);
    for unrelated in [0, 50] {
        for (claimed, listed, host, allowed) in [
            (&[][..], &[][..], "::1", false),
            (&["ops"], &[], "::1", true),
            (&[], &["ops"], "::1", true),
            (&["admin"], &["Ops"], "::1", false),
            (&["ops"], &["guests"], "::1", false),
            (&["guests", "ops"], &[], "::1", false),
            (&["ops"], &[], "10.0.0.1", false),
        ] {
            let others = (0..unrelated).map(|it| format!("other-{it}"));
            let claimed =
                Groups::from_iter(others.chain(claimed.iter().map(|it: &&str| it.to_string())));
            let listed = Groups::from_iter(listed.iter().map(|it: &&str| it.to_string()));
            assert_eq!(
                may_write(&index, host, [&claimed, &listed]),
                allowed,
                "{claimed:?} {listed:?}"
            );
        }
    }
}
