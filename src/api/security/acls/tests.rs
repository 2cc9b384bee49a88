//! Tests of the ACL requests. The expected responses were recorded from Kafka 4.4.0.

use super::*;
use crate::tests::fixture::Fixture;
use milena_wire::protocol::{STRING_BYTES_MAX, encode_request};

const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

/// Alice may read the topic `t`.
fn creation() -> AclCreation {
    message!(AclCreation {
        resource_type: 2,
        resource_name: "t".into(),
        resource_pattern_type: LITERAL,
        principal: "User:alice".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    })
}

/// Returns the error code and message of each creation.
fn create(fixture: &Fixture, creations: Vec<AclCreation>) -> Vec<(i16, Option<String>)> {
    let request = message!(CreateAclsRequest {
        creations: creations
    });
    let response: CreateAclsResponse = fixture.request(3, request);
    response
        .results
        .into_iter()
        .map(|result| {
            (
                result.error_code,
                result.error_message.map(StrBytes::into_string),
            )
        })
        .collect()
}

/// Matches every ACL.
fn any() -> DeleteAclsFilter {
    message!(DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    })
}

fn named(pattern_type: i8, name: &str) -> DeleteAclsFilter {
    let mut filter = any();
    filter.pattern_type_filter = pattern_type;
    filter.resource_name_filter = Some(name.into());
    filter
}

/// Returns the matching resource patterns as `pattern_type:name`.
fn describe(fixture: &Fixture, filter: DeleteAclsFilter) -> Vec<String> {
    let request = message!(DescribeAclsRequest {
        resource_type_filter: filter.resource_type_filter,
        resource_name_filter: filter.resource_name_filter,
        pattern_type_filter: filter.pattern_type_filter,
        principal_filter: filter.principal_filter,
        host_filter: filter.host_filter,
        operation: filter.operation,
        permission_type: filter.permission_type,
    });
    let response: DescribeAclsResponse = fixture.request(3, request);
    assert_eq!(response.error_code, 0);
    response
        .resources
        .iter()
        .map(|resource| format!("{}:{}", resource.pattern_type, &*resource.resource_name))
        .collect()
}

#[test]
fn without_an_authorizer_acl_requests_return_security_disabled() {
    let fixture = Fixture::new();
    for version in 1..=3 {
        let described: DescribeAclsResponse = fixture.request(
            version,
            message!(DescribeAclsRequest {
                pattern_type_filter: 1
            }),
        );
        let creation = message!(CreateAclsRequest {
            creations: vec![creation(); 2]
        });
        let created: CreateAclsResponse = fixture.request(version, creation);
        let deletion = message!(DeleteAclsRequest {
            filters: vec![any(); 2]
        });
        let deleted: DeleteAclsResponse = fixture.request(version, deletion);
        let created = created.results.iter().map(|result| result.error_code);
        let deleted = deleted.filter_results.iter();
        let codes: Vec<i16> = created
            .chain(deleted.map(|result| result.error_code))
            .collect();
        assert_eq!((described.error_code, codes), (54, vec![54; 4]));
    }
    assert_eq!(fixture.controller.request_count.get(), 0);
}

#[test]
fn invalid_acls_are_rejected_with_kafkas_messages() {
    let fixture = Fixture::new().with_acls("root");
    let refused = |change: fn(&mut AclCreation)| {
        let mut entry = creation();
        change(&mut entry);
        let (code, message) = create(&fixture, vec![entry]).remove(0);
        assert_eq!(code, 42, "{message:?}");
        message.unwrap()
    };
    for (change, message) in [
        (
            (|it| it.principal = "alice".into()) as fn(&mut AclCreation),
            "Could not parse principal from `alice` (no colon is present separating the principal type from the principal name)",
        ),
        (
            |it| it.host = "".into(),
            "Host pattern cannot be null or empty",
        ),
        (
            |it| it.resource_name = "".into(),
            "Invalid empty resource name",
        ),
        (
            |it| it.resource_type = 4,
            "The only valid name for the CLUSTER resource is kafka-cluster",
        ),
        (|it| it.resource_type = 9, "Invalid resourceType UNKNOWN"),
        (|it| it.resource_type = 1, "Invalid resourceType ANY"),
        (
            |it| it.resource_pattern_type = 2,
            "Invalid patternType MATCH",
        ),
        (|it| it.operation = 99, "Invalid operation UNKNOWN"),
        (|it| it.permission_type = 1, "Invalid permissionType ANY"),
    ] {
        assert_eq!(refused(change), message);
    }
    assert_eq!(describe(&fixture, any()), Vec::<String>::new());
}

#[test]
fn valid_acls_are_created_and_matched_by_filters() {
    let fixture = Fixture::new().with_acls("root");
    let with = |pattern_type: i8, name: &str| {
        let mut creation = creation();
        creation.resource_pattern_type = pattern_type;
        creation.resource_name = name.into();
        creation
    };
    let created = create(
        &fixture,
        vec![
            with(LITERAL, "t"),
            with(LITERAL, "t"),
            with(LITERAL, ""),
            with(PREFIXED, "pre"),
            with(LITERAL, "*"),
        ],
    );
    let codes: Vec<i16> = created.iter().map(|(code, _)| *code).collect();
    assert_eq!(codes, [0, 0, 42, 0, 0]);
    assert_eq!(describe(&fixture, any()), ["3:*", "3:t", "4:pre"]);
    assert_eq!(describe(&fixture, named(MATCH, "prefix")), ["3:*", "4:pre"]);
    assert_eq!(describe(&fixture, named(MATCH, "t")), ["3:*", "3:t"]);
    assert_eq!(describe(&fixture, named(PREFIXED, "pre")), ["4:pre"]);
    assert_eq!(describe(&fixture, named(ANY, "pre")), ["4:pre"]);
    assert_eq!(
        describe(&fixture, named(LITERAL, "pre")),
        Vec::<String>::new()
    );
    let mut unknown = any();
    unknown.resource_type_filter = 99;
    assert_eq!(describe(&fixture, unknown.clone()), Vec::<String>::new());

    let filters = vec![named(LITERAL, "t"), named(MATCH, "t"), unknown];
    let request = message!(DeleteAclsRequest { filters: filters });
    let deleted: DeleteAclsResponse = fixture.request(3, request);
    let results: Vec<_> = deleted
        .filter_results
        .iter()
        .map(|result| (result.error_code, result.matching_acls.len()))
        .collect();
    assert_eq!(results, [(0, 1), (0, 2), (42, 0)]);
    assert_eq!(describe(&fixture, any()), ["4:pre"]);
}

#[test]
fn a_request_with_too_many_acls_is_rejected() {
    let fixture = Fixture::new().with_acls("root");
    let created = create(&fixture, vec![creation(); ACLS_PER_REQUEST_MAX + 1]);
    assert!(created.iter().all(|(code, _)| *code == 44));
    assert_eq!(fixture.controller.request_count.get(), 0);
}

#[test]
fn a_name_that_clients_could_not_read_is_not_stored() {
    let fixture = Fixture::new().with_acls("root");
    let mut long = creation();
    long.resource_name = "a".repeat(STRING_BYTES_MAX + 1).into();
    let request = message!(CreateAclsRequest {
        creations: vec![long]
    });
    let frame = encode_request(7, 3, None, &request).unwrap();
    let reply = fixture.send(frame.slice(4..));
    assert!(matches!(reply, milena_net::Reply::Close(_)), "{reply:?}");
    assert_eq!(fixture.controller.request_count.get(), 0);
}

#[test]
fn a_long_name_that_an_earlier_release_stored_is_listed_shortened() {
    let fixture = Fixture::new().with_acls("root");
    let acl = Acl {
        resource: ResourceType::Topic,
        pattern: AclPattern::Literal("a".repeat(2 * STRING_BYTES_MAX)),
        principal: "User:alice".into(),
        host: "*".into(),
        operation: AclOperation::Read,
        permission: Permission::Allow,
    };
    let acls = vec![acl];
    fixture.controller.plan(Request::CreateAcls { acls });
    let request = message!(DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    });
    for version in 1..=3 {
        let response: DescribeAclsResponse = fixture.request(version, request.clone());
        let name = &response.resources[0].resource_name;
        assert_eq!(name.len(), STRING_BYTES_MAX);
        assert!(name.ends_with("a…"));
    }
}
