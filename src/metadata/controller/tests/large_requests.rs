use super::*;
use milena_settings::config_key::{ConfigKey, ConfigTable};

fn reassignment(partitions: i32) -> Request {
    let to_two = |partition| Reassignment {
        partition,
        replicas: Some(ids(&[2])),
    };
    Request::ReassignPartitions {
        topics: vec![("t".to_owned(), (0..partitions).map(to_two).collect())],
        allow_factor_change: true,
    }
}

fn cluster() -> Cluster {
    let mut cluster = Cluster::of(2);
    cluster.topic(topic("t", 4_500, 2));
    cluster
}

#[test]
fn a_reassignment_does_not_parse_the_throttle_lists_for_each_partition() {
    let mut cluster = cluster();
    // Reading a key that is not in the table panics.
    let table = milena_settings::keys::topic_table();
    let keys: Vec<ConfigKey> = table
        .iter()
        .filter(|key| !key.name.contains("throttled"))
        .copied()
        .collect();
    cluster.controller.config.tables.topic = ConfigTable::new(&[keys.leak()]).into();
    let reply = cluster.submit(reassignment(2));
    assert_eq!(reply, Reply::ReassignPartitions(vec![Ok(()), Ok(())]));
}

#[test]
fn the_slices_of_a_request_have_the_same_effect_and_reply_as_the_whole() {
    let names = || {
        (0..9_000)
            .map(|number| format!("t{number}"))
            .chain(["t".to_owned()])
    };
    let set = ConfigOperation {
        key: "retention.ms".to_owned(),
        operation: Operation::Set,
        value: Some("1".to_owned()),
    };
    let requests = [
        reassignment(9_000),
        Request::ElectLeaders {
            election: Election::Preferred,
            topics: Some(vec![
                ("u".to_owned(), vec![0]),
                ("t".to_owned(), (0..9_000).collect()),
                ("v".to_owned(), Vec::new()),
            ]),
        },
        Request::AlterConfigs {
            resources: names()
                .map(|name| (resource(ResourceKind::Topic, &name), vec![set.clone()]))
                .collect(),
            replace: false,
            validate_only: false,
        },
        Request::DeleteTopics {
            topics: names().map(TopicRef::Name).collect(),
        },
    ];
    let mut whole = cluster();
    let mut sliced = cluster();
    for request in requests {
        let slices = request.clone().into_slices();
        assert!(slices.len() >= 3);
        let mut replies = Vec::new();
        for slice in slices {
            assert_eq!(slice.clone().into_slices().len(), 1);
            replies.push(sliced.submit(slice));
        }
        let mut merged = replies.remove(0);
        replies.into_iter().for_each(|next| merged.merge(next));
        assert!(merged == whole.submit(request));
        assert!(sliced.log == whole.log);
    }
}
