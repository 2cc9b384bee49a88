//! Keys of TLS.
//!
//! Read by `config::tls` for each listener, with overrides from `listener.name.NAME.ssl.…`. The
//! keys that are dynamic in Kafka are dynamic here too, per listener.

use super::entry::{boolean, class, list, password, string, unset};
use crate::config_key::{ConfigKey, ConfigType};

const JAVA: &str = "Without effect: specific to Java's TLS implementation.";
const STORE: &str = "Without effect: the format is detected from the file's contents.";

pub(super) const KEYS: &[ConfigKey] = &[
    unset("ssl.keystore.location", ConfigType::String)
        .per_listener()
        .doc("The path of the keystore with this broker's private key and certificate chain, in JKS, PKCS12 or PEM format."),
    string("ssl.keystore.type", "JKS")
        .per_listener()
        .doc("In Kafka, the format of the keystore: JKS, PKCS12 or PEM.")
        .deviates(STORE),
    password("ssl.keystore.password")
        .per_listener()
        .doc("The password of the keystore."),
    password("ssl.keystore.key")
        .per_listener()
        .doc("This broker's private key in PEM format. An alternative to `ssl.keystore.location`, used with `ssl.keystore.certificate.chain`."),
    password("ssl.keystore.certificate.chain")
        .per_listener()
        .doc("This broker's certificate chain in PEM format, used with `ssl.keystore.key`."),
    unset("milena.ssl.key.location", ConfigType::String)
        .doc("The path of a private key in PEM format, for an `ssl.keystore.location` that has only the certificate chain. Both files are reloaded when they change."),
    password("ssl.key.password")
        .per_listener()
        .doc("The password of the private key, if the key is encrypted."),
    unset("ssl.truststore.location", ConfigType::String)
        .per_listener()
        .doc("The path of the truststore with the trusted CA certificates, in JKS, PKCS12 or PEM format. If it is not set, connections between brokers use the operating system's trusted certificates."),
    string("ssl.truststore.type", "JKS")
        .per_listener()
        .doc("In Kafka, the format of the truststore: JKS, PKCS12 or PEM.")
        .deviates(STORE),
    password("ssl.truststore.password")
        .per_listener()
        .doc("The password of the truststore."),
    password("ssl.truststore.certificates")
        .per_listener()
        .doc("The trusted CA certificates in PEM format. An alternative to `ssl.truststore.location`."),
    unset("milena.ssl.crl.location", ConfigType::String)
        .doc("A file of certificate revocation lists in PEM or DER format. Peers with a listed certificate are rejected. The file is reloaded when it changes."),
    string("ssl.client.auth", "none")
        .one_of(&["required", "requested", "none"])
        .per_listener()
        .doc("Whether clients must present a certificate (`required`), may present one (`requested`), or are not authenticated by certificate (`none`). Use `required` for mutual TLS."),
    string("ssl.protocol", "TLSv1.3")
        .per_listener()
        .doc("The highest TLS version to use."),
    list("ssl.enabled.protocols", "TLSv1.2,TLSv1.3")
        .per_listener()
        .doc("The enabled TLS versions, comma-separated. TLSv1.2 and TLSv1.3 are supported."),
    list("ssl.cipher.suites", "")
        .per_listener()
        .doc("The enabled cipher suites, by their Java names. Empty enables all supported suites, which all have forward secrecy and authenticated encryption."),
    string("ssl.endpoint.identification.algorithm", "https")
        .per_listener()
        .doc("Whether the host name of another broker is verified against its certificate: `https` verifies it, and an empty value disables the check."),
    string("ssl.principal.mapping.rules", "DEFAULT")
        .per_listener()
        .doc("The rules that map the subject of a client certificate to a principal name: `RULE:pattern/replacement/[LU]` or `DEFAULT`, comma-separated. The first matching rule applies; `DEFAULT` uses the whole distinguished name."),
    boolean("ssl.allow.dn.changes", "false")
        .per_listener()
        .doc("Whether a certificate that is replaced at run time may have a different subject (distinguished name)."),
    boolean("ssl.allow.san.changes", "false")
        .per_listener()
        .doc("Whether a certificate that is replaced at run time may have different subject alternative names."),
    unset("ssl.provider", ConfigType::String)
        .per_listener()
        .doc("In Kafka, the Java security provider.")
        .deviates(JAVA),
    string("ssl.keymanager.algorithm", "SunX509")
        .per_listener()
        .doc("In Kafka, the algorithm of the Java key manager.")
        .deviates(JAVA),
    string("ssl.trustmanager.algorithm", "PKIX")
        .per_listener()
        .doc("In Kafka, the algorithm of the Java trust manager.")
        .deviates(JAVA),
    unset("ssl.secure.random.implementation", ConfigType::String)
        .per_listener()
        .doc("In Kafka, the Java `SecureRandom` implementation.")
        .deviates(JAVA),
    class("ssl.engine.factory.class")
        .per_listener()
        .doc("In Kafka, a class that creates `SSLEngine` objects."),
];
