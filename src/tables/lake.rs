//! Opens a warehouse and its catalog from their settings.
//!
//! Invariants: no message contains the value of a setting, and no cloud's metadata service is contacted
//! unless `milena.tier.credentials` asks for that.

use std::path::{Component, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use crate::catalog::{Catalog, RestCatalog};
use crate::error::{Result, TableError};
use crate::warehouse::Warehouse;
use milena_net::Network;
use milena_net::connector::Random;
use milena_net::http_client::HttpClient;
use milena_net::tls::TlsSettings;
use milena_settings::keys::broker_table;
use milena_settings::properties::{HIDDEN_KEY, is_safe_to_show, suggest};
use milena_storage::disk::SystemDisk;
use milena_tier::{Blocking, CloudStore, DirectoryStore, StoreConfig};
use milena_wire::model::Timestamp;

/// The keys of a REST catalog. `type` and `io-impl` have no effect, but Iceberg's clients need them.
const CATALOG_KEYS: [&str; 9] = [
    "uri",
    "warehouse",
    "namespace",
    "token",
    "credential",
    "scope",
    "oauth2-server-uri",
    "type",
    "io-impl",
];
/// The names that Iceberg's clients have for the keys of a store, after `rsm.config.storage.`.
const STORE_KEYS: [(&str, &str); 11] = [
    ("s3.endpoint", "s3.endpoint.url"),
    ("s3.region", "s3.region"),
    ("client.region", "s3.region"),
    ("s3.path-style-access", "s3.path.style.access.enabled"),
    ("s3.access-key-id", "aws.access.key.id"),
    ("s3.secret-access-key", "aws.secret.access.key"),
    ("gcs.service.host", "gcs.endpoint.url"),
    ("gcs.credentials-file", "gcs.credentials.path"),
    ("adls.endpoint", "azure.endpoint.url"),
    ("adls.account-key", "azure.account.key"),
    ("adls.sas-token", "azure.sas.token"),
];
const SESSION_TOKEN: &str = "s3.session-token";
const STORAGE: &str = "rsm.config.storage.";
const CREDENTIALS: &str = "milena.tier.credentials";

/// The network, the threads for files, the clock and the randomness.
pub struct Outside {
    pub network: Arc<dyn Network>,
    pub blocking: Blocking,
    pub now: Rc<dyn Fn() -> Timestamp>,
    pub random: Random,
}

const FILE_SCHEME: &str = "file://";

/// Where tables are.
pub struct Lake {
    pub(crate) warehouse: Warehouse,
    pub(crate) catalog: Catalog,
    pub(crate) outside: Outside,
}

fn invalid(error: impl ToString) -> TableError {
    TableError::Invalid(error.to_string())
}

impl Lake {
    /// Contacts no server. `may_create` permits creating a directory. Requires a `LocalSet`.
    ///
    /// # Errors
    /// Fails if the location or a property is invalid.
    pub async fn open(
        location: &str,
        properties: &[(String, String)],
        outside: Outside,
        may_create: bool,
    ) -> Result<Lake> {
        check_keys(properties)?;
        let value = |key: &str| {
            Some(
                properties
                    .iter()
                    .rfind(|(name, _)| name == key)?
                    .1
                    .trim()
                    .to_owned(),
            )
        };
        let catalog = match value("uri") {
            Some(uri) => {
                let tls = TlsSettings::read(value).map_err(invalid)?;
                let http = HttpClient {
                    network: Arc::clone(&outside.network),
                    tls,
                };
                Catalog::Rest(Box::new(RestCatalog::new(http, &uri, &value)))
            }
            None => match CATALOG_KEYS[1..7].iter().find(|key| value(key).is_some()) {
                Some(key) => {
                    return Err(invalid(format_args!(
                        "`{key}` is a setting of a REST catalog, and needs its `uri`"
                    )));
                }
                None => Catalog::Warehouse,
            },
        };
        let path = location.strip_prefix(FILE_SCHEME).unwrap_or(location);
        let mut warehouse = if path.contains(":/") {
            open_bucket(path, &value, &outside)?
        } else {
            open_directory(path.into(), &outside.blocking, may_create).await?
        };
        // Some engines read only tables whose paths have a scheme.
        if location.starts_with(FILE_SCHEME) && warehouse.url.starts_with('/') {
            warehouse.url.insert_str(0, FILE_SCHEME);
        }
        Ok(Lake {
            warehouse,
            catalog,
            outside,
        })
    }
}

/// Rejects unknown keys. A misspelt `uri` would otherwise create tables that no catalog knows.
fn check_keys(properties: &[(String, String)]) -> Result<()> {
    let names = || {
        CATALOG_KEYS
            .into_iter()
            .chain(STORE_KEYS.map(|(name, _)| name))
            .chain([SESSION_TOKEN])
    };
    let broker = broker_table();
    for (key, value) in properties {
        let is_of_broker = [STORAGE, "milena.tier.", "ssl."]
            .iter()
            .any(|prefix| key.starts_with(prefix))
            && broker.get(key).is_some();
        if !is_of_broker && names().all(|name| name != key) {
            let shown = if is_safe_to_show(key, value) {
                format!("the unknown key {key}")
            } else {
                HIDDEN_KEY.to_owned()
            };
            let hint = suggest::nearest(key, names()).map(|name| format!("; did you mean {name}?"));
            return Err(invalid(format_args!(
                "the settings of the lake have {shown}{}",
                hint.unwrap_or_default()
            )));
        }
    }
    Ok(())
}

async fn open_directory(path: PathBuf, blocking: &Blocking, may_create: bool) -> Result<Warehouse> {
    let resolve = move || {
        let created = if may_create {
            std::fs::create_dir_all(&path)
        } else {
            Ok(())
        };
        // Each machine may resolve the links in the path of a shared directory differently.
        let is_plain =
            path.is_absolute() && path.components().all(|part| part != Component::ParentDir);
        let resolved = created.and_then(|()| std::fs::canonicalize(&path));
        let root = resolved.map(|resolved| {
            if is_plain {
                path.components().collect()
            } else {
                resolved
            }
        });
        root.map_err(|error| {
            invalid(format_args!(
                "cannot use the warehouse {}: {error}",
                path.display()
            ))
        })
    };
    let root = blocking.run(resolve).await??;
    let url = root
        .to_str()
        .ok_or_else(|| invalid("the path of the warehouse is not UTF-8"))?
        .to_owned();
    Ok(Warehouse::new(
        Arc::new(DirectoryStore::new(
            Arc::new(SystemDisk),
            root,
            blocking.clone(),
        )),
        &url,
    ))
}

/// Returns the keys that select a bucket, without [`STORAGE`].
fn bucket_keys<'a>(scheme: &str, authority: &'a str) -> Result<Vec<(&'static str, &'a str)>> {
    let azure = authority
        .split_once('@')
        .and_then(|(container, host)| Some((container, host.split_once('.')?.0)));
    match (scheme, azure) {
        ("s3" | "s3a", _) => Ok(vec![("s3.bucket.name", authority)]),
        ("gs", _) => Ok(vec![("gcs.bucket.name", authority)]),
        ("abfs" | "abfss", Some((container, account))) => Ok(vec![
            ("azure.container.name", container),
            ("azure.account.name", account),
        ]),
        _ => Err(invalid(
            "the warehouse must be a directory, s3://BUCKET/PATH, gs://BUCKET/PATH or abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PATH",
        )),
    }
}

fn open_bucket(
    url: &str,
    value: &dyn Fn(&str) -> Option<String>,
    outside: &Outside,
) -> Result<Warehouse> {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let (authority, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let bucket = bucket_keys(scheme, authority)?;
    // Only the credentials of the environment can have a token.
    let has_token = value(SESSION_TOKEN).is_some();
    let variable = |name: &str| match name {
        "AWS_ACCESS_KEY_ID" if has_token => value("s3.access-key-id"),
        "AWS_SECRET_ACCESS_KEY" if has_token => value("s3.secret-access-key"),
        "AWS_SESSION_TOKEN" if has_token => value(SESSION_TOKEN),
        _ => std::env::var(name).ok().filter(|text| !text.is_empty()),
    };
    let value = |key: &str| {
        value(key)
            .filter(|_| !has_token || !["s3.access-key-id", "s3.secret-access-key"].contains(&key))
    };
    let has_credentials = STORE_KEYS[4..].iter().any(|(name, key)| {
        !key.ends_with(".url")
            && (value(name).is_some() || value(&format!("{STORAGE}{key}")).is_some())
    });
    let defaults = broker_table();
    let setting = |key: &str| {
        let short = key.strip_prefix(STORAGE).unwrap_or_default();
        let own = bucket
            .iter()
            .find(|(name, _)| *name == short)
            .map(|(_, name)| (*name).to_owned());
        let mut aliases = STORE_KEYS.iter().filter(|(_, name)| *name == short);
        own.or_else(|| aliases.find_map(|(alias, _)| value(alias)))
            .or_else(|| value(key))
            .or_else(|| match (key, short) {
                ("rsm.config.key.prefix", _) => Some(prefix.to_owned()),
                (CREDENTIALS, _) if !has_credentials => {
                    let name = if scheme == "gs" {
                        "GOOGLE_APPLICATION_CREDENTIALS"
                    } else {
                        "AWS_ACCESS_KEY_ID"
                    };
                    variable(name)
                        .filter(|_| !scheme.starts_with("abfs"))
                        .map(|_| "environment".to_owned())
                }
                (_, "s3.region") => {
                    variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"))
                }
                (_, "s3.endpoint.url") => variable("AWS_ENDPOINT_URL"),
                _ => Some(defaults.get(key)?.default?.to_owned()),
            })
    };
    let StoreConfig::Cloud(cloud) = StoreConfig::read(&setting).map_err(with_iceberg_names)? else {
        return Err(invalid("the warehouse has no bucket"));
    };
    let spawn = Arc::new(|task| drop(milena_net::spawn(task)));
    let store = CloudStore::new(&cloud, Arc::clone(&outside.network), &variable, spawn)
        .map_err(with_iceberg_names)?;
    Ok(Warehouse::new(Arc::new(store), url))
}

/// Rewrites a message about the keys of tiered storage.
fn with_iceberg_names(error: impl ToString) -> TableError {
    let own = [
        ("the warehouse's bucket", "s3.bucket.name"),
        ("the warehouse's bucket", "gcs.bucket.name"),
    ];
    let message = error
        .to_string()
        .replace("rsm.config.key.prefix", "the warehouse's path");
    invalid(
        STORE_KEYS
            .iter()
            .chain(&own)
            .fold(message, |message, (name, key)| {
                message.replace(&format!("{STORAGE}{key}"), name)
            }),
    )
}
