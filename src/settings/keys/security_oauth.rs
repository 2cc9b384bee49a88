//! Keys of the SASL mechanism OAUTHBEARER.
//!
//! Listeners validate tokens, and nodes request them with the client credentials grant. Assertions are not supported.

use super::entry::{MILENA_SPECIFIC, NO_OAUTH, boolean, int, list, long, password, string, unset};
use crate::config_key::{ConfigKey, ConfigType};

pub(super) const KEYS: &[ConfigKey] = &[
    unset("sasl.oauthbearer.token.endpoint.url", ConfigType::String)
        .doc("The URL of the token endpoint from which this node requests its own token. Set it if nodes authenticate to each other with OAUTHBEARER."),
    unset("sasl.oauthbearer.jwks.endpoint.url", ConfigType::String)
        .doc("The URL of the issuer's JSON Web Key Set (JWKS), whose keys verify the signatures of tokens."),
    long("sasl.oauthbearer.jwks.endpoint.refresh.ms", "3600000")
        .doc("How often the JWKS is reloaded, in milliseconds."),
    long("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", "100")
        .doc("The initial backoff between attempts to load the JWKS, in milliseconds."),
    long(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
        "10000",
    )
    .doc("The maximum backoff between attempts to load the JWKS, in milliseconds."),
    list("sasl.oauthbearer.expected.audience", "")
        .doc("The accepted audiences, comma-separated. A token's `aud` claim must contain one of them."),
    unset("sasl.oauthbearer.expected.issuer", ConfigType::String)
        .doc("The value that a token's `iss` claim must have."),
    boolean("sasl.oauthbearer.allow.unverified.audience", "false")
        .doc("Whether tokens may be accepted without a check of their audience. Unsafe: set `sasl.oauthbearer.expected.audience` instead."),
    boolean("sasl.oauthbearer.allow.unverified.issuer", "false")
        .doc("Whether tokens may be accepted without a check of their issuer. Unsafe: set `sasl.oauthbearer.expected.issuer` instead."),
    int("sasl.oauthbearer.clock.skew.seconds", "30")
        .doc("The tolerated difference between the clocks of the issuer and the broker, in seconds."),
    string("sasl.oauthbearer.scope.claim.name", "scope")
        .doc("The name of the claim that contains a token's scope."),
    string("sasl.oauthbearer.sub.claim.name", "sub")
        .doc("The name of the claim that contains the user name. Change it if the issuer does not put the user name in `sub`."),
    list("milena.oauth.required.claims", "")
        .doc("The claims that every token must have, as `CLAIM=VALUE`, comma-separated, such as `hd=example.com,email_verified=true`. It can be set for one listener.")
        .deviates(MILENA_SPECIFIC),
    unset("milena.oauth.groups.claim", ConfigType::String)
        .doc("The claim whose values ACLs for `Group:NAME` match, such as `groups` or `realm_access.roles`. It can be set for one listener.")
        .deviates(MILENA_SPECIFIC),
    unset("sasl.oauthbearer.scope", ConfigType::String)
        .doc("The scope of this node's token request."),
    unset(
        "sasl.oauthbearer.client.credentials.client.id",
        ConfigType::String,
    )
    .doc("The client id of this node's token request."),
    password("sasl.oauthbearer.client.credentials.client.secret")
        .doc("The client secret of this node's token request."),
    unset("sasl.oauthbearer.jwt.retriever.class", ConfigType::Class)
        .one_of(&[
            "",
            "org.apache.kafka.common.security.oauthbearer.ClientCredentialsJwtRetriever",
            "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever",
        ])
        .doc("The class that requests tokens.")
        .deviates(OWN_CLASS),
    unset("sasl.oauthbearer.jwt.validator.class", ConfigType::Class)
        .one_of(&[
            "",
            "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
            "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
        ])
        .doc("The class that validates tokens.")
        .deviates(OWN_CLASS),
    unset("sasl.oauthbearer.assertion.file", ConfigType::String)
        .doc("In Kafka, a file with a pre-generated JWT assertion for token requests.")
        .deviates(NO_OAUTH),
    unset(
        "sasl.oauthbearer.assertion.template.file",
        ConfigType::String,
    )
    .doc("In Kafka, a file with the fixed headers and claims of an assertion.")
    .deviates(NO_OAUTH),
    unset(
        "sasl.oauthbearer.assertion.private.key.file",
        ConfigType::String,
    )
    .doc("In Kafka, a file with the private key that signs assertions.")
    .deviates(NO_OAUTH),
    password("sasl.oauthbearer.assertion.private.key.passphrase")
        .doc("In Kafka, the passphrase of the private key that signs assertions.")
        .deviates(NO_OAUTH),
    string("sasl.oauthbearer.assertion.algorithm", "RS256")
        .one_of(&["RS256", "ES256", "rs256", "es256"])
        .doc("In Kafka, the algorithm that signs assertions.")
        .deviates(NO_OAUTH),
    unset("sasl.oauthbearer.assertion.claim.aud", ConfigType::String)
        .doc("In Kafka, the `aud` claim of an assertion.")
        .deviates(NO_OAUTH),
    unset("sasl.oauthbearer.assertion.claim.iss", ConfigType::String)
        .doc("In Kafka, the `iss` claim of an assertion.")
        .deviates(NO_OAUTH),
    unset("sasl.oauthbearer.assertion.claim.sub", ConfigType::String)
        .doc("In Kafka, the `sub` claim of an assertion.")
        .deviates(NO_OAUTH),
    int("sasl.oauthbearer.assertion.claim.exp.seconds", "300")
        .between(0, 86_400)
        .doc("In Kafka, how long an assertion is valid, in seconds.")
        .deviates(NO_OAUTH),
    int("sasl.oauthbearer.assertion.claim.nbf.seconds", "60")
        .between(0, 3600)
        .doc("In Kafka, how far in the past the validity of an assertion starts, in seconds.")
        .deviates(NO_OAUTH),
    boolean("sasl.oauthbearer.assertion.claim.jti.include", "false")
        .doc("In Kafka, whether an assertion has a unique `jti` claim.")
        .deviates(NO_OAUTH),
];

const OWN_CLASS: &str =
    "Other classes cannot be loaded. Defaults to null; Kafka's default names its built-in class.";
