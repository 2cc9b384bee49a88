//! Delivers changes of topics to the groups of one arbiter that they concern.
//!
//! Invariant: a group receives every change while its append is in flight, because those records
//! can add interests. It checks the change once it has replayed them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use actix::WeakRecipient;

use super::messages::TopicsChanged;
use milena_coordination::group::Group;
use milena_coordination::topic_watch::{Interests, TopicChange, TopicWatch, WatcherId};
use milena_coordination::topics::Topics;
use milena_wire::protocol::consumer_offsets::share::ShareRecord;
use milena_wire::protocol::consumer_offsets::{GroupRecord, Record};

/// The running groups of one arbiter, and their interests.
pub(super) struct Watchers {
    pub(super) watch: TopicWatch,
    groups: BTreeMap<WatcherId, WeakRecipient<TopicsChanged>>,
    appending: BTreeSet<WatcherId>,
    next_id: WatcherId,
}

impl Watchers {
    pub(super) fn new(regex_bytes_max: usize) -> Watchers {
        Watchers {
            watch: TopicWatch::new(regex_bytes_max),
            groups: BTreeMap::new(),
            appending: BTreeSet::new(),
            next_id: 0,
        }
    }

    pub(super) fn notify(&mut self, change: TopicChange) {
        let change = Arc::new(change);
        for id in self.watch.apply(&change).union(&self.appending) {
            if let Some(group) = self.groups.get(id).and_then(WeakRecipient::upgrade) {
                group.do_send(TopicsChanged(Arc::clone(&change)));
            }
        }
    }
}

/// The registration of one group, which ends when it is dropped.
pub(super) struct Watcher {
    id: WatcherId,
    interests: Interests,
    all: Rc<RefCell<Watchers>>,
}

impl Watcher {
    pub(super) fn new(all: &Rc<RefCell<Watchers>>) -> Watcher {
        let mut watchers = all.borrow_mut();
        watchers.next_id += 1;
        Watcher {
            id: watchers.next_id,
            interests: Interests::default(),
            all: Rc::clone(all),
        }
    }

    pub(super) fn deliver_to(&self, group: WeakRecipient<TopicsChanged>) {
        self.all.borrow_mut().groups.insert(self.id, group);
    }

    /// Reads all interests of the group again.
    pub(super) fn refresh(&mut self, group: &Group, topics: &dyn Topics) {
        let watch = &mut self.all.borrow_mut().watch;
        watch.replace(self.id, &mut self.interests, group.interests(), topics);
    }

    pub(super) fn begin_append(&self) {
        self.all.borrow_mut().appending.insert(self.id);
    }

    pub(super) fn end_append(&self) {
        self.all.borrow_mut().appending.remove(&self.id);
    }

    /// Follows the records that the group has replayed. Offset commits and the progress of a
    /// rebalance need no pass over all its topics.
    pub(super) fn follow(&mut self, records: &[GroupRecord], group: &Group, topics: &dyn Topics) {
        for record in records {
            match record {
                GroupRecord::Base(Record::Offset {
                    topic,
                    value: Some(_),
                    ..
                }) => {
                    self.all
                        .borrow_mut()
                        .watch
                        .add_topic(self.id, &mut self.interests, topic);
                }
                GroupRecord::Base(Record::CurrentMember { .. })
                | GroupRecord::Share(ShareRecord::CurrentMember { .. })
                | GroupRecord::Streams(_) => {}
                _ => return self.refresh(group, topics),
            }
        }
    }

    pub(super) fn is_concerned_by(&self, change: &TopicChange) -> bool {
        self.all.borrow().watch.concerns(&self.interests, change)
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let mut all = self.all.borrow_mut();
        all.groups.remove(&self.id);
        all.appending.remove(&self.id);
        all.watch
            .remove(self.id, &self.interests, &Interests::default());
    }
}
