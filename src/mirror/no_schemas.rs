//! Stands in for `schemas` in a build without the schema registry.

use crate::{MirrorError, Source};
use milena_client::Admin;
use milena_wire::model::mirror::REGISTRY_URL;

#[derive(Default)]
pub(crate) struct SchemaCopy;

impl SchemaCopy {
    pub(crate) async fn follow(
        &mut self,
        source: &Source,
        local: &Admin,
        _: milena_net::LocalBoxFuture<'_, ()>,
    ) -> Result<Vec<String>, MirrorError> {
        Ok(compare(source, local).await?.1)
    }

    pub(crate) async fn release(&mut self, _: &Admin) -> Result<(), MirrorError> {
        Ok(())
    }
}

pub(crate) async fn compare(
    source: &Source,
    _: &Admin,
) -> Result<(usize, Vec<String>), MirrorError> {
    let absent = "the program was built without Milena's Cargo feature `registry`";
    match source.properties.get(REGISTRY_URL) {
        Some(_) => Err(MirrorError::Schemas(absent.to_owned())),
        None => Ok((0, Vec::new())),
    }
}
