//! Keys of authentication, authorization and tokens (without those of OAUTHBEARER and TLS).
//!
//! What decides who may come in and do what.

use super::entry::{
    NO_CLASSES, NO_OAUTH, boolean, class, double, int, list, long, password, short, string, unset,
};
use crate::model::config_key::{ConfigKey, ConfigType};

const NO_KERBEROS: &str = "Without effect: there is no Kerberos.";

/// The keys.
pub(super) const KEYS: &[ConfigKey] = &[
    string("authorizer.class.name", "")
        .doc("Who decides what clients may do: nobody, or the cluster's ACLs with `org.apache.kafka.metadata.authorizer.StandardAuthorizer`.")
        .deviates("Other classes are refused: Java classes cannot be loaded. A host program can bring its own authorizer."),
    string("super.users", "")
        .doc("Who may do everything, whatever the ACLs say: `User:admin;User:broker`. Brokers of a cluster belong here, under the name by which they reach each other."),
    boolean("allow.everyone.if.no.acl.found", "false")
        .doc("Whether everybody may do everything to a resource that no ACL is about."),
    unset("principal.builder.class", ConfigType::Class)
        .per_listener()
        .doc("In Kafka, the class that makes a user name of a connection.")
        .only("", NO_CLASSES)
        .deviates("Java classes cannot be loaded; leave it out. Default null where Kafka names its own class."),
    unset("security.providers", ConfigType::String)
        .only("", NO_CLASSES)
        .doc("In Kafka, classes that bring algorithms."),
    password("delegation.token.secret.key")
        .doc("The secret from which delegation tokens are made, the same on every broker; without it there are none."),
    long("delegation.token.max.lifetime.ms", "604800000")
        .at_least(1)
        .doc("How long a delegation token can be renewed."),
    long("delegation.token.expiry.time.ms", "86400000")
        .at_least(1)
        .doc("How long a delegation token holds without being renewed."),
    long("delegation.token.expiry.check.interval.ms", "3600000")
        .at_least(1)
        .doc("How often tokens are looked through for expired ones."),
    list("sasl.enabled.mechanisms", "GSSAPI")
        .at_start_here()
        .doc("The SASL mechanisms clients may use.")
        .deviates("A listener that asks for SASL has to be given others than GSSAPI, which is Kerberos and not there."),
    password("sasl.jaas.config")
        .at_start_here()
        .doc("The login of one mechanism of one listener, `listener.name.NAME.MECHANISM.sasl.jaas.config`, in Java's format; a secret."),
    string("sasl.mechanism.inter.broker.protocol", "GSSAPI")
        .at_start_here()
        .doc("The mechanism between brokers, where their listener asks for SASL."),
    string("sasl.mechanism.controller.protocol", "GSSAPI")
        .doc("The mechanism between nodes and controllers, where their listener asks for SASL.")
        .deviates("Not SCRAM: its users are in the metadata that controllers have yet to agree on."),
    int("sasl.server.max.receive.size", "524288")
        .at_least(1)
        .doc("The largest request of a client that has not authenticated."),
    unset("sasl.server.callback.handler.class", ConfigType::Class)
        .one_of(&[
            "",
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
            "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
        ])
        .doc("The class that checks credentials. The second one takes tokens of OAUTHBEARER that nobody has signed: for tests alone.")
        .deviates("Other classes cannot be loaded. Without one, tokens have to be signed."),
    class("sasl.client.callback.handler.class")
        .doc("In Kafka, a class that provides credentials."),
    unset("sasl.login.callback.handler.class", ConfigType::Class)
        .one_of(&[
            "",
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
        ])
        .doc("The class that provides credentials for a login.")
        .deviates("Other classes cannot be loaded. With or without it, OAUTHBEARER requests its token from the issuer."),
    class("sasl.login.class").doc("In Kafka, a class that logs in."),
    unset("sasl.login.connect.timeout.ms", ConfigType::Int)
        .doc("How long a connection to a login service may take.")
        .deviates(NO_OAUTH),
    unset("sasl.login.read.timeout.ms", ConfigType::Int)
        .doc("How long the answer of a login service may take.")
        .deviates(NO_OAUTH),
    long("sasl.login.retry.backoff.ms", "100")
        .doc("The first wait between two tries of a login.")
        .deviates(NO_OAUTH),
    long("sasl.login.retry.backoff.max.ms", "10000")
        .doc("The longest wait between two tries of a login.")
        .deviates(NO_OAUTH),
    double("sasl.login.refresh.window.factor", "0.8")
        .fraction(0.5, 1.0)
        .per_listener()
        .doc("The part of a credential's life after which it is renewed.")
        .deviates(NO_OAUTH),
    double("sasl.login.refresh.window.jitter", "0.05")
        .fraction(0.0, 0.25)
        .per_listener()
        .doc("The random part of that time.")
        .deviates(NO_OAUTH),
    short("sasl.login.refresh.min.period.seconds", "60")
        .between(0, 900)
        .per_listener()
        .doc("The shortest time between two renewals.")
        .deviates(NO_OAUTH),
    short("sasl.login.refresh.buffer.seconds", "300")
        .between(0, 3600)
        .per_listener()
        .doc("How long before its end a credential is renewed at the latest.")
        .deviates(NO_OAUTH),
    unset("sasl.kerberos.service.name", ConfigType::String)
        .per_listener()
        .doc("The Kerberos name of this service.")
        .deviates(NO_KERBEROS),
    string("sasl.kerberos.kinit.cmd", "/usr/bin/kinit")
        .per_listener()
        .doc("The path of kinit.")
        .deviates(NO_KERBEROS),
    double("sasl.kerberos.ticket.renew.window.factor", "0.8")
        .per_listener()
        .doc("The part of a ticket's life after which it is renewed.")
        .deviates(NO_KERBEROS),
    double("sasl.kerberos.ticket.renew.jitter", "0.05")
        .per_listener()
        .doc("The random part of that time.")
        .deviates(NO_KERBEROS),
    long("sasl.kerberos.min.time.before.relogin", "60000")
        .per_listener()
        .doc("The wait between two logins.")
        .deviates(NO_KERBEROS),
    list("sasl.kerberos.principal.to.local.rules", "DEFAULT")
        .per_listener()
        .doc("How a Kerberos name becomes a user name.")
        .deviates(NO_KERBEROS),
];
