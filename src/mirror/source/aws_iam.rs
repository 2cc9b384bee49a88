//! Logs in to Amazon MSK with an IAM identity, from the properties that AWS gives for Java clients.
//!
//! Each connection signs a new token. The connector replaces a connection before its session ends,
//! so none reauthenticates.

use std::sync::Arc;

use super::Outside;
use crate::MirrorError;
use crate::node::some_of;
use milena_net::tls::{TlsNetwork, TlsSettings};
use milena_net::{Network, SaslNetwork, TokenSource};
use milena_security::sasl::{AwsKeys, ClientLogin, Jaas, Mechanism};
use milena_tier::AwsIdentity;
use milena_wire::model::mirror::Properties;

const CREDENTIALS: &str = "aws.credentials";

pub(super) fn is_requested(properties: &Properties) -> bool {
    let handler = properties.get("sasl.login.callback.handler.class");
    properties.get("sasl.mechanism") == Some("AWS_MSK_IAM")
        || handler.is_some_and(|class| class.ends_with(".IAMOAuthBearerLoginCallbackHandler"))
}

/// Names the options of AWS's login module that select an identity, which a mirror does not support.
pub(super) fn ignored_options(properties: &Properties) -> Option<String> {
    let jaas = Jaas::parse(properties.get("sasl.jaas.config")?).ok()?;
    let names = jaas.options.keys();
    let names =
        some_of(names.filter(|name| name.starts_with("awsRole") || *name == "awsProfileName"));
    (is_requested(properties) && !names.is_empty()).then(|| {
        format!(
            "sasl.jaas.config has {names}, but a mirror assumes no role and reads no profile; it logs in with aws.access.key.id or {CREDENTIALS}"
        )
    })
}

/// Returns the network whose connections are encrypted and logged in.
pub(super) fn network(
    outside: &Outside,
    properties: &Properties,
) -> Result<Arc<dyn Network>, MirrorError> {
    let invalid = |error: &dyn std::fmt::Display| MirrorError::Invalid(error.to_string());
    let protocol = properties.get("security.protocol").unwrap_or_default();
    if !protocol.eq_ignore_ascii_case("SASL_SSL") {
        return Err(invalid(&"IAM needs security.protocol=SASL_SSL"));
    }
    let tls = TlsSettings::read(|key| properties.0.get(key).cloned());
    let tls = tls.and_then(|tls| TlsNetwork::new(Arc::clone(&outside.network), tls));
    let login = ClientLogin::new(Mechanism::OauthBearer, "an AWS identity", "", false);
    let tls = Arc::new(tls.map_err(|error| invalid(&error))?);
    let network = SaslNetwork::over(tls, login, Arc::clone(&outside.random));
    Ok(Arc::new(
        network.with_token_source(tokens(outside, properties)?),
    ))
}

fn tokens(outside: &Outside, properties: &Properties) -> Result<TokenSource, MirrorError> {
    let region = region(properties).ok_or_else(|| {
        MirrorError::Invalid("IAM needs aws.region, such as eu-west-1".to_owned())
    })?;
    let clock = outside.clock;
    let key = |name| properties.get(name).map(str::to_owned);
    if let (Some(key_id), Some(secret)) = (key("aws.access.key.id"), key("aws.secret.access.key")) {
        let keys = AwsKeys {
            key_id,
            secret,
            session_token: key("aws.session.token"),
        };
        return Ok(Arc::new(move || {
            Box::pin(std::future::ready(
                Ok(keys.msk_token(&region, clock.wall())),
            ))
        }));
    }
    let source = properties.get(CREDENTIALS).unwrap_or_default();
    if !outside.aws_credentials.iter().any(|it| it == source) {
        let ignored = ignored_options(properties).map(|warning| format!("; {warning}"));
        return Err(MirrorError::Invalid(format!(
            "IAM needs aws.access.key.id and aws.secret.access.key, or {CREDENTIALS} with a source ({}) that the brokers list in milena.mirror.aws.credentials{}",
            AwsIdentity::SOURCES.join(", "),
            ignored.unwrap_or_default()
        )));
    }
    let variables = |name: &str| std::env::var(name).ok();
    let identity = AwsIdentity::new(source, &region, Arc::clone(&outside.network), &variables);
    let identity = identity.map_err(|error| {
        MirrorError::Invalid(
            error
                .to_string()
                .replace("milena.tier.credentials", CREDENTIALS),
        )
    })?;
    Ok(Arc::new(move || {
        let identity = identity.clone();
        let region = region.clone();
        Box::pin(async move { Ok(identity.keys().await?.msk_token(&region, clock.wall())) })
    }))
}

/// Returns `aws.region`, or the region in a name such as `b-1.x.c2.kafka.eu-west-1.amazonaws.com`.
fn region(properties: &Properties) -> Option<String> {
    let in_address = || {
        let (host, _) = properties
            .get("bootstrap.servers")?
            .split_once(".amazonaws.com")?;
        host.rsplit('.').next()
    };
    let region = properties.get("aws.region").or_else(in_address)?;
    // It becomes part of the name of the token service.
    let is_valid = region
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || it == b'-');
    is_valid.then(|| region.to_owned())
}
