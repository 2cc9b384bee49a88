//! Builds the `object_store` client for S3, Google Cloud Storage or Azure.
//!
//! A builder without credentials falls back to the cloud's metadata service, so every source other
//! than `instance` either sets credentials or fails.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::client::HttpClient;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{BackoffConfig, RetryConfig};

use milena_net::tls::TlsNetwork;
use milena_net::{Network, SystemNetwork};

use super::config::{
    AzureCredentials, CloudConfig, GcsCredentials, InvalidStore, S3Credentials, S3Settings, Service,
};
use super::google_instance::InstanceTokens;
use super::http::ConnectionPool;

const ATTEMPTS: u32 = 3;

pub(super) type Client = Arc<dyn object_store::ObjectStore>;

/// Looks up an environment variable.
pub type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

impl CloudConfig {
    /// Checks that the credentials and the truststore are usable. It opens no connection.
    pub fn check(&self, variables: Variables<'_>) -> Result<(), InvalidStore> {
        TlsNetwork::check(self.tls.clone())
            .map_err(|error| InvalidStore(format!("milena.tier.ssl.* is unusable: {error}")))?;
        build(self, Arc::new(SystemNetwork), variables).map(drop)
    }
}

pub(super) fn build(
    config: &CloudConfig,
    network: Arc<dyn Network>,
    variables: Variables<'_>,
) -> Result<Client, InvalidStore> {
    let pool = ConnectionPool::new(
        network,
        (config.proxy.clone(), config.tls.clone()),
        config.timeout / ATTEMPTS,
    );
    let retry = RetryConfig {
        backoff: BackoffConfig {
            init_backoff: Duration::from_millis(50),
            max_backoff: Duration::from_secs(1),
            base: 4.0,
        },
        max_retries: ATTEMPTS as usize - 1,
        retry_timeout: config.timeout,
    };
    let invalid = |error| InvalidStore(format!("the object store settings are invalid: {error}"));
    Ok(match &config.service {
        Service::S3(settings) => {
            let builder = s3(config, settings);
            let builder = with_s3_credentials(builder, &settings.credentials, variables)?;
            let builder = builder.with_http_connector(pool).with_retry(retry);
            Arc::new(builder.build().map_err(invalid)?)
        }
        Service::Gcs(credentials) => {
            let builder = gcs(config, credentials, &pool, variables)?;
            let builder = builder.with_http_connector(pool).with_retry(retry);
            Arc::new(builder.build().map_err(invalid)?)
        }
        Service::Azure {
            account,
            credentials,
        } => {
            let builder = azure(config, account, credentials, variables)?;
            let builder = builder.with_http_connector(pool).with_retry(retry);
            Arc::new(builder.build().map_err(invalid)?)
        }
    })
}

fn s3(config: &CloudConfig, settings: &S3Settings) -> AmazonS3Builder {
    let is_path_style = settings.is_path_style;
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&config.bucket)
        .with_region(&settings.region)
        .with_virtual_hosted_style_request(!is_path_style);
    if settings.sends_checksums {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    if let Some(key) = &settings.kms_key {
        builder = builder.with_sse_kms_encryption(key);
    }
    if let Some(endpoint) = &settings.sts_endpoint {
        builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, endpoint);
    }
    match &config.endpoint {
        Some(endpoint) if is_path_style => builder.with_endpoint(endpoint),
        Some(endpoint) => {
            builder.with_endpoint(endpoint.replacen("://", &format!("://{}.", config.bucket), 1))
        }
        None => builder,
    }
}

pub(super) fn with_s3_credentials(
    mut builder: AmazonS3Builder,
    credentials: &S3Credentials,
    variables: Variables<'_>,
) -> Result<AmazonS3Builder, InvalidStore> {
    use AmazonS3ConfigKey as Key;
    const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
    let variable = |name: &str| variables(name).filter(|value| !value.is_empty());
    let required: &[(&str, Key)] = match credentials {
        S3Credentials::Static { key_id, secret } => {
            builder = builder
                .with_access_key_id(key_id)
                .with_secret_access_key(secret);
            &[]
        }
        S3Credentials::Environment => {
            if let Some(token) = variable("AWS_SESSION_TOKEN") {
                builder = builder.with_token(token.trim());
            }
            &[
                ("AWS_ACCESS_KEY_ID", Key::AccessKeyId),
                ("AWS_SECRET_ACCESS_KEY", Key::SecretAccessKey),
            ]
        }
        S3Credentials::WebIdentity => &[
            ("AWS_WEB_IDENTITY_TOKEN_FILE", Key::WebIdentityTokenFile),
            ("AWS_ROLE_ARN", Key::RoleArn),
        ],
        S3Credentials::Container if variable(RELATIVE_URI).is_some() => {
            &[(RELATIVE_URI, Key::ContainerCredentialsRelativeUri)]
        }
        S3Credentials::Container => &[
            (
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                Key::ContainerCredentialsFullUri,
            ),
            (
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
                Key::ContainerAuthorizationTokenFile,
            ),
        ],
        S3Credentials::Instance => &[],
    };
    for (name, key) in required {
        builder = builder.with_config(*key, required_variable(variables, name)?);
    }
    Ok(builder)
}

fn required_variable(variables: Variables<'_>, name: &str) -> Result<String, InvalidStore> {
    let value = variables(name).map(|value| value.trim().to_owned());
    value.filter(|value| !value.is_empty()).ok_or_else(|| {
        InvalidStore(format!(
            "the source in milena.tier.credentials needs the environment variable {name}; \
             set it, or choose another source"
        ))
    })
}

fn gcs(
    config: &CloudConfig,
    credentials: &GcsCredentials,
    pool: &ConnectionPool,
    variables: Variables<'_>,
) -> Result<GoogleCloudStorageBuilder, InvalidStore> {
    let mut builder = GoogleCloudStorageBuilder::new().with_bucket_name(&config.bucket);
    if let Some(endpoint) = &config.endpoint {
        builder = builder.with_base_url(endpoint);
    }
    let named = required_variable(variables, "GOOGLE_APPLICATION_CREDENTIALS");
    Ok(match (credentials, named) {
        (GcsCredentials::Json(json), _) => builder.with_service_account_key(json),
        (GcsCredentials::File(path), _) => builder.with_service_account_path(path),
        (GcsCredentials::Instance, _) => {
            let names = ["GCE_METADATA_HOST", "GCE_METADATA_ROOT", "GCE_METADATA_IP"];
            let host = names.into_iter().find_map(variables);
            let tokens = InstanceTokens::new(HttpClient::new(pool.clone()), host.as_deref());
            builder.with_credentials(Arc::new(tokens))
        }
        (GcsCredentials::Default, Err(_)) => builder,
        (GcsCredentials::Environment | GcsCredentials::Default, path) => {
            builder.with_application_credentials(path?)
        }
    })
}

fn azure(
    config: &CloudConfig,
    account: &str,
    credentials: &AzureCredentials,
    variables: Variables<'_>,
) -> Result<MicrosoftAzureBuilder, InvalidStore> {
    let mut builder = MicrosoftAzureBuilder::new()
        .with_account(account)
        .with_container_name(&config.bucket);
    if let Some(endpoint) = &config.endpoint {
        builder = builder.with_endpoint(endpoint.clone());
    }
    let variable = |name| required_variable(variables, name);
    Ok(match credentials {
        AzureCredentials::WorkloadIdentity => {
            if let Ok(host) = variable("AZURE_AUTHORITY_HOST") {
                builder = builder.with_authority_host(host.trim_end_matches('/'));
            }
            builder
                .with_credential_type("workload_identity")
                .with_client_id(variable("AZURE_CLIENT_ID")?)
                .with_tenant_id(variable("AZURE_TENANT_ID")?)
                .with_federated_token_file(variable("AZURE_FEDERATED_TOKEN_FILE")?)
        }
        AzureCredentials::AccountKey(key) => builder
            .with_credential_type("access_key")
            .with_access_key(key),
        AzureCredentials::SasToken(token) => builder
            .with_credential_type("sas_token")
            .with_config(AzureConfigKey::SasKey, token),
        AzureCredentials::Instance => {
            if let Ok(id) = variable("AZURE_CLIENT_ID") {
                builder = builder.with_client_id(id);
            }
            if let Ok(endpoint) = variable("IDENTITY_ENDPOINT") {
                builder = builder.with_msi_endpoint(endpoint);
            }
            builder.with_credential_type("managed_identity")
        }
    })
}
