//! Translates the `-X` settings of kcat and rpk to those of Kafka's Java clients, and completes
//! addresses as those tools do.

use crate::client_properties::{CONTROLLERS, SERVERS, last_value, properties_of};
use crate::profiles::librdkafka;

type Settings = Vec<(String, String)>;

/// rpk's keys, with those of librdkafka.
const RPK_KEYS: &[(&str, &str)] = &[
    ("brokers", SERVERS),
    ("user", "sasl.username"),
    ("pass", "sasl.password"),
    ("tls.ca", "ssl.ca.location"),
    ("tls.cert", "ssl.certificate.location"),
    ("tls.key", "ssl.key.location"),
];

pub(super) fn translate(given: &[String]) -> Result<Settings, String> {
    let given = properties_of(None, given)?;
    // rpk infers the protocol, and prefers SCRAM.
    let has = |key| last_value(&given, key).is_some_and(|it| it != "false");
    let has_tls = ["tls.enabled", "tls.ca", "tls.cert"].into_iter().any(has);
    let implied: &[(&str, &str)] = match (has("user"), has_tls) {
        (true, true) => &[
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", "SCRAM-SHA-256"),
        ],
        (true, false) => &[
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "SCRAM-SHA-256"),
        ],
        (false, true) => &[("security.protocol", "SSL")],
        (false, false) => &[],
    };
    let rename = |(key, value): (String, String)| {
        let found = RPK_KEYS.iter().find(|(theirs, _)| *theirs == key);
        (found.map_or(key, |(_, ours)| (*ours).to_owned()), value)
    };
    (implied
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned())))
    .chain(
        given
            .into_iter()
            .filter(|(key, _)| key != "tls.enabled")
            .map(rename),
    )
    .map(librdkafka::translate)
    .collect()
}

/// Gives each address without a port the usual one.
pub(super) fn add_default_ports(settings: &mut Settings) {
    for (key, addresses) in settings {
        let port = match key.as_str() {
            SERVERS => 9092,
            CONTROLLERS => 9093,
            _ => continue,
        };
        let complete = |address: &str| {
            let host = address.split_once("://").map_or(address, |(_, host)| host);
            let is_name = !host.contains(':') && !host.bytes().all(|it| it.is_ascii_digit());
            if is_name || host.ends_with(']') {
                format!("{address}:{port}")
            } else {
                address.to_owned()
            }
        };
        *addresses = Vec::from_iter(addresses.split(',').map(str::trim).map(complete)).join(",");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_settings_of_rpk_imply_a_protocol_and_hosts_get_a_port() {
        let given = [
            "brokers=a, b:1,[::1],SSL://c,9092,",
            "user=u",
            "tls.enabled=true",
        ];
        let mut settings = translate(&given.map(str::to_owned)).unwrap();
        add_default_ports(&mut settings);
        let value = |key| last_value(&settings, key).unwrap();
        assert_eq!(value(SERVERS), "a:9092,b:1,[::1]:9092,SSL://c:9092,9092,");
        assert_eq!(value("security.protocol"), "SASL_SSL");
        assert_eq!(value("sasl.username"), "u");
    }
}
