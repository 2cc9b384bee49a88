//! Measures authorization against 10,000 ACLs, for several distributions over resources and users.
#![allow(missing_docs, reason = "criterion's macros make public items")]

use std::hint::black_box;

use criterion::{Criterion, criterion_group, criterion_main};
use milena::security::{
    Acl, AclIndex, AclOperation, AclPattern, Action, Permission, Principal, ResourceType,
    StandardAuthorizer,
};

const ACLS: usize = 10_000;
/// The number of distinct principals that are authorized in rotation.
const CLIENTS: usize = 500;

/// Builds an index of `ACLS` entries; `acl` returns the principal and pattern of each.
fn index(acl: impl Fn(usize) -> (String, AclPattern)) -> AclIndex {
    let mut index = AclIndex::default();
    for number in 0..ACLS {
        let (principal, pattern) = acl(number);
        index.insert(&Acl {
            resource: ResourceType::Topic,
            pattern,
            principal,
            host: "*".to_owned(),
            operation: AclOperation::Read,
            permission: Permission::Allow,
        });
    }
    index
}

fn authorize(criterion: &mut Criterion) {
    let topic = |number: usize| format!("orders.region-{}.{number:05}", number % 7);
    let user = |number: usize| format!("User:service-{number:05}");
    let spreads = [
        (
            "a topic for each user",
            index(|number| (user(number), AclPattern::Literal(topic(number)))),
        ),
        (
            "a prefix for each user",
            index(|number| (user(number), AclPattern::Prefixed(topic(number)))),
        ),
        (
            "all topics for each user",
            index(|number| (user(number), AclPattern::Literal("*".to_owned()))),
        ),
    ];
    let actors: Vec<(Principal, String)> = (0..ACLS)
        .step_by(ACLS / CLIENTS)
        .map(|number| (user(number).parse().expect("a principal"), topic(number)))
        .collect();
    let authorizer = StandardAuthorizer::default();
    for (name, acls) in spreads {
        let mut next = 0;
        criterion.bench_function(name, |bencher| {
            bencher.iter(|| {
                // Step through the principals with a large stride.
                next = (next + 311) % CLIENTS;
                let (principal, name) = &actors[next];
                let action = Action {
                    principal,
                    host: "10.0.0.1",
                    operation: AclOperation::Read,
                    resource: ResourceType::Topic,
                    name,
                };
                let (allowed, _) = authorizer.judge(black_box(&acls), &action);
                assert!(allowed);
            });
        });
    }
}

criterion_group!(benches, authorize);
criterion_main!(benches);
