//! Keys of SASL authentication, authorization and delegation tokens. OAUTHBEARER and TLS have their
//! own files.

use super::entry::{
    NO_CLASSES, NO_OAUTH, boolean, class, double, int, list, long, password, short, string, unset,
};
use crate::config_key::{ConfigKey, ConfigType};

pub(super) const KEYS: &[ConfigKey] = &[
    string("authorizer.class.name", "")
        .doc("The authorizer. If empty, every client may perform every operation; `org.apache.kafka.metadata.authorizer.StandardAuthorizer` enforces the cluster's ACLs.")
        .deviates("`AclAuthorizer` and `SimpleAclAuthorizer` mean the same. Other classes are rejected, because Java classes cannot be loaded. A program that embeds the broker can supply its own authorizer."),
    string("super.users", "")
        .doc("The principals that may perform every operation regardless of ACLs, separated by semicolons: `User:admin;User:broker`. In a cluster, include the principals with which the brokers authenticate to each other."),
    boolean("allow.everyone.if.no.acl.found", "false")
        .doc("Whether a resource without any ACL is open to all principals. If false, only super users can access it."),
    unset("principal.builder.class", ConfigType::Class)
        .per_listener()
        .doc("In Kafka, the class that derives the principal of a connection.")
        .only("", NO_CLASSES)
        .deviates("Java classes cannot be loaded; leave this key unset. Defaults to null; Kafka's default names its built-in class."),
    unset("security.providers", ConfigType::String)
        .only("", NO_CLASSES)
        .doc("In Kafka, the classes that provide security algorithms."),
    password("delegation.token.secret.key")
        .doc("The secret from which delegation tokens are derived and verified. It must be the same on every broker. If it is not set, delegation tokens are disabled."),
    long("delegation.token.max.lifetime.ms", "604800000")
        .at_least(1)
        .doc("The maximum lifetime of a delegation token, beyond which it cannot be renewed, in milliseconds."),
    long("delegation.token.expiry.time.ms", "86400000")
        .at_least(1)
        .doc("How long a delegation token is valid unless it is renewed, in milliseconds."),
    long("delegation.token.expiry.check.interval.ms", "3600000")
        .at_least(1)
        .doc("How often expired delegation tokens are removed, in milliseconds."),
    list("sasl.enabled.mechanisms", "GSSAPI")
        .at_start_here()
        .doc("The SASL mechanisms that clients may use: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or GSSAPI (Kerberos)."),
    password("sasl.jaas.config")
        .at_start_here()
        .doc("The JAAS login configuration for one mechanism of one listener. Set it as `listener.name.NAME.MECHANISM.sasl.jaas.config`. The value is treated as a secret."),
    string("sasl.mechanism.inter.broker.protocol", "GSSAPI")
        .at_start_here()
        .doc("The SASL mechanism between brokers. Set it if the inter-broker listener uses SASL."),
    string("sasl.mechanism.controller.protocol", "GSSAPI")
        .doc("The SASL mechanism for connections to controllers. Set it if the controller listener uses SASL.")
        .deviates("SCRAM is not supported here: its credentials are in the metadata log, which is unavailable until the controllers have connected."),
    int("sasl.server.max.receive.size", "524288")
        .at_least(1)
        .doc("The maximum size of a request from a client that has not authenticated yet, in bytes."),
    unset("sasl.server.callback.handler.class", ConfigType::Class)
        .one_of(&[
            "",
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
            "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
        ])
        .doc("Selects how OAUTHBEARER tokens are validated. `OAuthBearerUnsecuredValidatorCallbackHandler` accepts unsigned tokens; use it only in tests.")
        .deviates("Other classes cannot be loaded. If the key is not set, tokens must be signed."),
    class("sasl.client.callback.handler.class")
        .doc("In Kafka, a class that provides client credentials."),
    unset("sasl.login.callback.handler.class", ConfigType::Class)
        .one_of(&[
            "",
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
        ])
        .doc("The class that provides credentials for a login.")
        .deviates("Other classes cannot be loaded. Whether or not the key is set, OAUTHBEARER requests its token from the issuer."),
    class("sasl.login.class")
        .doc("In Kafka, the class that performs the SASL login."),
    unset("sasl.login.connect.timeout.ms", ConfigType::Int)
        .doc("In Kafka, the timeout for connecting to the identity provider, in milliseconds.")
        .deviates(NO_OAUTH),
    unset("sasl.login.read.timeout.ms", ConfigType::Int)
        .doc("In Kafka, the timeout for the identity provider's response, in milliseconds.")
        .deviates(NO_OAUTH),
    long("sasl.login.retry.backoff.ms", "100")
        .doc("In Kafka, the initial backoff between login attempts, in milliseconds.")
        .deviates(NO_OAUTH),
    long("sasl.login.retry.backoff.max.ms", "10000")
        .doc("In Kafka, the maximum backoff between login attempts, in milliseconds.")
        .deviates(NO_OAUTH),
    double("sasl.login.refresh.window.factor", "0.8")
        .fraction(0.5, 1.0)
        .per_listener()
        .doc("In Kafka, the fraction of a credential's lifetime after which it is refreshed.")
        .deviates(NO_OAUTH),
    double("sasl.login.refresh.window.jitter", "0.05")
        .fraction(0.0, 0.25)
        .per_listener()
        .doc("In Kafka, the maximum random fraction of a credential's lifetime that is added to its refresh time.")
        .deviates(NO_OAUTH),
    short("sasl.login.refresh.min.period.seconds", "60")
        .between(0, 900)
        .per_listener()
        .doc("In Kafka, the minimum time between two refreshes of a credential, in seconds.")
        .deviates(NO_OAUTH),
    short("sasl.login.refresh.buffer.seconds", "300")
        .between(0, 3600)
        .per_listener()
        .doc("In Kafka, the minimum time between the refresh of a credential and its expiry, in seconds.")
        .deviates(NO_OAUTH),
    unset("sasl.kerberos.service.name", ConfigType::String)
        .per_listener()
        .doc("The first component of the Kerberos principals of the other nodes.")
        .deviates("If it is not set, that of this node's own principal applies."),
    string("sasl.kerberos.kinit.cmd", "/usr/bin/kinit")
        .per_listener()
        .doc("The path of the `kinit` command, which renews a ticket cache. A login with a keytab does not need it."),
    double("sasl.kerberos.ticket.renew.window.factor", "0.8")
        .per_listener()
        .doc("The fraction of a Kerberos ticket's lifetime after which it is renewed."),
    double("sasl.kerberos.ticket.renew.jitter", "0.05")
        .per_listener()
        .doc("In Kafka, the maximum random fraction that is added to the renewal time of a Kerberos ticket.")
        .deviates("Without effect: each ticket is renewed by its own lifetime."),
    long("sasl.kerberos.min.time.before.relogin", "60000")
        .per_listener()
        .doc("In Kafka, the minimum time between two Kerberos logins, in milliseconds.")
        .deviates("Without effect: a failed request to the KDC is repeated after a second at the earliest."),
    list("sasl.kerberos.principal.to.local.rules", "DEFAULT")
        .at_start_here()
        .doc("The rules that map a Kerberos principal to a user name. `DEFAULT` takes the first component of a principal of the default realm."),
];
