//! The `uniform` and `range` partition assignors.
//!
//! Called by the group coordinator for consumer groups, and by the client that leads a classic
//! group. The result has one assignment per member, in member order. Invariant: every partition of
//! a subscribed topic goes to exactly one of its subscribers, and the result is deterministic.

mod heterogeneous;
mod homogeneous;
mod range;

#[cfg(test)]
mod tests;

use std::rc::Rc;

use crate::model::TopicId;
use crate::protocol::consumer_offsets::Assignment;

/// A topic that is subscribed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubscribedTopic {
    /// The topic id.
    pub id: TopicId,
    /// The number of partitions.
    pub partitions: i32,
}

/// A member of the group.
#[derive(Debug, Clone)]
pub struct Subscriber<'a> {
    /// The member id.
    pub member_id: &'a str,
    /// `group.instance.id`, of a static member.
    pub instance_id: Option<&'a str>,
    /// The subscribed topics, as ascending indexes into [`Subscriptions::topics`]. Members with the
    /// same subscription share the list.
    pub topics: Rc<[usize]>,
    /// The member's previous target assignment.
    pub assigned: &'a Assignment,
}

/// The input of an assignor.
#[derive(Debug, Clone)]
pub struct Subscriptions<'a> {
    /// The topics, by id, ascending.
    pub topics: Vec<SubscribedTopic>,
    /// The members, by id, ascending.
    pub members: Vec<Subscriber<'a>>,
}

impl Subscriptions<'_> {
    /// Whether all members subscribed to the same topics.
    fn is_homogeneous(&self) -> bool {
        let Some(first) = self.members.first() else {
            return true;
        };
        self.members.iter().all(|member| {
            Rc::ptr_eq(&member.topics, &first.topics) || member.topics == first.topics
        })
    }

    /// Returns the index of a topic in `topics`.
    fn index_of(&self, id: &TopicId) -> Option<usize> {
        self.topics.binary_search_by(|topic| topic.id.cmp(id)).ok()
    }
}

/// A server-side assignor (`group.consumer.assignors`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignor {
    /// Balances the partition counts and moves as few partitions as possible.
    Uniform,
    /// Assigns a contiguous range of each topic, which co-partitions topics of equal size.
    Range,
}

impl Assignor {
    /// Returns the assignor with this name.
    pub fn by_name(name: &str) -> Option<Assignor> {
        match name {
            "uniform" => Some(Assignor::Uniform),
            "range" => Some(Assignor::Range),
            _ => None,
        }
    }

    /// Computes one assignment per member, in the order of [`Subscriptions::members`].
    pub fn assign(self, subscriptions: &Subscriptions<'_>) -> Vec<Assignment> {
        match self {
            Assignor::Uniform if subscriptions.is_homogeneous() => {
                homogeneous::assign(subscriptions)
            }
            Assignor::Uniform => heterogeneous::assign(subscriptions),
            Assignor::Range => range::assign(subscriptions),
        }
    }
}
