//! Tests of the admin client against a broker, in process and over TCP.

use milena::broker::{Broker, Environment};
use milena::client::{Client, ClientError};
use milena::config::ServerConfig;

#[tokio::test]
async fn topics_are_listed_with_and_without_a_socket() {
    let config = ServerConfig::embedded(&[]).expect("valid");
    let broker = Broker::spawn(config, Environment::in_memory())
        .await
        .expect("start the broker");
    for name in ["letters", "answers"] {
        broker
            .create_topic(name, 1, &[])
            .await
            .expect("create the topic");
    }
    let address = broker
        .add_listener("127.0.0.1:0")
        .await
        .expect("a free port");
    let inside = broker.client(&[]).expect("valid");
    let outside = Client::new(&address.to_string()).expect("valid");
    for client in [inside, outside] {
        let admin = client.admin().expect("valid");
        let topics = admin.list_topics().await.expect("a response");
        let names: Vec<_> = topics.iter().map(|topic| topic.name.as_str()).collect();
        assert_eq!(names, ["answers", "letters"]);
    }
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn an_unreachable_broker_is_reported_within_the_api_timeout() {
    let free = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = free.local_addr().expect("bound").to_string();
    drop(free);
    let settings = [
        ("bootstrap.servers", &*address),
        ("default.api.timeout.ms", "300"),
    ];
    let admin = Client::with(&settings)
        .and_then(|client| client.admin())
        .expect("valid");
    let error = admin
        .list_topics()
        .await
        .expect_err("no broker is listening");
    assert!(matches!(error, ClientError::Unreachable(_)), "{error}");
    assert!(error.to_string().contains(&address), "{error}");
}
