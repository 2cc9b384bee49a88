//! Client settings that need not be repeated on every command line: named profiles, and environment
//! variables. `milena profiles` manages the former.
//!
//! A profile is a file of Kafka client properties that only its owner can read. Invariants: the
//! default profile is not used when an address is given in another way, and no profile is used with
//! the default address. So no command or login reaches another cluster by accident.

pub(super) mod librdkafka;

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};

use super::selection::missing;
use super::table::{NOTHING, Table};
use super::{fail, print, warn};
use crate::client_properties::{SERVERS, address, last_value, properties_of, warn_about_ignored};
use milena_client::keys;
use milena_settings::properties::is_safe_to_show;
use milena_wire::model::shown;

type Settings = Vec<(String, String)>;

const DEFAULT_ADDRESS: &str = "localhost:9092";
const USERNAME: &str = "sasl.username";
const PASSWORD: &str = "sasl.password";
/// The environment variables, with the keys that they set.
const VARIABLES: &[(&str, &str)] = &[
    ("MILENA_BOOTSTRAP_SERVER", SERVERS),
    ("MILENA_SECURITY_PROTOCOL", "security.protocol"),
    ("MILENA_SASL_MECHANISM", "sasl.mechanism"),
    ("MILENA_SASL_USERNAME", USERNAME),
    ("MILENA_SASL_PASSWORD", PASSWORD),
];

/// Where the address of a command comes from.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AddressSource {
    CommandLine,
    Profile(String),
    Environment,
    Default,
}

/// The arguments of `milena profiles`.
#[derive(Debug, Args)]
pub(super) struct ProfilesArguments {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the profiles (the default action).
    List,
    /// Print the settings of a profile, without its secrets.
    Show {
        /// Name of the profile [default: $MILENA_PROFILE, or the default profile]
        name: Option<String>,
    },
    /// Create a profile, or change its settings.
    Set {
        /// Name of the profile
        name: String,
        /// Kafka client settings, such as bootstrap.servers=HOST:9092, and sasl.username and
        /// sasl.password. An empty value removes the setting
        #[arg(value_name = "KEY=VALUE", required = true)]
        settings: Vec<String>,
    },
    /// Make a profile the default for commands that name no profile and no address.
    Use {
        /// Name of the profile; without it, there is no default
        name: Option<String>,
    },
    /// Delete a profile.
    Delete {
        /// Name of the profile
        name: String,
    },
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The directory of the profiles. Its file `default` names the default one.
struct Profiles(PathBuf);

impl Profiles {
    fn of_user() -> Result<Profiles, String> {
        let home = || Some(Path::new(&variable("HOME")?).join(".config"));
        let base = variable("XDG_CONFIG_HOME").map(PathBuf::from).or_else(home);
        let base = base.ok_or("profiles need HOME or XDG_CONFIG_HOME to be set")?;
        Ok(Profiles(base.join("milena/profiles")))
    }

    fn file(&self, name: &str) -> Result<PathBuf, String> {
        let is_legal = |character: char| character.is_alphanumeric() || "-_.".contains(character);
        if name.is_empty() || !name.chars().all(is_legal) {
            return Err(format!(
                "{name:?} is not a profile name; use letters, digits, '-', '_' and '.'"
            ));
        }
        Ok(self.0.join(format!("{name}.properties")))
    }

    fn existing_file(&self, name: &str) -> Result<PathBuf, String> {
        let file = Some(self.file(name)?).filter(|file| file.exists());
        file.ok_or_else(|| missing("profile", name, &self.names()))
    }

    fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let mut names: Vec<String> = entries
            .filter_map(|entry| {
                Some(
                    entry
                        .file_name()
                        .to_str()?
                        .strip_suffix(".properties")?
                        .to_owned(),
                )
            })
            .collect();
        names.sort();
        names
    }

    fn default_name(&self) -> Option<String> {
        let name = fs::read_to_string(self.0.join("default")).ok()?;
        Some(name.trim().to_owned()).filter(|name| !name.is_empty())
    }

    /// Returns the settings as they are stored.
    fn read(&self, name: &str) -> Result<Settings, String> {
        properties_of(Some(&self.existing_file(name)?), &[])
    }

    /// Returns the settings for a client. A relative path names a file beside the profile, if there
    /// is one.
    fn load(&self, name: &str) -> Result<Settings, String> {
        let mut settings = self.read(name)?;
        for (_, value) in settings.iter_mut().filter(|(key, _)| is_path_key(key)) {
            let path = self.0.join(value.trim());
            if path.is_file() {
                *value = path.display().to_string();
            }
        }
        let settings = settings.into_iter().map(librdkafka::translate);
        let settings: Result<Settings, String> = settings.collect();
        settings.map_err(|error| format!("profile {name}: {error}"))
    }

    fn show(&self, name: Option<&str>) -> Result<String, String> {
        let name = name.map(str::to_owned).or(variable("MILENA_PROFILE"));
        let name = name.or_else(|| self.default_name());
        let name =
            name.ok_or("there is no default profile; name one: milena profiles show NAME")?;
        let mut text = format!("# {}\n", self.existing_file(&name)?.display());
        for (key, value) in self.read(&name)? {
            text += &if is_public(&key, &value) {
                format!("{key}={}\n", escape(&value))
            } else if is_safe_to_show(&key, &value) {
                format!("{key}=[hidden]\n")
            } else {
                "# a line with an unknown key is hidden\n".to_owned()
            };
        }
        Ok(text)
    }

    /// Replaces a file atomically.
    fn write(&self, file: &Path, text: &str) -> Result<(), String> {
        let write = || -> io::Result<()> {
            fs::create_dir_all(&self.0)?;
            let draft = file.with_extension("tmp");
            let mut options = fs::OpenOptions::new();
            options.write(true).create(true).truncate(true).mode(0o600);
            options.open(&draft)?.write_all(text.as_bytes())?;
            fs::rename(draft, file)
        };
        write().map_err(|error| format!("cannot write {}: {error}", file.display()))
    }

    fn list(&self) -> Result<String, String> {
        let default = self.default_name();
        let mut table = Table::new(&[("PROFILE", 0), ("DEFAULT", 0), ("ADDRESS", 0), ("USER", 0)]);
        for name in self.names() {
            let settings = librdkafka::rename_all(self.read(&name)?);
            let value = |key| match last_value(&settings, key) {
                Some(value) if !is_public(key, value) => "[hidden]".to_owned(),
                value => value.unwrap_or(NOTHING).to_owned(),
            };
            let mark = if default.as_ref() == Some(&name) {
                "yes"
            } else {
                NOTHING
            };
            table.row([name, mark.to_owned(), value(SERVERS), value(USERNAME)]);
        }
        if table.is_empty() {
            return Ok("there are no profiles; create one with: milena profiles set NAME bootstrap.servers=HOST:9092\n".to_owned());
        }
        Ok(table.text(None))
    }

    fn set(&self, name: &str, changes: &[String]) -> Result<String, String> {
        let file = self.file(name)?;
        let mut settings = properties_of(Some(&*file).filter(|file| file.exists()), &[])?;
        let mut changes = properties_of(None, changes)?;
        for (key, value) in &mut changes {
            if is_path_key(key) && Path::new(value).is_file() {
                *value = std::path::absolute(&value)
                    .map_or(value.clone(), |path| path.display().to_string());
            }
            settings
                .retain(|(known, _)| librdkafka::kafka_key(known) != librdkafka::kafka_key(key));
            settings.extend((!value.is_empty()).then(|| (key.clone(), value.clone())));
        }
        changes.retain(|(key, value)| key != USERNAME && key != PASSWORD && !value.is_empty());
        warn_about_ignored(&librdkafka::rename_all(changes));
        let line = |(key, value): &(String, String)| format!("{}={}\n", escape(key), escape(value));
        self.write(&file, &settings.iter().map(line).collect::<String>())?;
        Ok(format!("saved profile {name} in {}\n", file.display()))
    }

    fn choose(&self, name: Option<&str>) -> Result<String, String> {
        name.map(|name| self.existing_file(name)).transpose()?;
        self.write(&self.0.join("default"), name.unwrap_or_default())?;
        Ok(match name {
            Some(name) => format!("the default profile is {name}\n"),
            None => "there is no default profile\n".to_owned(),
        })
    }

    fn delete(&self, name: &str) -> Result<String, String> {
        let file = self.existing_file(name)?;
        if self.default_name().as_deref() == Some(name) {
            self.choose(None)?;
        }
        fs::remove_file(&file)
            .map_err(|error| format!("cannot delete {}: {error}", file.display()))?;
        Ok(format!("deleted profile {name}\n"))
    }
}

fn is_path_key(key: &str) -> bool {
    key.ends_with(".location") || key.ends_with(".file")
}

/// Returns whether a setting is known to hold no secret. A value may contain one in a URL, in a PEM
/// block, or in a second setting on the same line.
fn is_public(key: &str, value: &str) -> bool {
    const SECRETS: [&str; 6] = [
        "password",
        "passphrase",
        "secret",
        "jaas",
        "keystore.key",
        ".param.",
    ];
    let kafka_key = librdkafka::kafka_key(key);
    let is_known = key == USERNAME || keys::warning(kafka_key, "").is_none();
    let has_login = value.contains("://") && value.contains('@');
    let is_plain = !has_login && !value.contains('=') && !value.contains("-----");
    is_plain
        && (is_path_key(key) || is_known && !SECRETS.iter().any(|word| kafka_key.contains(word)))
}

/// Escapes a key or value for a properties file.
fn escape(text: &str) -> String {
    let text = text
        .replace('\\', r"\\")
        .replace('\n', r"\n")
        .replace('\r', r"\r");
    if text.starts_with(char::is_whitespace) {
        return format!("\\{text}");
    }
    text
}

/// Runs `milena profiles`.
pub(super) fn run(arguments: &ProfilesArguments) -> ExitCode {
    let result = Profiles::of_user().and_then(|profiles| match &arguments.action {
        None | Some(Action::List) => profiles.list(),
        Some(Action::Show { name }) => profiles.show(name.as_deref()),
        Some(Action::Set { name, settings }) => profiles.set(name, settings),
        Some(Action::Use { name }) => profiles.choose(name.as_deref()),
        Some(Action::Delete { name }) => profiles.delete(name),
    });
    result.map_or_else(|message| fail(&message), |text| print(&text))
}

/// Returns the settings of the profile and the environment, followed by those of the command line,
/// and the source of their address. `foreign` are those of `-X`. `profile` is the value of `--profile`, which takes precedence
/// over the environment.
pub(super) fn complete(
    profile: Option<&str>,
    foreign: Settings,
    given: Settings,
) -> Result<(Settings, AddressSource), String> {
    let environment: Settings = VARIABLES
        .iter()
        .filter_map(|(name, key)| Some(((*key).to_owned(), variable(name)?)))
        .collect();
    let has_address = [&given, &foreign, &environment]
        .iter()
        .any(|it| address(it).is_some());
    let default = || {
        Profiles::of_user()
            .ok()
            .filter(|_| !has_address)?
            .default_name()
    };
    let name = profile.map(str::to_owned).or(variable("MILENA_PROFILE"));
    let mut layers = vec![(environment, AddressSource::Environment)];
    if let Some(name) = name.or_else(default) {
        let stored = Profiles::of_user()?.load(&name)?;
        if !has_address && address(&stored).is_none() {
            return Err(format!(
                "profile {name} has no address; set one with: milena profiles set {name} {SERVERS}=HOST:9092"
            ));
        }
        let position = usize::from(profile.is_some());
        layers.insert(position, (stored, AddressSource::Profile(name)));
    }
    layers.push((foreign, AddressSource::CommandLine));
    let mut source = AddressSource::Default;
    let mut settings = Settings::new();
    for (layer, origin) in layers {
        if address(&layer).is_some() {
            source = origin;
        }
        settings.extend(layer);
    }
    if address(&given).is_some() {
        source = AddressSource::CommandLine;
    } else if source == AddressSource::Default {
        reject_misspelt_address(&given)?;
        settings.push((SERVERS.to_owned(), DEFAULT_ADDRESS.to_owned()));
    }
    let login = take_login(&mut settings, &given)?;
    settings.extend(login.map(|login| ("sasl.jaas.config".to_owned(), login)));
    settings.extend(given);
    Ok((settings, source))
}

/// Translates the keys that a profile takes beside those of Kafka's Java clients.
pub(super) fn in_kafka_terms(settings: Settings) -> Result<Settings, String> {
    let translated = settings.into_iter().map(librdkafka::translate);
    let mut settings: Settings = translated.collect::<Result<_, _>>()?;
    let given = settings.clone();
    let login = take_login(&mut settings, &given)?;
    settings.extend(login.map(|login| ("sasl.jaas.config".to_owned(), login)));
    Ok(settings)
}

/// Fails if an unknown key seems to name a cluster, which the default address must not replace.
fn reject_misspelt_address(settings: &Settings) -> Result<(), String> {
    let is_misspelt = |(key, value): &&(String, String)| {
        let lower_case = key.to_ascii_lowercase();
        let words = ["bootstrap", "brokers", "broker.list"];
        words.iter().any(|word| lower_case.contains(word)) && keys::warning(key, value).is_some()
    };
    settings
        .iter()
        .find(is_misspelt)
        .map_or(Ok(()), |(key, _)| {
            Err(format!(
                "{} is not a client key; give the address as {SERVERS} or with --bootstrap-server",
                shown(key)
            ))
        })
}

/// Removes the user name and the password from `stored`, and returns them in JAAS syntax.
fn take_login(stored: &mut Settings, given: &Settings) -> Result<Option<String>, String> {
    let last = |key| {
        stored
            .iter()
            .rfind(|(name, _)| name == key)
            .map(|(_, value)| value.clone())
    };
    let username = last(USERNAME);
    let password = last(PASSWORD);
    stored.retain(|(key, _)| key != USERNAME && key != PASSWORD);
    let Some(username) = username.filter(|_| last_value(given, "sasl.jaas.config").is_none())
    else {
        return Ok(None);
    };
    let effective = |key| {
        let value = last_value(given, key).or(last_value(stored, key));
        value.unwrap_or_default().to_ascii_uppercase()
    };
    if !effective("security.protocol").starts_with("SASL_") {
        warn(
            "the user name is ignored; set security.protocol or MILENA_SECURITY_PROTOCOL to SASL_SSL or SASL_PLAINTEXT",
        );
        return Ok(None);
    }
    let module = match effective("sasl.mechanism").as_str() {
        "PLAIN" => "plain.PlainLoginModule",
        "SCRAM-SHA-256" | "SCRAM-SHA-512" => "scram.ScramLoginModule",
        _ => return Err("a user name needs sasl.mechanism or MILENA_SASL_MECHANISM to be PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512".to_owned()),
    };
    let password = password.ok_or(
        "a user name needs a password; set sasl.password beside it, or for a profile MILENA_SASL_PASSWORD",
    )?;
    let quote = |text: &str| {
        text.replace('\\', r"\\")
            .replace('"', "\\\"")
            .replace('\n', r"\n")
    };
    Ok(Some(format!(
        "org.apache.kafka.common.security.{module} required username=\"{}\" password=\"{}\";",
        quote(&username),
        quote(&password)
    )))
}
