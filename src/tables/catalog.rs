//! The two places that name a table's current metadata. Both commit only if the table is unchanged.

mod directory;
mod rest;

pub(crate) use rest::RestCatalog;

use crate::error::Result;
use crate::metadata::{Metadata, Update};
use crate::warehouse::Warehouse;
use milena_wire::model::Timestamp;

pub(crate) enum Catalog {
    /// Numbered metadata files in the warehouse, as in Iceberg's Hadoop catalog.
    Warehouse,
    Rest(Box<RestCatalog>),
}

/// The metadata of a table at one time.
#[derive(Debug, Clone)]
pub(crate) struct Loaded {
    pub metadata: Metadata,
    /// The number of its file. A REST catalog has none.
    version: u64,
}

impl Catalog {
    pub(crate) fn location(&self, warehouse: &Warehouse, name: &str) -> String {
        match self {
            Catalog::Warehouse => format!("{}/{name}", warehouse.url),
            Catalog::Rest(rest) => format!("{}/{}/{name}", warehouse.url, rest.namespace),
        }
    }

    /// Checks that the catalog can fence a stale writer of a table.
    pub(crate) async fn probe(&self, warehouse: &Warehouse, name: &str) -> Result<()> {
        match self {
            Catalog::Warehouse => {
                directory::probe(warehouse, &self.location(warehouse, name)).await
            }
            Catalog::Rest(_) => Ok(()),
        }
    }

    pub(crate) async fn load(&self, warehouse: &Warehouse, name: &str) -> Result<Option<Loaded>> {
        match self {
            Catalog::Warehouse => directory::load(warehouse, &self.location(warehouse, name)).await,
            Catalog::Rest(rest) => rest.load(name).await,
        }
    }

    /// Returns `None` if the table exists. A server may assign other ids to the fields.
    pub(crate) async fn create(
        &self,
        warehouse: &Warehouse,
        name: &str,
        metadata: Metadata,
    ) -> Result<Option<Loaded>> {
        match self {
            Catalog::Warehouse => {
                directory::store(
                    warehouse,
                    Loaded {
                        metadata,
                        version: 1,
                    },
                )
                .await
            }
            Catalog::Rest(rest) => rest.create(name, &metadata).await,
        }
    }

    /// Returns `None` after a conflict. A transport that repeats requests can report one although the
    /// commit has succeeded, and so can an error.
    pub(crate) async fn commit(
        &self,
        warehouse: &Warehouse,
        name: &str,
        base: &Loaded,
        updates: Vec<Update>,
        now: Timestamp,
    ) -> Result<Option<Loaded>> {
        match self {
            Catalog::Warehouse => {
                let mut next = Loaded {
                    metadata: base.metadata.clone(),
                    version: base.version + 1,
                };
                next.metadata.apply(updates, now);
                directory::store(warehouse, next).await
            }
            Catalog::Rest(rest) => rest.commit(name, &base.metadata, &updates).await,
        }
    }
}
