//! The types of group, and changes from one type to another.
//!
//! A group has one current type. The state of a previous type is kept until its tombstones are
//! replayed, so that each record is applied to the state of its own type in whatever order
//! compaction leaves them (KAFKA-19862, KAFKA-20254). Invariant: the current type is that of the
//! last record that is not a tombstone, or of a planned step that changes the type.

use super::classic::ClassicGroup;
use super::consumer::ConsumerGroup;
use super::interface::Membership;
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use crate::{GroupStep, Step};
use milena_wire::protocol::consumer_offsets::GroupRecord;

/// The state machine of one type of group.
pub(super) trait Typed: Sized {
    fn of(kind: &Kind) -> Option<&Self>;
    fn of_mut(kind: &mut Kind) -> Option<&mut Self>;
    fn into_kind(self) -> Kind;
}

/// Declares [`Kind`], and implements [`Typed`] for each of its state machines.
macro_rules! kinds {
    ($($variant:ident($machine:ty),)*) => {
        /// The state of a group that depends on its type.
        pub(super) enum Kind {
            $($variant(Box<$machine>),)*
        }

        impl Kind {
            fn membership(&self) -> &dyn Membership {
                match self {
                    $(Kind::$variant(machine) => &**machine,)*
                }
            }

            fn membership_mut(&mut self) -> &mut dyn Membership {
                match self {
                    $(Kind::$variant(machine) => &mut **machine,)*
                }
            }
        }

        $(impl Typed for $machine {
            fn of(kind: &Kind) -> Option<&Self> {
                match kind {
                    Kind::$variant(machine) => Some(machine),
                    _ => None,
                }
            }

            fn of_mut(kind: &mut Kind) -> Option<&mut Self> {
                match kind {
                    Kind::$variant(machine) => Some(machine),
                    _ => None,
                }
            }

            fn into_kind(self) -> Kind {
                Kind::$variant(Box::new(self))
            }
        })*
    };
}

kinds! {
    Classic(ClassicGroup),
    Streams(StreamsGroup),
    Consumer(ConsumerGroup),
    Share(ShareGroup),
}

/// The current type of a group, and the types that it replaces.
#[derive(Default)]
pub(super) struct Kinds {
    /// At most one entry per type. The last is the current one.
    stack: Vec<Kind>,
}

impl Kinds {
    /// Returns the current type, or `None` if the group has at most committed offsets.
    pub(super) fn kind(&self) -> Option<&Kind> {
        self.stack.last()
    }

    pub(super) fn kind_mut(&mut self) -> Option<&mut Kind> {
        self.stack.last_mut()
    }

    pub(super) fn current(&self) -> Option<&dyn Membership> {
        self.kind().map(Kind::membership)
    }

    pub(super) fn current_mut(&mut self) -> Option<&mut dyn Membership> {
        self.kind_mut().map(Kind::membership_mut)
    }

    /// Returns the state machine if `T` is the current type.
    pub(super) fn get<T: Typed>(&self) -> Option<&T> {
        self.kind().and_then(T::of)
    }

    pub(super) fn get_mut<T: Typed>(&mut self) -> Option<&mut T> {
        self.kind_mut().and_then(T::of_mut)
    }

    /// Makes `T` the current type, and creates its state machine if there is none.
    ///
    /// A request that causes this must pass its step through [`Kinds::with_replaced_deleted`].
    pub(super) fn switch_to<T: Typed>(&mut self, create: impl FnOnce() -> T) -> &mut T {
        match self.stack.iter().position(|kind| T::of(kind).is_some()) {
            Some(at) => self.stack[at..].rotate_left(1),
            None => {
                self.stack.reserve_exact(1);
                self.stack.push(create().into_kind());
            }
        }
        self.get_mut().expect("the last entry has type T")
    }

    /// Applies a record of type `T`. A tombstone never changes the type by itself.
    pub(super) fn replay<T: Typed>(
        &mut self,
        is_tombstone: bool,
        create: impl FnOnce() -> T,
        apply: impl FnOnce(&mut T),
    ) {
        if !is_tombstone {
            apply(self.switch_to(create));
        } else if let Some(machine) = self.stack.iter_mut().find_map(T::of_mut) {
            apply(machine);
        }
        // Another type may be waiting for its first record, which follows these tombstones.
        self.stack
            .retain(|kind| T::of(kind).is_none() || !kind.membership().is_gone());
    }

    /// Drops the state of type `T`.
    pub(super) fn remove<T: Typed>(&mut self) {
        self.stack.retain(|kind| T::of(kind).is_none());
    }

    /// Drops the state of every type that has nothing stored and nothing pending.
    pub(super) fn drop_gone(&mut self) {
        self.stack.retain(|kind| !kind.membership().is_gone());
    }

    /// Returns the state machines of the replaced types, followed by the current one.
    pub(super) fn all(&self) -> impl Iterator<Item = &dyn Membership> {
        self.stack.iter().map(Kind::membership)
    }

    pub(super) fn all_mut(&mut self) -> impl Iterator<Item = &mut dyn Membership> {
        self.stack.iter_mut().map(Kind::membership_mut)
    }

    /// Whether the state of a replaced type is still present.
    pub(super) fn is_changing(&self) -> bool {
        self.stack.len() > 1
    }

    /// Returns the tombstones of the replaced types.
    pub(super) fn replaced_tombstones(&self) -> Vec<GroupRecord> {
        let replaced = self.all().take(self.stack.len().saturating_sub(1));
        replaced.flat_map(Membership::tombstones).collect()
    }

    /// Prepends the tombstones of the replaced types to a step of the current type, unless the
    /// step left the current type without any state.
    pub(super) fn with_replaced_deleted(&self, step: GroupStep) -> GroupStep {
        let is_rejected = step.records.is_empty() && self.current().is_none_or(Membership::is_gone);
        if !self.is_changing() || is_rejected {
            return step;
        }
        Step::append(self.replaced_tombstones()).then(step)
    }

    /// Returns the state machine of type `T`, whether or not it is the current one.
    #[cfg(test)]
    pub(super) fn find<T: Typed>(&self) -> Option<&T> {
        self.stack.iter().find_map(T::of)
    }
}
