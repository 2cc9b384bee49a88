//! Replaces `registry.rs` in a build without the Cargo feature `registry`.

use crate::context::Context;
use crate::displayed::Content;
use crate::error::{PageError, Result};
use milena_wire::record::ConsumerRecord;
use milena_wire::record::schema_id::Part;

#[derive(Default)]
pub(crate) struct Schemas;

impl Schemas {
    pub(crate) async fn decode(&self, _: &Context, _: &ConsumerRecord, _: Part) -> Option<Content> {
        None
    }

    pub(crate) fn set_deadline(&self, _: Option<tokio::time::Instant>) {}

    pub(crate) fn check_available(&self) -> Result<()> {
        Ok(())
    }

    pub(crate) fn forget_failures(&self) {}
}

pub(crate) async fn has_subject(_: &Context, _: &str) -> bool {
    false
}

pub(crate) async fn editable(
    _: &Context,
    _: &ConsumerRecord,
    _: Part,
) -> Option<(String, [String; 3])> {
    None
}

pub(crate) async fn encode(_: &Context, _: &str, _: Part, _: &[u8]) -> Result<Vec<u8>> {
    Err(PageError::invalid("This node has no schema registry."))
}
