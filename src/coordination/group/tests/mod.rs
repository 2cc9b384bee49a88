//! Tests of [`super::Group`] as a whole.

mod delete_tests;
mod expiry_tests;
mod group_type_tests;
pub(super) mod harness;
mod history_tests;
mod migration_tests;
mod mixed_tests;
mod offsets_tests;
mod random_tests;
mod share_random_tests;
mod share_tests;
mod transactions_tests;
