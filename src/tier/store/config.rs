//! Reads the store settings of a broker. The `rsm.config.*` keys are those of Aiven's plugin.
//!
//! Invariant: a [`StoreConfig`] names its source of credentials. There is no fallback, so a broker
//! contacts a cloud's metadata service only if it is configured to.

use std::path::PathBuf;
use std::time::Duration;

use hyper::Uri;

use milena_net::tls::TlsSettings;

const DIRECTORY: &str = "milena.tier.directory";
const CREDENTIALS: &str = "milena.tier.credentials";
const BACKEND_CLASS: &str = "rsm.config.storage.backend.class";
const KEY_PREFIX: &str = "rsm.config.key.prefix";
const S3_BUCKET: &str = "rsm.config.storage.s3.bucket.name";
const S3_REGION: &str = "rsm.config.storage.s3.region";
const S3_ENDPOINT: &str = "rsm.config.storage.s3.endpoint.url";
const S3_PATH_STYLE: &str = "rsm.config.storage.s3.path.style.access.enabled";
const AWS_KEY_ID: &str = "rsm.config.storage.aws.access.key.id";
const AWS_SECRET: &str = "rsm.config.storage.aws.secret.access.key";
const AWS_PROVIDER: &str = "rsm.config.storage.aws.credentials.provider.class";
const AWS_CHECKSUM: &str = "rsm.config.storage.aws.checksum.check.enabled";
const S3_KMS_KEY: &str = "milena.tier.s3.kms.key.id";
const S3_STS_ENDPOINT: &str = "milena.tier.s3.sts.endpoint.url";
const PROXY: &str = "milena.tier.proxy.url";
const GCS_BUCKET: &str = "rsm.config.storage.gcs.bucket.name";
const GCS_ENDPOINT: &str = "rsm.config.storage.gcs.endpoint.url";
const GCS_JSON: &str = "rsm.config.storage.gcs.credentials.json";
const GCS_PATH: &str = "rsm.config.storage.gcs.credentials.path";
const GCS_DEFAULT: &str = "rsm.config.storage.gcs.credentials.default";
const AZURE_CONTAINER: &str = "rsm.config.storage.azure.container.name";
const AZURE_ACCOUNT: &str = "rsm.config.storage.azure.account.name";
const AZURE_ENDPOINT: &str = "rsm.config.storage.azure.endpoint.url";
const AZURE_KEY: &str = "rsm.config.storage.azure.account.key";
const AZURE_SAS: &str = "rsm.config.storage.azure.sas.token";

/// The key that selects each store, and the name of its class in Aiven's plugin.
const STORES: [(&str, &str); 4] = [
    (DIRECTORY, "FileSystemStorage"),
    (S3_BUCKET, "S3Storage"),
    (GCS_BUCKET, "GcsStorage"),
    (AZURE_CONTAINER, "AzureBlobStorage"),
];

/// An invalid or incomplete store setting. The message names the key and a remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidStore(pub(super) String);

/// The location of the remote tier. It has no `Debug`, because it contains secrets.
#[derive(Clone)]
pub enum StoreConfig {
    /// A directory, including the key prefix.
    Directory(PathBuf),
    /// A bucket of a cloud service or a compatible server.
    Cloud(Box<CloudConfig>),
}

/// The settings of a bucket.
#[derive(Clone)]
pub struct CloudConfig {
    pub(super) service: Service,
    pub(super) bucket: String,
    /// The key prefix: empty, or with a trailing slash.
    pub(super) prefix: String,
    pub(super) endpoint: Option<String>,
    pub(super) tls: TlsSettings,
    /// The host and port of an HTTP proxy for `https` connections.
    pub(super) proxy: Option<(String, u16)>,
    /// How long a request, including its retries, may go without progress.
    pub(super) timeout: Duration,
}

#[derive(Clone)]
pub(super) enum Service {
    S3(S3Settings),
    Gcs(GcsCredentials),
    Azure {
        account: String,
        credentials: AzureCredentials,
    },
}

#[derive(Clone)]
pub(super) struct S3Settings {
    pub(super) region: String,
    pub(super) is_path_style: bool,
    /// Whether uploads have a checksum header, which buckets with Object Lock require.
    pub(super) sends_checksums: bool,
    pub(super) kms_key: Option<String>,
    pub(super) sts_endpoint: Option<String>,
    pub(super) credentials: S3Credentials,
}

#[derive(Clone)]
pub(super) enum S3Credentials {
    Static { key_id: String, secret: String },
    Environment,
    WebIdentity,
    Container,
    Instance,
}

#[derive(Clone)]
pub(super) enum GcsCredentials {
    Json(String),
    File(String),
    /// The file that `GOOGLE_APPLICATION_CREDENTIALS` names.
    Environment,
    /// That file if the variable is set, then the gcloud login in `$HOME`, and otherwise the instance.
    Default,
    Instance,
}

#[derive(Clone)]
pub(super) enum AzureCredentials {
    AccountKey(String),
    SasToken(String),
    WorkloadIdentity,
    Instance,
}

/// Looks up the value or default of a key.
struct Values<'a>(&'a dyn Fn(&str) -> Option<String>);

impl StoreConfig {
    /// Parses the settings. `value` returns the value or default of a key.
    pub fn read(value: &dyn Fn(&str) -> Option<String>) -> Result<StoreConfig, InvalidStore> {
        let values = Values(value);
        let (key, name) = values.selected_store()?;
        let prefix = values.prefix()?;
        if key == DIRECTORY {
            let root = PathBuf::from(name).join(prefix).components().collect();
            return Ok(StoreConfig::Directory(root));
        }
        let is_valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        if !name.chars().all(is_valid) {
            return Err(InvalidStore(format!(
                "{key} is not a bucket name; set only the name, and put a path in {KEY_PREFIX}"
            )));
        }
        let (service, endpoint) = match key {
            S3_BUCKET => (values.s3(&name)?, S3_ENDPOINT),
            GCS_BUCKET => (values.gcs()?, GCS_ENDPOINT),
            _ => (values.azure()?, AZURE_ENDPOINT),
        };
        let tls = TlsSettings::read(|key| value(&format!("milena.tier.{key}")))
            .map_err(|error| InvalidStore(format!("milena.tier.ssl.*: {error}")))?;
        let timeout = values
            .get("milena.tier.request.timeout.ms")
            .and_then(|millis| millis.parse().ok())
            .unwrap_or(60_000);
        Ok(StoreConfig::Cloud(Box::new(CloudConfig {
            service,
            bucket: name,
            prefix,
            endpoint: values.endpoint(endpoint)?,
            tls,
            proxy: values.proxy()?,
            timeout: Duration::from_millis(timeout),
        })))
    }
}

impl Values<'_> {
    /// Returns the trimmed value. An empty value counts as unset.
    fn get(&self, key: &str) -> Option<String> {
        let value = (self.0)(key)?;
        Some(value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    fn boolean(&self, key: &str) -> Option<bool> {
        self.get(key).map(|text| text.eq_ignore_ascii_case("true"))
    }

    /// Returns the key that selects the store, and its value.
    fn selected_store(&self) -> Result<(&'static str, String), InvalidStore> {
        let mut set = STORES
            .iter()
            .filter_map(|(key, class)| Some((*key, *class, self.get(key)?)));
        let Some((key, class, name)) = set.next() else {
            return Err(InvalidStore(format!(
                "no object store is configured; set {DIRECTORY} to a directory, or set \
                 {S3_BUCKET}, {GCS_BUCKET} or {AZURE_CONTAINER}"
            )));
        };
        if let Some((other, ..)) = set.next() {
            return Err(InvalidStore(format!(
                "{key} and {other} are both set; remove one of them"
            )));
        }
        match self.get(BACKEND_CLASS) {
            Some(named) if simple_name(&named) != class => Err(InvalidStore(format!(
                "{BACKEND_CLASS}={named} does not match {key}; remove the class"
            ))),
            _ => Ok((key, name)),
        }
    }

    fn prefix(&self) -> Result<String, InvalidStore> {
        let text = self.get(KEY_PREFIX).unwrap_or_default();
        let mut prefix = String::new();
        for component in text.split('/').filter(|component| !component.is_empty()) {
            let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_.=".contains(c);
            if matches!(component, "." | "..") || !component.chars().all(is_valid) {
                return Err(InvalidStore(format!(
                    "{KEY_PREFIX} is invalid; use names of letters, digits and -_.=, separated by /"
                )));
            }
            prefix.push_str(component);
            prefix.push('/');
        }
        Ok(prefix)
    }

    fn endpoint(&self, key: &str) -> Result<Option<String>, InvalidStore> {
        let Some(text) = self.get(key) else {
            return Ok(None);
        };
        let is_valid = text.parse::<Uri>().is_ok_and(|uri| {
            let authority = uri.authority().map_or("", |authority| authority.as_str());
            let host = uri.host().unwrap_or_default();
            matches!(uri.scheme_str(), Some("http" | "https"))
                && !host.is_empty()
                && (authority == host || uri.port_u16().is_some())
        });
        if !is_valid || text.contains(['@', '?', '#']) {
            // The value is not shown, because it may contain a password.
            return Err(InvalidStore(format!(
                "{key} is not of the form http://HOST:PORT or https://HOST:PORT; correct it"
            )));
        }
        Ok(Some(text.trim_end_matches('/').to_owned()))
    }

    /// Returns a value that becomes part of a host name.
    fn host_label(&self, key: &str) -> Result<Option<String>, InvalidStore> {
        match self.get(key) {
            Some(label) if !label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') => Err(
                InvalidStore(format!("{key} is invalid; use letters, digits and -")),
            ),
            label => Ok(label),
        }
    }

    fn proxy(&self) -> Result<Option<(String, u16)>, InvalidStore> {
        let Some(url) = self.endpoint(PROXY)? else {
            return Ok(None);
        };
        let uri = url
            .parse::<Uri>()
            .ok()
            .filter(|uri| uri.scheme_str() == Some("http"));
        let address = uri.and_then(|uri| {
            let host = uri.host()?.trim_matches(['[', ']']);
            Some((host.to_owned(), uri.port_u16().unwrap_or(80)))
        });
        let invalid = || {
            InvalidStore(format!(
                "{PROXY} is not of the form http://HOST:PORT; correct it"
            ))
        };
        address.map(Some).ok_or_else(invalid)
    }

    fn s3(&self, bucket: &str) -> Result<Service, InvalidStore> {
        let endpoint = self.get(S3_ENDPOINT);
        let has_endpoint = endpoint.is_some();
        // Some compatible servers reject the checksum header.
        let is_amazon = endpoint.is_none_or(|url| url.contains(".amazonaws.com"));
        let kms_key = self.get(S3_KMS_KEY);
        if kms_key
            .as_ref()
            .is_some_and(|key| !key.chars().all(|c| c.is_ascii_graphic()))
        {
            return Err(InvalidStore(format!(
                "{S3_KMS_KEY} contains a space or a special character; correct it"
            )));
        }
        let region = self
            .host_label(S3_REGION)?
            .or_else(|| has_endpoint.then(|| "us-east-1".to_owned()))
            .ok_or_else(|| {
                InvalidStore(format!(
                    "{S3_REGION} is not set; set it, or set {S3_ENDPOINT} for a compatible server"
                ))
            })?;
        // Amazon's certificate does not cover a host name with further dots.
        let needs_path_style = has_endpoint || bucket.contains('.');
        Ok(Service::S3(S3Settings {
            region,
            is_path_style: self.boolean(S3_PATH_STYLE).unwrap_or(needs_path_style),
            sends_checksums: is_amazon || self.boolean(AWS_CHECKSUM) == Some(true),
            kms_key,
            sts_endpoint: self.endpoint(S3_STS_ENDPOINT)?,
            credentials: self.s3_credentials()?,
        }))
    }

    fn s3_credentials(&self) -> Result<S3Credentials, InvalidStore> {
        let class = self.get(AWS_PROVIDER);
        let source = self.get(CREDENTIALS);
        let source = source.as_deref().or(class.as_deref().map(simple_name));
        match (source, self.get(AWS_KEY_ID), self.get(AWS_SECRET)) {
            (None | Some("static"), Some(key_id), Some(secret)) => {
                // The id is sent in an HTTP header.
                if !key_id.chars().all(|c| c.is_ascii_graphic()) {
                    return Err(InvalidStore(format!(
                        "{AWS_KEY_ID} contains a space or a special character; correct it"
                    )));
                }
                Ok(S3Credentials::Static { key_id, secret })
            }
            (Some(_), Some(_), Some(_)) => Err(InvalidStore(format!(
                "{AWS_KEY_ID} conflicts with {CREDENTIALS} or {AWS_PROVIDER}; remove one of them"
            ))),
            (Some("environment" | "EnvironmentVariableCredentialsProvider"), None, None) => {
                Ok(S3Credentials::Environment)
            }
            (Some("web-identity" | "WebIdentityTokenFileCredentialsProvider"), None, None) => {
                Ok(S3Credentials::WebIdentity)
            }
            (Some("container" | "ContainerCredentialsProvider"), None, None) => {
                Ok(S3Credentials::Container)
            }
            (Some("instance" | "InstanceProfileCredentialsProvider"), None, None) => {
                Ok(S3Credentials::Instance)
            }
            _ => Err(InvalidStore(format!(
                "the S3 bucket has no source of credentials; set both {AWS_KEY_ID} and \
                 {AWS_SECRET}, or only {CREDENTIALS} (environment, web-identity, container or \
                 instance)"
            ))),
        }
    }

    fn gcs(&self) -> Result<Service, InvalidStore> {
        let source = self.get(CREDENTIALS).or_else(|| {
            let is_default = self.boolean(GCS_DEFAULT) == Some(true);
            is_default.then(|| GCS_DEFAULT.to_owned())
        });
        let credentials = match (source.as_deref(), self.get(GCS_JSON), self.get(GCS_PATH)) {
            (None | Some("static"), Some(json), None) => GcsCredentials::Json(json),
            (None | Some("static"), None, Some(path)) => GcsCredentials::File(path),
            (Some("environment"), None, None) => GcsCredentials::Environment,
            (Some(GCS_DEFAULT), None, None) => GcsCredentials::Default,
            (Some("instance"), None, None) => GcsCredentials::Instance,
            _ => {
                return Err(InvalidStore(format!(
                    "the bucket needs one source of credentials; set {GCS_JSON}, {GCS_PATH} or \
                     {CREDENTIALS} (environment or instance)"
                )));
            }
        };
        Ok(Service::Gcs(credentials))
    }

    fn azure(&self) -> Result<Service, InvalidStore> {
        let account = self
            .host_label(AZURE_ACCOUNT)?
            .ok_or_else(|| InvalidStore(format!("{AZURE_ACCOUNT} is not set; set it")))?;
        let source = self.get(CREDENTIALS);
        let credentials = match (source.as_deref(), self.get(AZURE_KEY), self.get(AZURE_SAS)) {
            (None | Some("static"), Some(key), None) => AzureCredentials::AccountKey(key),
            (None | Some("static"), None, Some(token)) => AzureCredentials::SasToken(token),
            (Some("web-identity"), None, None) => AzureCredentials::WorkloadIdentity,
            (Some("instance"), None, None) => AzureCredentials::Instance,
            _ => {
                return Err(InvalidStore(format!(
                    "the container needs one source of credentials; set {AZURE_KEY}, {AZURE_SAS} \
                     or {CREDENTIALS} (web-identity or instance)"
                )));
            }
        };
        Ok(Service::Azure {
            account,
            credentials,
        })
    }
}

/// Returns the name of a Java class without its package.
fn simple_name(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}
