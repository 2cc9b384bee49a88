//! Finds the AWS credentials of this process in the same ways as for a bucket, for other services.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AwsCredentialProvider};

use super::cloud_client::{Variables, with_s3_credentials};
use super::config::{InvalidStore, S3Credentials};
use super::http::ConnectionPool;
use milena_net::Network;
use milena_net::tls::TlsSettings;
use milena_security::sasl::AwsKeys;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Provides credentials, and renews temporary ones before they expire.
#[derive(Clone)]
pub struct AwsIdentity(AwsCredentialProvider);

impl AwsIdentity {
    /// The names of the sources of credentials.
    pub const SOURCES: [&str; 4] = ["environment", "web-identity", "container", "instance"];

    /// Uses one of the [`SOURCES`](Self::SOURCES). It opens no connection.
    ///
    /// # Errors
    /// If the source is unknown, or needs a variable that is not set.
    pub fn new(
        source: &str,
        region: &str,
        network: Arc<dyn Network>,
        variables: Variables<'_>,
    ) -> Result<AwsIdentity, InvalidStore> {
        let invalid = |error: &dyn std::fmt::Display| InvalidStore(error.to_string());
        let credentials = match source {
            "environment" => S3Credentials::Environment,
            "web-identity" => S3Credentials::WebIdentity,
            "container" => S3Credentials::Container,
            "instance" => S3Credentials::Instance,
            _ => return Err(invalid(&"the source of AWS credentials is unknown")),
        };
        let tls = TlsSettings::read(|_| None).map_err(|error| invalid(&error))?;
        let pool = ConnectionPool::new(network, (None, tls), REQUEST_TIMEOUT);
        let builder = AmazonS3Builder::new()
            .with_bucket_name("unused")
            .with_region(region)
            .with_http_connector(pool);
        let store = with_s3_credentials(builder, &credentials, variables)?.build();
        let store = store.map_err(|error| invalid(&error))?;
        Ok(AwsIdentity(Arc::clone(store.credentials())))
    }

    /// Returns the current credentials.
    ///
    /// # Errors
    /// If the service that issues them fails.
    pub async fn keys(&self) -> std::io::Result<AwsKeys> {
        let found = self
            .0
            .get_credential()
            .await
            .map_err(std::io::Error::other)?;
        Ok(AwsKeys {
            key_id: found.key_id.clone(),
            secret: found.secret_key.clone(),
            session_token: found.token.clone(),
        })
    }
}
