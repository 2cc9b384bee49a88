//! Keys of TLS.
//!
//! Read by `config::tls`, for each listener with its own values (`listener.name.NAME.ssl.…`). Those that Kafka
//! changes while a broker runs change here as well, for one listener at a time.

use super::entry::{boolean, class, list, password, string, unset};
use crate::model::config_key::{ConfigKey, ConfigType};

const JAVA: &str = "Without effect: there is no Java.";
const STORE: &str = "Without effect: the file itself says which it is.";

/// The keys.
pub(super) const KEYS: &[ConfigKey] = &[
    unset("ssl.keystore.location", ConfigType::String)
        .per_listener()
        .doc("The file with this broker's key and certificates."),
    string("ssl.keystore.type", "JKS")
        .per_listener()
        .doc("The format of that file: JKS, PKCS12 or PEM.")
        .deviates(STORE),
    password("ssl.keystore.password")
        .per_listener()
        .doc("The password of that file."),
    password("ssl.keystore.key")
        .per_listener()
        .doc("This broker's private key itself, in PEM."),
    password("ssl.keystore.certificate.chain")
        .per_listener()
        .doc("This broker's certificates themselves, in PEM."),
    password("ssl.key.password")
        .per_listener()
        .doc("The password of the private key."),
    unset("ssl.truststore.location", ConfigType::String)
        .per_listener()
        .doc("The file with the certificates that are trusted; without it, between brokers, those that this machine trusts."),
    string("ssl.truststore.type", "JKS")
        .per_listener()
        .doc("The format of that file: JKS, PKCS12 or PEM.")
        .deviates(STORE),
    password("ssl.truststore.password")
        .per_listener()
        .doc("The password of that file."),
    password("ssl.truststore.certificates")
        .per_listener()
        .doc("The trusted certificates themselves, in PEM."),
    unset("milena.ssl.crl.location", ConfigType::String)
        .doc("A file of certificate revocation lists in PEM or DER format. Peers with a listed certificate are rejected. The file is reloaded when it changes."),
    string("ssl.client.auth", "none")
        .one_of(&["required", "requested", "none"])
        .per_listener()
        .doc("Whether clients must, may or need not show a certificate."),
    string("ssl.protocol", "TLSv1.3")
        .per_listener()
        .doc("The newest TLS version."),
    list("ssl.enabled.protocols", "TLSv1.2,TLSv1.3")
        .per_listener()
        .doc("The TLS versions that are taken: TLSv1.2 and TLSv1.3."),
    list("ssl.cipher.suites", "")
        .per_listener()
        .doc("The cipher suites that are taken, by Java's names; empty is all there are, which are those with forward secrecy and authenticated encryption."),
    string("ssl.endpoint.identification.algorithm", "https")
        .per_listener()
        .doc("How the name in another broker's certificate is checked; empty is not at all."),
    string("ssl.principal.mapping.rules", "DEFAULT")
        .per_listener()
        .doc("How the name in a client's certificate becomes a user name."),
    boolean("ssl.allow.dn.changes", "false")
        .per_listener()
        .doc("Whether a replaced certificate may have another subject."),
    boolean("ssl.allow.san.changes", "false")
        .per_listener()
        .doc("Whether a replaced certificate may have other alternative names."),
    unset("ssl.provider", ConfigType::String)
        .per_listener()
        .doc("In Kafka, the Java security provider.")
        .deviates(JAVA),
    string("ssl.keymanager.algorithm", "SunX509")
        .per_listener()
        .doc("In Kafka, the Java key manager.")
        .deviates(JAVA),
    string("ssl.trustmanager.algorithm", "PKIX")
        .per_listener()
        .doc("In Kafka, the Java trust manager.")
        .deviates(JAVA),
    unset("ssl.secure.random.implementation", ConfigType::String)
        .per_listener()
        .doc("In Kafka, the Java source of randomness.")
        .deviates(JAVA),
    class("ssl.engine.factory.class")
        .per_listener()
        .doc("In Kafka, a class that makes TLS engines."),
];
