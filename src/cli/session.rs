//! A command's way to a cluster: whom it asks, what it prints, and how it ends.
//!
//! Every command that is a client runs in [`run`]. Invariant: whatever failed is named on standard error,
//! and the status says how: 1, it was refused or went wrong; 2, nobody was reached, and nothing has
//! changed; 3, it was sent, and nobody knows what became of it.

use std::borrow::Cow;
use std::cell::Cell;
use std::fmt::Display;
use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::table::Table;
use super::terminal::Style;
use super::{fail, java_options, warn};
use crate::config::properties;
use milena_client::{Admin, Client, ClientError, keys};
use milena_security::sasl::Mechanism;
use milena_wire::model::shown;
use milena_wire::properties::encoding;

/// How long a broker is looked for: one that was just started is there by then.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Where one is where nobody says otherwise.
const BOOTSTRAP_SERVER: (&str, &str) = ("bootstrap.servers", "localhost:9092");

/// It was refused, or went wrong.
const FAILED: u8 = 1;
/// Nobody was reached.
const UNREACHABLE: u8 = 2;
/// It was sent, and nobody knows what became of it.
const UNDECIDED: u8 = 3;

/// How a command finds its cluster, and what it prints.
#[derive(Debug, Args)]
pub(super) struct SessionArguments {
    /// Brokers to begin with, with commas in between [default: localhost:9092]
    #[arg(
        long,
        value_name = "HOST:PORT",
        help_heading = "Cluster",
        global = true
    )]
    bootstrap_server: Option<String>,
    /// A file with keys of Kafka's clients, such as request.timeout.ms=5000
    #[arg(long, aliases = ["producer.config", "consumer.config", "admin.config"], value_name = "FILE", help_heading = "Cluster", global = true)]
    command_config: Option<PathBuf>,
    /// One such key; may be repeated
    #[arg(
        long, aliases = ["producer-property", "consumer-property"],
        value_name = "KEY=VALUE",
        help_heading = "Cluster",
        global = true
    )]
    command_property: Vec<String>,
    /// What is printed
    #[arg(
        long,
        value_enum,
        default_value_t,
        help_heading = "Cluster",
        global = true
    )]
    output: Format,
}

/// What is printed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    /// Lines for people, and for programs that read those of Kafka's tools
    #[default]
    Text,
    /// JSON
    Json,
}

/// Why a command ends before it has done everything.
#[derive(Debug)]
pub(super) struct Failure {
    sentence: String,
    status: u8,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.sentence)
    }
}

impl Failure {
    /// Somebody stopped it, and it has done everything that belongs to that.
    pub(super) fn stopped(status: u8) -> Failure {
        let sentence = String::new();
        Failure { sentence, status }
    }

    /// Whether somebody has just ended it.
    pub(super) fn is_stop(&self) -> bool {
        self.sentence.is_empty()
    }
}

/// How a command ends.
pub(super) type Done = Result<(), Failure>;

impl From<String> for Failure {
    fn from(sentence: String) -> Failure {
        let status = FAILED;
        Failure { sentence, status }
    }
}

impl From<&str> for Failure {
    fn from(sentence: &str) -> Failure {
        Failure::from(sentence.to_owned())
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Failure {
            sentence: error.to_string(),
            status: status(&error),
        }
    }
}

fn status(error: &ClientError) -> u8 {
    match error {
        ClientError::Unreachable(_) => UNREACHABLE,
        ClientError::Undecided(_) => UNDECIDED,
        _ => FAILED,
    }
}

/// Reads a file that somebody named on the command line. The error is a sentence.
pub(super) fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let unreadable = |error| format!("{} cannot be read: {error}", path.display());
    std::fs::read(path).map_err(unreadable)
}

/// The same for JSON, in any encoding that a file of properties may have.
pub(super) fn read_json(path: &Path) -> Result<serde_json::Value, String> {
    let (name, bytes) = (path.display(), read_file(path)?);
    let text = encoding::decode(&bytes).map_err(|(line, why)| format!("{name}:{line}: {why}"))?;
    serde_json::from_str(&text).map_err(|error| format!("{name}: this is no JSON: {error}"))
}

/// The properties of a file, and then those of the command line. The error is a sentence.
pub(super) fn properties_of(
    file: Option<&Path>,
    given: &[String],
) -> Result<Vec<(String, String)>, String> {
    let mut all = Vec::new();
    if let Some(path) = file {
        let name = path.display().to_string();
        let found = properties::parse(&name, &read_file(path)?);
        let found = found.map_err(|error| error.to_string())?;
        all.extend(found.into_iter().map(|one| (one.name, one.value)));
    }
    for text in given {
        // The error does not quote the text, which may be part of a password.
        let pair = text.split_once('=');
        let (key, value) = pair.ok_or("a property on the command line is not key=value")?;
        all.push((key.trim().to_owned(), value.to_owned()));
    }
    Ok(all)
}

/// Prints a warning for each client setting that is misspelt or names a Java class.
pub(super) fn warn_about_ignored(settings: &[(String, String)]) {
    for (key, value) in settings {
        if let Some(warning) = keys::warning(key, value) {
            warn(&warning);
        }
    }
}

fn last_value<'a>(settings: &'a [(String, String)], key: &str) -> Option<&'a str> {
    let last = settings.iter().rfind(|(name, _)| name == key);
    last.map(|(_, value)| value.trim())
        .filter(|value| !value.is_empty())
}

/// Takes the login from the JAAS file of `KAFKA_OPTS`, if the settings use SASL and have no `sasl.jaas.config`.
fn add_jaas_file_login(settings: &mut Vec<(String, String)>) -> Result<(), String> {
    const JAAS: &str = "sasl.jaas.config";
    let upper_case = |key| {
        last_value(settings, key)
            .unwrap_or_default()
            .to_ascii_uppercase()
    };
    let needs_login = upper_case("security.protocol").starts_with("SASL_")
        && last_value(settings, JAAS).is_none();
    if needs_login && let Some(mechanism) = Mechanism::of(&upper_case("sasl.mechanism")) {
        let login = java_options::client_login(mechanism)?;
        settings.extend(login.map(|login| (JAAS.to_owned(), login)));
    }
    Ok(())
}

impl SessionArguments {
    /// The keys of the clients, later ones over earlier ones. The error is a sentence.
    fn settings(&self) -> Result<Vec<(String, String)>, String> {
        let (key, server) = BOOTSTRAP_SERVER;
        let mut settings = vec![(key.to_owned(), server.to_owned())];
        let file = self.command_config.as_deref();
        settings.extend(properties_of(file, &self.command_property)?);
        if let Some(server) = &self.bootstrap_server {
            settings.push((key.to_owned(), server.clone()));
        }
        warn_about_ignored(&settings);
        add_jaas_file_login(&mut settings)?;
        Ok(settings)
    }

    /// A client with these keys on top, and an admin client that has found a broker.
    async fn connect(&self, more: &[(&str, String)]) -> Result<Session, Failure> {
        let given = self.settings()?;
        let mut settings: Vec<(&str, &str)> = given.iter().map(|(k, v)| (&**k, &**v)).collect();
        settings.extend(more.iter().map(|(key, value)| (*key, &**value)));
        let client = Client::with(&settings)?;
        let admin = client.admin()?;
        admin.connect(CONNECT_TIMEOUT).await.map_err(|error| {
            let status = status(&error);
            let tried = CONNECT_TIMEOUT.as_secs();
            let sentence = match status {
                UNREACHABLE => format!("{error}; tried for {tried} seconds"),
                _ => error.to_string(),
            };
            Failure { sentence, status }
        })?;
        Ok(Session {
            client,
            admin,
            settings: given,
            format: self.output,
            status: Cell::new(0),
            has_told: Cell::new(false),
        })
    }
}

/// A command that runs.
pub(super) struct Session {
    /// Makes producers and consumers.
    pub(super) client: Client,
    /// Connected already.
    pub(super) admin: Admin,
    settings: Vec<(String, String)>,
    format: Format,
    /// That of the worst failure so far.
    status: Cell<u8>,
    /// Whether something was printed: that it was done, in a command that changes things.
    has_told: Cell<bool>,
}

/// Runs a command with a cluster.
pub(super) fn run(
    arguments: &SessionArguments,
    more: &[(&str, String)],
    command: impl AsyncFnOnce(&Session) -> Done,
) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = { runtime }.enable_all().build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return fail(&format!("the command cannot run: {error}")),
    };
    let ended = runtime.block_on(async {
        let session = arguments.connect(more).await?;
        let done = command(&session).await;
        done.map_err(|failure| session.judge(failure))?;
        Ok(session.status.get())
    });
    match ended {
        Ok(status) => ExitCode::from(status),
        Err(Failure { sentence, status }) => {
            if !sentence.is_empty() {
                fail(&sentence);
            }
            ExitCode::from(status)
        }
    }
}

impl Session {
    /// A broker that is not reached any more does not mean that nothing has changed.
    fn judge(&self, mut failure: Failure) -> Failure {
        let has_begun = self.has_told.get() || self.status.get() != 0;
        if failure.status == UNREACHABLE && has_begun {
            failure.status = FAILED;
        }
        failure
    }

    /// Whether somebody has set this key of the clients.
    pub(super) fn has_setting(&self, key: &str) -> bool {
        last_value(&self.settings, key).is_some()
    }

    /// Whether JSON is asked for.
    pub(super) fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Prints lines. Anybody may name a group, and a terminal obeys what it is sent: there, control characters
    /// are written out.
    pub(super) fn print(&self, text: &str) {
        let text = match self.is_terminal() && text.chars().any(is_command) {
            true => Cow::Owned(written_out(text)),
            false => Cow::Borrowed(text),
        };
        self.write(&text);
    }

    fn write(&self, text: &str) {
        self.has_told.set(true);
        if super::print(text) != ExitCode::SUCCESS {
            self.status.set(FAILED);
        }
    }

    /// Prints JSON.
    pub(super) fn print_json(&self, value: &serde_json::Value) {
        self.print(&format!("{value:#}\n"));
    }

    /// Prints a result: a line, or the same as JSON.
    pub(super) fn tell(&self, line: &str, value: &serde_json::Value) {
        match self.is_json() {
            true => self.print_json(value),
            false => self.print(&format!("{line}\n")),
        }
    }

    /// Prints a table: one that fits where people look at it, else one with the columns of Kafka's tools.
    pub(super) fn print_table(&self, table: &Table) {
        let text = table.text(self.room());
        let (head, rows) = text.split_at(text.find('\n').unwrap_or_default());
        self.write(&Style::Bold.of(head, &std::io::stdout()));
        self.print(rows);
    }

    /// Prints a table whose columns are parted by tabs where a program reads it, or as JSON with numbers in the
    /// `numeric` columns.
    pub(super) fn print_records(&self, table: &Table, numeric: &[&str]) {
        if self.is_json() {
            self.print_json(&table.json(numeric));
        } else if self.is_terminal() {
            self.print_table(table);
        } else {
            self.print(&table.tabbed());
        }
    }

    /// Whether people look at what is printed.
    pub(super) fn is_terminal(&self) -> bool {
        std::io::stdout().is_terminal()
    }

    /// How many letters a line may have, if it goes to a terminal.
    fn room(&self) -> Option<usize> {
        let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok();
        let size = size.filter(|_| self.is_terminal())?;
        // One that does not know its size has none.
        Some(usize::from(size.ws_col)).filter(|columns| *columns > 0)
    }

    /// Says something that is no result.
    pub(super) fn note(&self, sentence: &str) {
        // Nobody has to read it.
        let _ = writeln!(std::io::stderr().lock(), "{sentence}");
    }

    /// Names one of several things that failed; the others go on.
    pub(super) fn failed(&self, name: impl Display, error: &ClientError) {
        fail(&format!("{}: {error}", shown(name)));
        let status = match error {
            ClientError::Undecided(_) => UNDECIDED,
            _ => FAILED,
        };
        self.status.set(self.status.get().max(status));
    }
}

/// Whether a terminal takes this for more than a letter.
fn is_command(letter: char) -> bool {
    letter.is_control() && !matches!(letter, '\n' | '\t')
}

fn written_out(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        match is_command(letter) {
            true => shown.extend(letter.escape_default()),
            false => shown.push(letter),
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_says_whether_something_may_have_changed() {
        let told = |error: ClientError| Failure::from(error).status;
        assert_eq!(told(ClientError::Invalid("no".to_owned())), 1);
        assert_eq!(told(ClientError::Unreachable("nobody".to_owned())), 2);
        assert_eq!(told(ClientError::Undecided("silence".to_owned())), 3);
    }

    #[test]
    fn a_terminal_is_sent_no_commands_of_strangers() {
        let text = "readers\u{1b}]0;me\u{7}\tüber\n";
        assert_eq!(written_out(text), "readers\\u{1b}]0;me\\u{7}\tüber\n");
    }
}
