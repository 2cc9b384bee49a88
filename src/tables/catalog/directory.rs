//! A catalog without a server: a commit creates `vN.metadata.json` if that is absent.
//!
//! Invariant: the latest version is found by listing. The hint can be behind after a crash, and a
//! stale writer can recreate an old version that has been deleted.

use super::Loaded;
use crate::error::{Result, TableError, unreadable};
use crate::warehouse::Warehouse;

const VERSIONS_KEPT: u64 = 100;

fn file(location: &str, version: u64) -> String {
    format!("{location}/metadata/v{version}.metadata.json")
}

fn hint(location: &str) -> String {
    format!("{location}/metadata/version-hint.text")
}

/// Some S3-compatible servers ignore the condition of a write.
pub(super) async fn probe(warehouse: &Warehouse, location: &str) -> Result<()> {
    let url = format!("{location}/metadata/conditional-write-probe");
    if warehouse.create(&url, "").await? && warehouse.create(&url, "").await? {
        return Err(TableError::Invalid(format!(
            "{} overwrites objects despite If-None-Match, so two writers could lose commits; use a REST catalog",
            warehouse.url
        )));
    }
    // Readers start from the hint, which a crash may have left behind.
    if let Some(latest) = versions(warehouse, location).await?.into_iter().max()
        && warehouse
            .get_if_present(&hint(location))
            .await?
            .is_none_or(|text| text != latest.to_string())
    {
        warehouse.put(&hint(location), latest.to_string()).await?;
    }
    Ok(())
}

async fn versions(warehouse: &Warehouse, location: &str) -> Result<Vec<u64>> {
    let mut versions = Vec::new();
    let mut is_compressed = false;
    let visit = |url: String| {
        let number = url
            .rsplit_once("/v")
            .and_then(|(_, name)| name.strip_suffix(".metadata.json"));
        is_compressed |= number.is_some_and(|number| number.ends_with(".gz"));
        versions.extend(number.and_then(|number| number.parse::<u64>().ok()));
    };
    warehouse
        .list(&format!("{location}/metadata"), "v", visit)
        .await?;
    if is_compressed {
        return Err(TableError::Invalid(
            "the table has compressed metadata files, which need a REST catalog".to_owned(),
        ));
    }
    Ok(versions)
}

pub(super) async fn load(warehouse: &Warehouse, location: &str) -> Result<Option<Loaded>> {
    let Some(version) = versions(warehouse, location).await?.into_iter().max() else {
        return Ok(None);
    };
    let url = file(location, version);
    let metadata: crate::metadata::Metadata = serde_json::from_slice(&warehouse.get(&url).await?)
        .map_err(|error| unreadable(&url, error))?;
    if warehouse.key(&metadata.location).ok() != Some(warehouse.key(location)?) {
        return Err(TableError::Invalid(format!(
            "the table in {location} refers to files in {}; move it back there, or name the warehouse by that path",
            metadata.location
        )));
    }
    Ok(Some(Loaded { metadata, version }))
}

pub(super) async fn store(warehouse: &Warehouse, mut next: Loaded) -> Result<Option<Loaded>> {
    // It would name files that this catalog deletes.
    next.metadata.other.remove("metadata-log");
    let location = &next.metadata.location;
    let json = serde_json::json!(next.metadata).to_string();
    if !warehouse
        .create(&file(location, next.version), json)
        .await?
    {
        return Ok(None);
    }
    let versions = versions(warehouse, location).await?;
    let latest = versions.iter().copied().max().unwrap_or(next.version);
    warehouse.put(&hint(location), latest.to_string()).await?;
    let is_old = |version: &u64| version + VERSIONS_KEPT <= latest;
    let old = Vec::from_iter(
        versions
            .into_iter()
            .filter(is_old)
            .map(|version| file(location, version)),
    );
    if !old.is_empty() {
        warehouse.delete(&old).await?;
    }
    // The file may have been absent only because it had been deleted.
    Ok(Some(next).filter(|next| !is_old(&next.version)))
}
