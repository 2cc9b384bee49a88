//! Keys of the SASL mechanism OAUTHBEARER.
//!
//! Listeners validate tokens, and nodes request them with the client credentials grant. Assertions are not supported.

use super::entry::{NO_OAUTH, boolean, int, list, long, password, string, unset};
use crate::model::config_key::{ConfigKey, ConfigType};

/// The keys.
pub(super) const KEYS: &[ConfigKey] = &[
    unset("sasl.oauthbearer.token.endpoint.url", ConfigType::String)
        .doc("The URL from which this node requests its token."),
    unset("sasl.oauthbearer.jwks.endpoint.url", ConfigType::String)
        .doc("Where the keys that sign tokens are found."),
    long("sasl.oauthbearer.jwks.endpoint.refresh.ms", "3600000")
        .doc("How often these keys are fetched anew."),
    long("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", "100")
        .doc("The first wait between two tries to fetch them."),
    long(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
        "10000",
    )
    .doc("The longest wait between two tries to fetch them."),
    list("sasl.oauthbearer.expected.audience", "")
        .doc("The audiences of which a token must name one."),
    unset("sasl.oauthbearer.expected.issuer", ConfigType::String)
        .doc("The issuer a token must come from."),
    boolean("sasl.oauthbearer.allow.unverified.audience", "false")
        .doc("Whether tokens are taken without a look at their audience; unsafe."),
    boolean("sasl.oauthbearer.allow.unverified.issuer", "false")
        .doc("Whether tokens are taken without a look at their issuer; unsafe."),
    int("sasl.oauthbearer.clock.skew.seconds", "30")
        .doc("How far the issuer's clock may differ from ours."),
    string("sasl.oauthbearer.scope.claim.name", "scope")
        .doc("The claim that holds a token's scope."),
    string("sasl.oauthbearer.sub.claim.name", "sub").doc("The claim that holds a token's user."),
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
        .doc("A file with a ready assertion to ask for tokens with.")
        .deviates(NO_OAUTH),
    unset(
        "sasl.oauthbearer.assertion.template.file",
        ConfigType::String,
    )
    .doc("A file with the fixed parts of an assertion.")
    .deviates(NO_OAUTH),
    unset(
        "sasl.oauthbearer.assertion.private.key.file",
        ConfigType::String,
    )
    .doc("A file with the key that signs assertions.")
    .deviates(NO_OAUTH),
    password("sasl.oauthbearer.assertion.private.key.passphrase")
        .doc("The password of that key.")
        .deviates(NO_OAUTH),
    string("sasl.oauthbearer.assertion.algorithm", "RS256")
        .one_of(&["RS256", "ES256", "rs256", "es256"])
        .doc("The algorithm assertions are signed with.")
        .deviates(NO_OAUTH),
    unset("sasl.oauthbearer.assertion.claim.aud", ConfigType::String)
        .doc("The audience named in an assertion.")
        .deviates(NO_OAUTH),
    unset("sasl.oauthbearer.assertion.claim.iss", ConfigType::String)
        .doc("The issuer named in an assertion.")
        .deviates(NO_OAUTH),
    unset("sasl.oauthbearer.assertion.claim.sub", ConfigType::String)
        .doc("The subject named in an assertion.")
        .deviates(NO_OAUTH),
    int("sasl.oauthbearer.assertion.claim.exp.seconds", "300")
        .between(0, 86_400)
        .doc("How long an assertion holds.")
        .deviates(NO_OAUTH),
    int("sasl.oauthbearer.assertion.claim.nbf.seconds", "60")
        .between(0, 3600)
        .doc("How far back an assertion begins to hold.")
        .deviates(NO_OAUTH),
    boolean("sasl.oauthbearer.assertion.claim.jti.include", "false")
        .doc("Whether an assertion carries a number of its own.")
        .deviates(NO_OAUTH),
];

const OWN_CLASS: &str =
    "Other classes cannot be loaded. Default null where Kafka names its own class.";
