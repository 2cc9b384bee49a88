//! Applies the Java options in `KAFKA_OPTS` that name the JAAS file and `krb5.conf`, for brokers and
//! commands.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use milena_security::sasl::JaasFile;
use milena_settings::properties::encoding;
use milena_settings::properties::providers::read_file;
use milena_wire::CollectTree as _;

const LOGIN_CONFIG: &str = "java.security.auth.login.config";
const CLIENT_SECTION: &str = "KafkaClient";

/// Replaces this process with one whose `KRB5_CONFIG` is the `krb5.conf` that `KAFKA_OPTS` names,
/// unless that variable is set. The GSSAPI library has no other way to receive the path, and
/// changing a running process's environment is unsafe.
pub(super) fn apply_kerberos_config() -> Result<(), String> {
    const VARIABLE: &str = "KRB5_CONFIG";
    let properties = system_properties(&std::env::var("KAFKA_OPTS").unwrap_or_default());
    let path = properties.get("java.security.krb5.conf");
    let Some(path) = path.filter(|_| std::env::var_os(VARIABLE).is_none()) else {
        return Ok(());
    };
    let mut words = std::env::args_os();
    let error = match std::env::current_exe() {
        Ok(program) => Command::new(program)
            .arg0(words.next().unwrap_or_default())
            .args(words)
            .env(VARIABLE, path)
            .exec(),
        Err(error) => error,
    };
    Err(format!(
        "cannot apply -Djava.security.krb5.conf ({error}); set {VARIABLE}={path}"
    ))
}

/// Returns the JAAS file, or a message if it cannot be loaded. Returns `None` if `KAFKA_OPTS` names
/// none.
pub(super) fn jaas_file() -> Option<Result<JaasFile, String>> {
    let mut properties = system_properties(&std::env::var("KAFKA_OPTS").ok()?);
    let path = file_path(properties.get(LOGIN_CONFIG)?).to_owned();
    // Java defines these itself.
    properties.insert("/".to_owned(), "/".to_owned());
    for (property, variable) in [
        ("user.home", "HOME"),
        ("user.name", "USER"),
        ("user.dir", "PWD"),
    ] {
        if let Ok(value) = std::env::var(variable) {
            properties.entry(property.to_owned()).or_insert(value);
        }
    }
    let file = load(Path::new(&path), &properties);
    Some(file.map_err(|error| format!("cannot use {path}, the JAAS file of KAFKA_OPTS: {error}")))
}

/// Returns `sasl.jaas.config` for a client from the `KafkaClient` section, if `KAFKA_OPTS` names a
/// JAAS file.
pub(super) fn client_login(module: &str) -> Result<Option<String>, String> {
    let Some(file) = jaas_file().transpose()? else {
        return Ok(None);
    };
    match file.module(CLIENT_SECTION, module) {
        Some(jaas) => Ok(Some(jaas.to_config_value())),
        None => Err(format!(
            "the JAAS file of KAFKA_OPTS has no {module} in a section named {CLIENT_SECTION}; add it there, or set sasl.jaas.config"
        )),
    }
}

pub(super) fn load(path: &Path, properties: &BTreeMap<String, String>) -> Result<JaasFile, String> {
    let bytes = read_file(path).map_err(|error| error.to_string())?;
    let text =
        encoding::decode(&bytes).map_err(|(line, problem)| format!("line {line}: {problem}"))?;
    JaasFile::parse(&text, properties).map_err(|error| error.to_string())
}

/// Returns the `-Dname=value` options. Kafka's scripts split the variable at whitespace.
fn system_properties(options: &str) -> BTreeMap<String, String> {
    const QUOTES: [char; 2] = ['"', '\''];
    options
        .split_whitespace()
        .filter_map(|option| option.trim_start_matches(QUOTES).strip_prefix("-D"))
        .filter_map(|property| property.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.trim_matches(QUOTES).to_owned()))
        .collect_tree()
}

/// Java also accepts a `file:` URL, and a second `=` that excludes its default files.
fn file_path(value: &str) -> &str {
    let value = value.strip_prefix('=').unwrap_or(value);
    let url_path = value
        .strip_prefix("file://")
        .or(value.strip_prefix("file:"));
    url_path.unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_found_in_each_form_that_java_accepts() {
        for form in ["/a", "=/a", "file:/a", "file:///a", "\"/a\""] {
            let options = format!("-Xmx1g -D{LOGIN_CONFIG}=/old\n -D{LOGIN_CONFIG}={form} -Dx");
            let properties = system_properties(&options);
            assert_eq!(file_path(&properties[LOGIN_CONFIG]), "/a", "{form}");
        }
    }
}
