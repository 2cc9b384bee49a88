//! Tests of impersonation on one broker connection: it requires ClusterAction and never adds a
//! permission.

use std::rc::Rc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::connection::IN_PROCESS;
use crate::dispatch::Dispatcher;
use crate::tests::fixture::Fixture;
use milena_metadata::controller::Request as ControllerRequest;
use milena_net::{Reply, Service};
use milena_security::{Acl, AclPattern, Permission};
use milena_wire::message;
use milena_wire::protocol::messages::{
    Answer, CreateDelegationTokenRequest, CreateDelegationTokenResponse, MetadataRequest,
    MetadataResponse, Request,
};
use milena_wire::protocol::{decode_response, encode_request};

/// A broker with the topics `a` and `b`. `root` is a super user, alice may describe `a`, and
/// `relay` has ClusterAction and may describe `b`.
fn broker() -> Fixture {
    let fixture = Fixture::with_file(&[("delegation.token.secret.key", "secret")]);
    fixture.register(1, &[("PLAINTEXT", 9092), ("in-process", 9092)]);
    fixture.create("a", 1, &[]);
    fixture.create("b", 1, &[]);
    let acls = [
        ("User:alice", Operation::Describe, Resource::Topic("a")),
        ("User:relay", Operation::Describe, Resource::Topic("b")),
        ("User:relay", Operation::ClusterAction, Resource::Cluster),
    ];
    let acls = acls
        .map(|(principal, operation, resource)| {
            let (resource, name) = resource.named();
            Acl {
                resource,
                pattern: AclPattern::Literal(name.to_owned()),
                principal: principal.to_owned(),
                host: "*".to_owned(),
                operation,
                permission: Permission::Allow,
            }
        })
        .to_vec();
    fixture
        .controller
        .plan(ControllerRequest::CreateAcls { acls });
    fixture
}

struct Client(Dispatcher);

impl Client {
    fn of(fixture: &Fixture) -> Client {
        let gateway = Rc::clone(&fixture.gateway);
        Client(Dispatcher::new(gateway, Rc::clone(&fixture.connection)))
    }

    /// Sends a frame and returns the response, both without their size.
    fn call(&self, frame: Bytes) -> Bytes {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().build().unwrap();
        match runtime.block_on(async { self.0.call(frame).await }) {
            Reply::Respond(response) => Bytes::from(response.read_to_bytes().unwrap()).slice(4..),
            other => panic!("{other:?}"),
        }
    }

    fn send<R: Request, A: Answer>(&self, version: i16, request: R) -> A {
        let frame = encode_request(7, version, None, &request).unwrap();
        let response = self.call(frame.slice(4..));
        decode_response(response, version).unwrap().1
    }

    fn send_raw(&self, frame: Bytes) -> Result<(), ErrorCode> {
        let result = read_node_response(self.call(frame).slice(4..));
        result.map(|_| ()).map_err(|refused| refused.code)
    }

    fn impersonate(&self, user: &str) -> Result<(), ErrorCode> {
        self.impersonate_at(user, IN_PROCESS)
    }

    fn impersonate_at(&self, user: &str, host: &str) -> Result<(), ErrorCode> {
        self.send_raw(encode(&identity(user, host)).unwrap().slice(4..))
    }

    fn topics(&self) -> Vec<String> {
        let response: MetadataResponse = self.send(12, message!(MetadataRequest { topics: None }));
        response
            .topics
            .into_iter()
            .filter_map(|topic| topic.name)
            .map(|name| name.to_string())
            .collect()
    }

    fn create_token(&self) -> i16 {
        let response: CreateDelegationTokenResponse =
            self.send(3, CreateDelegationTokenRequest::default());
        response.error_code
    }
}

#[test]
fn a_node_switches_to_a_principal_once() {
    let fixture = broker().with_acls("root");
    let client = Client::of(&fixture);
    assert_eq!(client.topics(), ["a", "b"]);
    assert_eq!(client.impersonate("alice"), Ok(()));
    assert_eq!(client.topics(), ["a"]);
    assert_eq!(client.impersonate("root"), Err(ErrorCode::InvalidRequest));
    // SASL re-authentication of the node does not undo it.
    client.0.connection().authenticate(Principal::user("root"));
    assert_eq!(client.topics(), ["a"]);
    assert_eq!(client.create_token(), 0);
}

#[test]
fn acls_match_the_host_of_the_impersonated_client() {
    let fixture = broker().with_acls("root");
    let (resource, name) = Resource::Topic("a").named();
    let acls = vec![Acl {
        resource,
        pattern: AclPattern::Literal(name.to_owned()),
        principal: "User:alice".to_owned(),
        host: "192.0.2.1".to_owned(),
        operation: Operation::Describe,
        permission: Permission::Deny,
    }];
    fixture
        .controller
        .plan(ControllerRequest::CreateAcls { acls });
    for (host, topics) in [("192.0.2.1", 0), ("192.0.2.2", 1)] {
        let client = Client::of(&fixture);
        assert_eq!(client.impersonate_at("alice", host), Ok(()));
        assert_eq!(client.topics().len(), topics, "{host}");
    }
}

#[test]
fn a_user_without_cluster_action_cannot_impersonate() {
    let client = Client::of(&broker().with_acls("alice"));
    let denied = Err(ErrorCode::ClusterAuthorizationFailed);
    assert_eq!(client.impersonate("root"), denied);
    assert_eq!(client.topics(), ["a"]);
}

#[test]
fn impersonating_a_super_user_adds_no_permission() {
    let not_allowed = ErrorCode::DelegationTokenRequestNotAllowed.code();
    let client = Client::of(&broker().with_acls("relay"));
    assert_eq!(client.impersonate("root"), Ok(()));
    assert_eq!(client.topics(), ["b"]);
    assert_eq!(client.create_token(), not_allowed);

    let without_authorizer = Client::of(&broker());
    assert_eq!(without_authorizer.impersonate("root"), Ok(()));
    assert_eq!(without_authorizer.create_token(), not_allowed);
}

fn identity(user: &str, host: &str) -> Identity {
    Identity {
        principal: Principal::user(user),
        groups: Default::default(),
        host: host.into(),
    }
}

#[test]
fn the_groups_of_a_token_are_relayed() {
    let mut alice = identity("alice", "::1");
    alice.groups = ["ops", "/sales/admin"].into_iter().collect();
    let head = milena_wire::protocol::parse_request(encode(&alice).unwrap().slice(4..)).unwrap();
    assert_eq!(decode(&head.body), Some(alice));
}

#[test]
fn a_malformed_principal_is_rejected() {
    let client = Client::of(&broker().with_acls("root"));
    let frame = encode(&identity("alice", IN_PROCESS)).unwrap().slice(4..);
    let truncated = (8..frame.len()).map(|length| frame.slice(..length));
    let extended = Bytes::from([&frame[..], b"x"].concat());
    for frame in truncated.chain([extended]) {
        assert_eq!(client.send_raw(frame), Err(ErrorCode::InvalidRequest));
    }
    assert_eq!(client.topics(), ["a", "b"]);
}

#[tokio::test]
async fn a_broker_that_does_not_know_the_request_is_recognized() {
    let (ours, mut theirs) = tokio::io::duplex(4096);
    let old_broker = async {
        theirs.read_u32().await.unwrap();
        let Reply::Respond(response) = milena_quorum::node_request::unsupported(0) else {
            panic!("it responds");
        };
        let response = response.read_to_bytes().unwrap();
        theirs.write_all(&response).await.unwrap();
    };
    let mut transport = Transport::Pipe(ours);
    let alice = identity("alice", IN_PROCESS);
    let (result, ()) = tokio::join!(impersonate(&mut transport, &alice), old_broker);
    assert!(matches!(result, Err(ImpersonationError::Unsupported)));
}
