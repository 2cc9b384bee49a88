//! Tests of the Explain request: authorization and malformed requests.

use bytes::Bytes;

use super::*;
use crate::tests::fixture::Fixture;
use milena_coordination::transaction::messages::{AddPartitions, ClientVersion, InitProducerId};
use milena_metadata::controller::Request as ControllerRequest;
use milena_security::{Acl, AclOperation, AclPattern, Permission, Principal, ResourceType};
use milena_wire::model::{BrokerId, ProducerEpoch, ProducerId};
use milena_wire::protocol::encode_request_head;
use milena_wire::protocol::explanation::{Refused, read_response, write_request};

fn send(fixture: &Fixture, explained: &Explained) -> Result<Explanation, Refused> {
    let body = write_request(explained).unwrap();
    let head = encode_request_head(api_key::EXPLAIN, 0, 7, "test", body.len()).unwrap();
    let frame = [&head[4..], &body].concat();
    match fixture.send(frame.into()) {
        Reply::Respond(response) => {
            let response = Bytes::from(response.read_to_bytes().unwrap());
            assert_eq!(response[4..8], 7i32.to_be_bytes());
            read_response(response.slice(8..)).unwrap()
        }
        other => panic!("{other:?}"),
    }
}

/// Opens a transaction of the transactional id `writer` on the topic `letters`.
fn write(fixture: &Fixture) {
    let fresh = Some(ProducerId(5));
    let send = |request| {
        let call = CoordinatorRequest {
            request,
            wait: Duration::ZERO,
            fresh,
        };
        let reply = fixture.gateway.transactions.send("writer", call);
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime.unwrap().block_on(reply)
    };
    send(TransactionRequest::InitProducerId(InitProducerId {
        timeout_ms: 60_000,
        keeps_open: false,
        producer: None,
    }));
    send(TransactionRequest::AddPartitions(AddPartitions {
        producer_id: ProducerId(5),
        producer_epoch: ProducerEpoch(0),
        partitions: vec![(Arc::from("letters"), 0)],
        verify_only: false,
        version: ClientVersion::V1,
    }));
}

#[test]
fn explaining_a_resource_requires_describe_permission() {
    let fixture = Fixture::new();
    fixture.create("letters", 1, &[]);
    write(&fixture);
    let group = Explained::Group("readers".to_owned());
    let partition = Explained::Partition("letters".to_owned(), 0);
    let transaction = Explained::TransactionalId("writer".to_owned());
    let unauthorized = fixture.with_acls("eve");
    let refused = |explained| send(&unauthorized, explained).unwrap_err().0;
    assert_eq!(refused(&group), ErrorCode::GroupAuthorizationFailed);
    assert_eq!(refused(&partition), ErrorCode::TopicAuthorizationFailed);
    let code = ErrorCode::TransactionalIdAuthorizationFailed;
    assert_eq!(refused(&transaction), code);

    let root = fixture.with_acls("root");
    // The fake coordinator returns NOT_COORDINATOR unless a reply is scripted.
    assert_eq!(
        send(&root, &group).unwrap_err().0,
        ErrorCode::NotCoordinator
    );
    let state = send(&root, &partition).unwrap().present;
    assert!(
        state.contains("cannot reach an active controller"),
        "{state}"
    );
    root.node.quorum.borrow_mut().leader = Some(BrokerId(1));
    let state = send(&root, &partition).unwrap();
    assert_eq!(state.present, "leader 1, ISR [1]; all replicas are in sync");
    let state = send(&root, &transaction).unwrap().present;
    assert!(
        state.ends_with("it includes 1 partition: letters-0"),
        "{state}"
    );
}

#[test]
fn the_partitions_of_a_transaction_are_named_only_with_describe_permission() {
    let fixture = Fixture::new();
    fixture.create("letters", 1, &[]);
    write(&fixture);
    let acl = Acl {
        resource: ResourceType::TransactionalId,
        pattern: AclPattern::Literal("writer".to_owned()),
        principal: Principal::user("ada").to_string(),
        host: "*".to_owned(),
        operation: AclOperation::Describe,
        permission: Permission::Allow,
    };
    let acls = vec![acl];
    fixture
        .controller
        .plan(ControllerRequest::CreateAcls { acls });
    let transaction = Explained::TransactionalId("writer".to_owned());
    let state = send(&fixture.with_acls("ada"), &transaction)
        .unwrap()
        .present;
    assert!(state.ends_with("it includes 1 partition"), "{state}");
}

#[test]
fn a_malformed_request_closes_the_connection() {
    let frame = [&api_key::EXPLAIN.to_be_bytes()[..], &[0, 0, 0, 0, 0, 7, 99]].concat();
    let reply = Fixture::new().send(frame.into());
    assert!(matches!(reply, Reply::Close(_)), "{reply:?}");
    let unknown = Explained::Partition("letters".to_owned(), 0);
    let (code, message) = send(&Fixture::new(), &unknown).unwrap_err();
    assert_eq!(code, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(message, "there is no topic letters");
}
