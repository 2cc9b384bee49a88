//! Maps environment variables to keys as Kafka's container images do: `KAFKA_ADVERTISED_LISTENERS`
//! is `advertised.listeners`.
//!
//! Called by `cli` and `sources`. Variables that images use for Java or their own scripts, and
//! Kubernetes service variables, are not treated as keys.

use super::keys;
use super::notice::Notice;

/// An environment variable that sets a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Variable {
    /// The variable's name.
    pub name: String,
    /// The key that it sets.
    pub key: String,
    /// The value.
    pub value: String,
}

/// Returns the variables of `environment` that map to a broker key, known or not, sorted by name.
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
#[doc(hidden)]
pub fn defaults(environment: impl IntoIterator<Item = (String, String)>) -> Vec<Variable> {
    environment
        .into_iter()
        .filter_map(|(name, value)| {
            let key = key_of(name.strip_prefix("MILENA_DEFAULT_")?);
            Some(Variable { name, key, value })
        })
        .collect()
}

/// Returns a warning that these variables are ignored, if any of them sets a known key.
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
        "{first}{more} not read; start with --env to apply environment variables"
    )))
}

/// Converts one underscore to a dot, two to an underscore and three to a hyphen.
fn key_of(rest: &str) -> String {
    let lower = rest.to_ascii_lowercase();
    lower
        .replace("___", "-")
        .replace("__", "\0")
        .replace('_', ".")
        .replace('\0', "_")
}

/// Whether images pass this variable to Java or use it in their own scripts.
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

/// Whether Kubernetes sets this variable for a service named `kafka` or `kafka-…`.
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
    fn underscores_map_to_dots_underscores_and_hyphens() {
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
    fn java_script_and_service_variables_are_not_keys() {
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
    fn ignored_variables_cause_a_warning_only_for_known_keys() {
        let of = |names: &[&str]| {
            let pairs = names.iter().map(|name| ((*name).to_owned(), String::new()));
            unread(&variables(pairs))
        };
        assert_eq!(of(&["KAFKA_BOOTSTRAP_SERVERS", "KAFKA_HEAP_OPTS"]), None);
        let Some(Notice::Warned(messages)) = of(&["KAFKA_LOG_DIRS", "KAFKA_LISTENERS"]) else {
            panic!("expected a warning");
        };
        assert!(
            messages.starts_with("KAFKA_LISTENERS and KAFKA_LOG_DIRS set keys and are not read"),
            "{messages}"
        );
        assert!(messages.contains("--env"), "{messages}");
    }
}
