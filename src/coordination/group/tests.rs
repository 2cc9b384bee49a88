//! Tests of [`super::Group`] as a whole.

mod delete;
mod expiry;
mod group_type;
pub(super) mod harness;
mod history;
mod migration;
mod mixed;
mod offsets;
mod random;
mod retained_topics;
mod share;
mod share_random;
mod transactions;
