//! Variables of the environment, as container images of Kafka turn them into keys:
//! `KAFKA_ADVERTISED_LISTENERS` is `advertised.listeners`.
//!
//! Called by `cli`, which has the environment, and by `reading`. Invariant: a variable that images give to
//! Java or to their own scripts, or that Kubernetes sets for a service, is taken for no key.

use super::keys;
use super::notice::Notice;

/// A variable that names a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Variable {
    /// Its name in the environment.
    pub name: String,
    /// The key it stands for.
    pub key: String,
    /// The value.
    pub value: String,
}

/// Those of `environment` that stand for a key of `server.properties`, known or not, in order of name.
pub fn variables(environment: impl IntoIterator<Item = (String, String)>) -> Vec<Variable> {
    let mut found: Vec<Variable> = environment
        .into_iter()
        .filter_map(|(name, value)| {
            let rest = name.strip_prefix("KAFKA_")?;
            let rest = rest.strip_prefix("CFG_").unwrap_or(rest);
            let key = (!is_for_scripts(rest) && !is_service(rest, &value)).then(|| key_of(rest))?;
            Some(Variable { name, key, value })
        })
        .collect();
    found.sort_by(|one, other| one.name.cmp(&other.name));
    found
}

/// Returns the defaults of a container image: `MILENA_DEFAULT_LOG_DIRS` is the default of `log.dirs`.
pub(crate) fn defaults(environment: impl IntoIterator<Item = (String, String)>) -> Vec<Variable> {
    environment
        .into_iter()
        .filter_map(|(name, value)| {
            let key = key_of(name.strip_prefix("MILENA_DEFAULT_")?);
            Some(Variable { name, key, value })
        })
        .collect()
}

/// What to say when these variables are there and are not read.
pub fn unread(variables: &[Variable]) -> Option<Notice> {
    let table = keys::broker_table();
    let known = |variable: &&Variable| table.get(&variable.key).is_some();
    let names: Vec<&str> = variables
        .iter()
        .filter(known)
        .map(|one| one.name.as_str())
        .collect();
    let (first, others) = names.split_first()?;
    let more = match others.len() {
        0 => " sets a key and is".to_owned(),
        1 => format!(" and {} set keys and are", others.concat()),
        count => format!(" and {count} more variables set keys and are"),
    };
    Some(Notice::Warned(format!(
        "{first}{more} not read; start with --env to have it done"
    )))
}

/// A dot for one underscore, an underscore for two, a hyphen for three.
fn key_of(rest: &str) -> String {
    let lower = rest.to_ascii_lowercase();
    lower
        .replace("___", "-")
        .replace("__", "\0")
        .replace('_', ".")
        .replace('\0', "_")
}

/// What images hand to the Java process, or use themselves.
fn is_for_scripts(rest: &str) -> bool {
    const NAMES: &[&str] = &[
        "CLUSTER_ID",
        "DEBUG",
        "ENABLE_KRAFT",
        "GROUP",
        "HOME",
        "OPTS",
        "USER",
        "VERSION",
    ];
    const BEGINNINGS: &[&str] = &["JMX_", "KRAFT_", "LOG4J", "TOOLS_LOG4J"];
    const ENDS: &[&str] = &["_OPTS", "_CREDENTIALS", "STORE_FILENAME"];
    NAMES.contains(&rest)
        || BEGINNINGS
            .iter()
            .any(|beginning| rest.starts_with(beginning))
        || ENDS.iter().any(|end| rest.ends_with(end))
}

/// What Kubernetes sets in every container beside a service called `kafka` or `kafka-…`.
fn is_service(rest: &str, value: &str) -> bool {
    let parts = ["SERVICE_HOST", "SERVICE_PORT", "_TCP_", "_UDP_"];
    parts.iter().any(|part| rest.contains(part))
        || ["tcp://", "udp://"]
            .iter()
            .any(|beginning| value.starts_with(beginning))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys_of(names: &[&str]) -> Vec<String> {
        let pairs = names.iter().map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, "1"));
            (name.to_owned(), value.to_owned())
        });
        variables(pairs).into_iter().map(|one| one.key).collect()
    }

    #[test]
    fn underscores_are_dots_underscores_and_hyphens() {
        assert_eq!(
            keys_of(&[
                "KAFKA_ABC_DEF",
                "KAFKA_ABC__DEF",
                "KAFKA_ABC___DEF",
                "KAFKA_CFG_LOG_DIRS"
            ]),
            ["abc.def", "abc_def", "abc-def", "log.dirs"]
        );
    }

    #[test]
    fn what_is_for_java_scripts_and_services_is_no_key() {
        let none: [&str; 0] = [];
        let others = [
            "PATH",
            "KAFKA_HEAP_OPTS",
            "KAFKA_OPTS",
            "KAFKA_JMX_PORT",
            "KAFKA_LOG4J_ROOT_LOGLEVEL",
            "KAFKA_GC_LOG_OPTS",
            "KAFKA_VERSION",
            "KAFKA_SSL_KEYSTORE_FILENAME",
            "KAFKA_SERVICE_HOST",
            "KAFKA_PORT=tcp://10.0.0.1:9092",
            "KAFKA_PORT_9092_TCP_ADDR",
            "KAFKA_UI_SERVICE_PORT_HTTP",
        ];
        assert_eq!(keys_of(&others), none);
        assert_eq!(keys_of(&["KAFKA_PORT=9092"]), ["port"]);
    }

    #[test]
    fn variables_that_are_not_read_are_pointed_out_when_they_are_keys() {
        let of = |names: &[&str]| {
            let pairs = names.iter().map(|name| ((*name).to_owned(), String::new()));
            unread(&variables(pairs))
        };
        assert_eq!(of(&["KAFKA_BOOTSTRAP_SERVERS", "KAFKA_HEAP_OPTS"]), None);
        let Some(Notice::Warned(told)) = of(&["KAFKA_LOG_DIRS", "KAFKA_LISTENERS"]) else {
            panic!("nothing is said");
        };
        assert!(
            told.starts_with("KAFKA_LISTENERS and KAFKA_LOG_DIRS set keys and are not read"),
            "{told}"
        );
        assert!(told.contains("--env"), "{told}");
    }
}
