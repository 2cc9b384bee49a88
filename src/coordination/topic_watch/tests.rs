use std::cell::Cell;

use super::*;
use crate::topics::TopicMetadata;
use milena_wire::model::TopicId;

/// A cluster with the topic `old`, which counts its scans.
#[derive(Default)]
struct Cluster(Cell<usize>);

impl Topics for Cluster {
    fn by_name(&self, _: &str) -> Option<TopicMetadata> {
        None
    }

    fn by_id(&self, _: &TopicId) -> Option<TopicMetadata> {
        None
    }

    fn for_each_name(&self, visit: &mut dyn FnMut(&Arc<str>)) {
        self.0.set(self.0.get() + 1);
        visit(&"old".into());
    }

    fn version(&self) -> i64 {
        0
    }
}

fn interests(topic: &str, regex: &str) -> Interests {
    Interests {
        topics: vec![topic.into()],
        regexes: vec![regex.into()],
    }
}

fn created(name: &str) -> TopicChange {
    TopicChange {
        created: vec![name.into()],
        ..TopicChange::default()
    }
}

#[test]
fn scans_and_notifications_do_not_grow_with_the_number_of_groups() {
    for groups in [3, 3_000] {
        let cluster = Cluster::default();
        let mut watch = TopicWatch::new(1 << 20);
        for id in 0..groups {
            let new = interests(&format!("t{id}"), if id == 0 { "new|old" } else { "x.*" });
            watch.replace(id, &mut Interests::default(), new, &cluster);
        }
        assert_eq!(watch.apply(&created("unrelated")), [].into());
        assert_eq!(watch.apply(&created("t2")), [2].into());
        assert_eq!(watch.apply(&created("new")), [0].into());
        assert_eq!(
            watch.matches("new|old").unwrap(),
            ["new".into(), "old".into()]
        );
        watch.apply(&TopicChange {
            deleted: vec!["old".into(), "new".into()],
            ..created("new")
        });
        assert_eq!(watch.matches("new|old").unwrap(), ["new".into()]);
        assert_eq!(cluster.0.get(), 2);
    }
}

#[test]
fn a_regex_beyond_the_limit_follows_every_new_topic_and_removed_groups_leave_nothing() {
    let cluster = Cluster::default();
    let mut watch = TopicWatch::new(2 * COMPACT_BYTES_MAX);
    let mut groups = [(0, "a.*"), (1, "b.*")].map(|(id, regex)| {
        let mut own = Interests::default();
        watch.replace(id, &mut own, interests("t", regex), &cluster);
        watch.add_topic(id, &mut own, &"s".into());
        (id, own)
    });
    assert_eq!(watch.apply(&created("c")), [1].into());
    assert_eq!(watch.matches("b.*"), None);
    for (id, own) in &mut groups {
        watch.replace(*id, own, Interests::default(), &cluster);
    }
    assert_eq!(
        (watch.topics.len(), watch.regexes.len(), watch.vacancies),
        (0, 0, 1)
    );
}
