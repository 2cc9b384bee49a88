//! The request behind `milena why`: who may ask, and what is no question.

use bytes::Bytes;

use super::super::testing_tests::Fixture;
use super::*;
use milena_coordination::transaction::messages::{AddPartitions, ClientVersion, InitProducerId};
use milena_metadata::controller::Request as ControllerRequest;
use milena_security::{Acl, AclOperation, AclPattern, Permission, Principal, ResourceType};
use milena_wire::model::{BrokerId, ProducerEpoch, ProducerId};
use milena_wire::protocol::encode_request_head;
use milena_wire::protocol::explanation::{Refused, read_answer, write_question};

fn ask(fixture: &Fixture, explained: &Explained) -> Result<Explanation, Refused> {
    let body = write_question(explained).unwrap();
    let head = encode_request_head(api_key::EXPLAIN, 0, 7, "test", body.len()).unwrap();
    let frame = [&head[4..], &body].concat();
    match fixture.send(frame.into()) {
        Reply::Respond(response) => {
            let answer = Bytes::from(response.read_to_bytes().unwrap());
            assert_eq!(answer[4..8], 7i32.to_be_bytes());
            read_answer(answer.slice(8..)).unwrap()
        }
        other => panic!("{other:?}"),
    }
}

/// Transactional id `writer` has a transaction open in `letters`.
fn write(fixture: &Fixture) {
    let fresh = Some(ProducerId(5));
    let ask = |request| {
        let question = TransactionQuestion {
            request,
            wait: Duration::ZERO,
            fresh,
        };
        let asked = fixture.gateway.transactions.ask("writer", question);
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime.unwrap().block_on(asked)
    };
    ask(TransactionRequest::InitProducerId(InitProducerId {
        timeout_ms: 60_000,
        keeps_open: false,
        producer: None,
    }));
    ask(TransactionRequest::AddPartitions(AddPartitions {
        producer_id: ProducerId(5),
        producer_epoch: ProducerEpoch(0),
        partitions: vec![(Arc::from("letters"), 0)],
        verify_only: false,
        version: ClientVersion::V1,
    }));
}

#[test]
fn who_may_not_describe_something_is_not_told_why_it_is_so() {
    let fixture = Fixture::new();
    fixture.create("letters", 1, &[]);
    write(&fixture);
    let group = Explained::Group("readers".to_owned());
    let partition = Explained::Partition("letters".to_owned(), 0);
    let transaction = Explained::TransactionalId("writer".to_owned());
    let stranger = fixture.with_acls("eve");
    let refused = |explained| ask(&stranger, explained).unwrap_err().0;
    assert_eq!(refused(&group), ErrorCode::GroupAuthorizationFailed);
    assert_eq!(refused(&partition), ErrorCode::TopicAuthorizationFailed);
    let code = ErrorCode::TransactionalIdAuthorizationFailed;
    assert_eq!(refused(&transaction), code);

    let root = fixture.with_acls("root");
    // It is coordinated elsewhere, as far as these groups know.
    assert_eq!(ask(&root, &group).unwrap_err().0, ErrorCode::NotCoordinator);
    let told = ask(&root, &partition).unwrap().present;
    assert!(told.contains("reaches no active controller"), "{told}");
    root.node.quorum.borrow_mut().leader = Some(BrokerId(1));
    let told = ask(&root, &partition).unwrap();
    assert_eq!(told.present, "led by 1, all replicas are in sync: 1");
    let told = ask(&root, &transaction).unwrap().present;
    assert!(told.ends_with("it has 1 partition: letters-0"), "{told}");
}

#[test]
fn partitions_of_a_transaction_are_named_to_who_may_describe_them() {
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
    let told = ask(&fixture.with_acls("ada"), &transaction)
        .unwrap()
        .present;
    assert!(told.ends_with("it has 1 partition"), "{told}");
}

#[test]
fn what_is_no_question_closes_the_connection() {
    let frame = [&api_key::EXPLAIN.to_be_bytes()[..], &[0, 0, 0, 0, 0, 7, 99]].concat();
    let reply = Fixture::new().send(frame.into());
    assert!(matches!(reply, Reply::Close(_)), "{reply:?}");
    let unknown = Explained::Partition("letters".to_owned(), 0);
    let (code, sentence) = ask(&Fixture::new(), &unknown).unwrap_err();
    assert_eq!(code, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(sentence, "there is no topic letters");
}
