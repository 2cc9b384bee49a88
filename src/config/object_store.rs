//! Reads and validates the settings of the object store for tiered storage.

use std::path::{Path, PathBuf};

use super::error::ConfigError;
use super::log_dirs::LogDirsConfig;
use super::values::StaticValues;
use milena_settings::key;
use milena_tier::StoreConfig;

const ENABLE: &str = "remote.log.storage.system.enable";
const WAREHOUSE: &str = "milena.tables.warehouse";

pub(super) fn read(values: &StaticValues) -> Result<Option<StoreConfig>, ConfigError> {
    if !values.boolean(key!(ENABLE))? {
        return Ok(None);
    }
    StoreConfig::read(&|key| values.text(key))
        .map(Some)
        .map_err(|error| ConfigError::combination(format!("{ENABLE}=true, but {error}")))
}

/// Rejects invalid store settings, and a store or a warehouse that overlaps a log directory.
pub(super) fn validate(values: &StaticValues, log_dirs: &LogDirsConfig) -> Result<(), ConfigError> {
    if let Some(warehouse) = values
        .text(WAREHOUSE)
        .filter(|text| !text.trim().is_empty())
    {
        let path = warehouse.trim().trim_start_matches("file://");
        if !path.contains("://") {
            check_separate(WAREHOUSE, path.into(), log_dirs)?;
        }
    }
    match read(values)? {
        Some(StoreConfig::Directory(root)) => {
            check_separate("milena.tier.directory", root, log_dirs)
        }
        Some(StoreConfig::Cloud(cloud)) => cloud
            .check(&|name| std::env::var(name).ok())
            .map_err(|error| ConfigError::combination(error.to_string())),
        None => Ok(()),
    }
}

fn check_separate(key: &str, root: PathBuf, log_dirs: &LogDirsConfig) -> Result<(), ConfigError> {
    let root = std::path::absolute(&root).unwrap_or(root);
    let overlaps = |other: &Path| root.starts_with(other) || other.starts_with(&root);
    let mut directories = log_dirs.absolute();
    directories.push(log_dirs.absolute_metadata());
    match directories.iter().find(|directory| overlaps(directory)) {
        Some(directory) => Err(ConfigError::combination(format!(
            "{key} overlaps the log directory {}; choose a separate directory",
            directory.display()
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::ServerConfig;

    fn load(text: &str) -> Result<ServerConfig, ConfigError> {
        let text = text.replace("s3.", "rsm.config.storage.s3.");
        let text = text.replace("aws.", "rsm.config.storage.aws.");
        let mut pairs = vec![(ENABLE, "true"), ("log.dirs", "/data")];
        pairs.extend(text.split(' ').filter_map(|pair| pair.split_once('=')));
        ServerConfig::of(&pairs)
    }

    #[test]
    fn store_settings_are_accepted_under_both_names() {
        for text in ["milena.tier.directory", "rsm.config.storage.root"] {
            let config = load(&format!("{text}=/tier rsm.config.key.prefix=a/b/")).unwrap();
            let Some(StoreConfig::Directory(root)) = config.object_store() else {
                panic!("{text} configures a directory");
            };
            assert_eq!(root, Path::new("/tier/a/b"));
        }
        let s3 = "s3.bucket.name=b s3.region=r aws.access.key.id=hush aws.secret.access.key=hush";
        let config = load(s3).unwrap();
        assert!(matches!(config.object_store(), Some(StoreConfig::Cloud(_))));
        assert!(config.values.listing().all(|line| !line.contains("hush")));
        assert!(ServerConfig::of(&[]).unwrap().object_store().is_none());
    }

    #[test]
    fn invalid_store_settings_are_rejected_with_a_remedy() {
        let keys = "aws.access.key.id=k aws.secret.access.key=hush";
        let messages: String = [
            "",
            "milena.tier.directory=/data/tier",
            "milena.tier.directory=/tier s3.bucket.name=b",
            "milena.tier.directory=/tier rsm.config.key.prefix=../x",
            "milena.tier.directory=/tier rsm.config.storage.backend.class=x.S3Storage",
            "s3.bucket.name=b/path",
            "s3.bucket.name=b",
            "s3.bucket.name=b s3.region=r",
            "s3.bucket.name=b s3.region=r aws.credentials.provider.class=x.DefaultCredentialsProvider",
            &format!("s3.bucket.name=b s3.region=r {keys} milena.tier.credentials=environment"),
            &format!("s3.bucket.name=b {keys} s3.endpoint.url=http://user:hush@localhost"),
            "rsm.config.storage.gcs.bucket.name=b",
            "rsm.config.storage.azure.container.name=c rsm.config.storage.azure.account.name=a",
        ]
        .map(|text| format!("{}\n", load(text).unwrap_err()))
        .concat()
        .replace("rsm.config.storage.", "")
        .replace("remote.log.storage.system.enable=true, but ", "");
        expect![[r#"
            no object store is configured; set milena.tier.directory to a directory, or set s3.bucket.name, gcs.bucket.name or azure.container.name
            milena.tier.directory overlaps the log directory /data; choose a separate directory
            milena.tier.directory and s3.bucket.name are both set; remove one of them
            rsm.config.key.prefix is invalid; use names of letters, digits and -_.=, separated by /
            backend.class=x.S3Storage does not match milena.tier.directory; remove the class
            s3.bucket.name is not a bucket name; set only the name, and put a path in rsm.config.key.prefix
            s3.region is not set; set it, or set s3.endpoint.url for a compatible server
            the S3 bucket has no source of credentials; set both aws.access.key.id and aws.secret.access.key, or only milena.tier.credentials (environment, web-identity, container or instance)
            the S3 bucket has no source of credentials; set both aws.access.key.id and aws.secret.access.key, or only milena.tier.credentials (environment, web-identity, container or instance)
            aws.access.key.id conflicts with milena.tier.credentials or aws.credentials.provider.class; remove one of them
            s3.endpoint.url is not of the form http://HOST:PORT or https://HOST:PORT; correct it
            the bucket needs one source of credentials; set gcs.credentials.json, gcs.credentials.path or milena.tier.credentials (environment or instance)
            the container needs one source of credentials; set azure.account.key, azure.sas.token or milena.tier.credentials (web-identity or instance)
        "#]]
        .assert_eq(&messages);
    }
}
