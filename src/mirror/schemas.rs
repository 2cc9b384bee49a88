//! Copies the schemas of the source's registry into this cluster's, with their ids.
//!
//! Invariant: the local registry is in the mode IMPORT before the first schema is copied, and until
//! it is released.

use std::sync::Arc;

use crate::{MirrorError, Source};
use milena_client::Admin;
use milena_client::registry_transports::{BrokerTransport, HttpTransport};
use milena_registry::client::{Client, Contents, Error};
use milena_wire::model::mirror::REGISTRY_URL;
use milena_wire::model::shown;

impl From<Error> for MirrorError {
    fn from(error: Error) -> MirrorError {
        MirrorError::Schemas(error.to_string())
    }
}

/// Remembers the last complete copy, so that an unchanged source causes no writes.
#[derive(Default)]
pub(crate) struct SchemaCopy(Option<Contents>);

/// Returns all that the source's registry has, if the properties name one.
async fn read(source: &Source) -> Result<Option<Contents>, MirrorError> {
    let properties = &source.properties;
    let Some(urls) = properties.get(REGISTRY_URL) else {
        return Ok(None);
    };
    // Confluent's clients accept the credentials without the prefix too.
    let setting = |key: &str| {
        let unprefixed = || properties.get(key).filter(|_| !key.starts_with("ssl."));
        properties
            .get(&format!("schema.registry.{key}"))
            .or_else(unprefixed)
    };
    let network = Arc::clone(&source.outside.network);
    let transport = HttpTransport::new(REGISTRY_URL, urls, network, &setting);
    let transport =
        transport.map_err(|error| MirrorError::Invalid(format!("schema.registry.{error}")))?;
    Ok(Some(Client(transport).contents().await?))
}

fn registry(admin: &Admin) -> Client<BrokerTransport> {
    Client(BrokerTransport(admin.clone()))
}

fn escaped(failures: Vec<String>) -> Vec<String> {
    failures
        .into_iter()
        .map(|it| shown(it).up_to(300).to_string())
        .collect()
}

impl SchemaCopy {
    /// Copies what is new, and returns what the local registry has rejected. It stops waiting for the
    /// source once the registry is `released`.
    pub(crate) async fn follow(
        &mut self,
        source: &Source,
        local: &Admin,
        released: milena_net::LocalBoxFuture<'_, ()>,
    ) -> Result<Vec<String>, MirrorError> {
        let registry = registry(local);
        registry.set_importing(true).await?;
        let contents = tokio::select! {
            biased;
            () = released => None,
            contents = read(source) => contents?,
        };
        let Some(contents) = contents.filter(|it| self.0.as_ref() != Some(it)) else {
            return Ok(Vec::new());
        };
        let failures = registry.follow(&contents).await?.failures;
        self.0 = failures.is_empty().then_some(contents);
        Ok(escaped(failures))
    }

    /// Lets the local registry issue ids again.
    pub(crate) async fn release(&mut self, local: &Admin) -> Result<(), MirrorError> {
        self.0 = None;
        match registry(local).set_importing(false).await {
            Err(Error::Absent(_)) => Ok(()),
            released => Ok(released?),
        }
    }
}

/// Returns how many versions of the source the local registry lacks, and what it would reject.
pub(crate) async fn compare(
    source: &Source,
    local: &Admin,
) -> Result<(usize, Vec<String>), MirrorError> {
    let Some(contents) = read(source).await? else {
        return Ok((0, Vec::new()));
    };
    let copied = registry(local).import(&contents, true).await?;
    Ok((copied.added, escaped(copied.failures)))
}
