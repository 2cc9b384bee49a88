//! The shared frame of all client commands: connection options, output and exit status.
//!
//! Every client command runs inside [`run`]. Each failure is reported on standard error, and the
//! exit status is:
//!
//! - 1 if a request was rejected or failed,
//! - 2 if no broker was reachable and nothing was changed,
//! - 3 if a request was sent and its outcome is unknown.

use std::cell::Cell;
use std::fmt::Display;
use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::connection_watch::ConnectionWatch;
use super::kafka_scripts::is_running_as_script;
use super::signals::interruptible;
use super::table::Table;
use super::terminal::{HEADER, escape_controls, escape_json_controls, styled};
use super::{fail, foreign_settings, java_options, print_error, warn};
use crate::client_properties::{CONTROLLERS, SERVERS, last_value};
use crate::client_properties::{properties_of, read_file, warn_about_ignored};
use crate::profiles::{self, AddressSource};
use milena_client::{Admin, Client, ClientError};
use milena_net::LocalBoxFuture;
use milena_registry::client::Error as RegistryError;
use milena_security::sasl::kerberos::GSSAPI;
use milena_security::sasl::login_modules;
use milena_settings::properties::encoding;
use milena_wire::model::shown;

/// How long to wait for the first broker. This is enough for one that has just been started.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long Kafka's tools wait for it. Start-up scripts run them before the broker is ready.
const SCRIPT_CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// A wait that no process outlasts, and whose deadline does not overflow.
const UNLIMITED: Duration = Duration::from_secs(u32::MAX as u64);

/// The exit status for a rejected or failed request.
const FAILED: u8 = 1;
/// The exit status if no broker was reachable.
const UNREACHABLE: u8 = 2;
/// The exit status for a request with an unknown outcome.
pub(super) const UNDECIDED: u8 = 3;

/// The options that all client commands share.
#[derive(Debug, Args)]
pub(super) struct SessionArguments {
    /// Comma-separated broker addresses, by default on port 9092; also --brokers [default: $MILENA_BOOTSTRAP_SERVER, the profile's,
    /// or localhost:9092]
    // These abbreviations would be ambiguous because of --bootstrap-controller.
    #[arg(
        short,
        long,
        aliases = ["bo", "boo", "boot", "boots", "bootst", "bootstr", "bootstra", "bootstrap", "bootstrap-"],
        value_name = "HOST:PORT",
        help_heading = "Client options",
        global = true
    )]
    bootstrap_server: Option<String>,
    /// Use the address and login of this profile; see `milena profiles`
    #[arg(
        long,
        value_name = "NAME",
        help_heading = "Client options",
        global = true
    )]
    profile: Option<String>,
    /// Comma-separated controller addresses, to administer the cluster without a broker
    #[arg(
        long,
        value_name = "HOST:PORT",
        help_heading = "Client options",
        conflicts_with = "bootstrap_server",
        global = true
    )]
    bootstrap_controller: Option<String>,
    /// Properties file with Kafka client settings, such as TLS and SASL options
    #[arg(long, aliases = ["producer.config", "consumer.config", "admin.config"], value_name = "FILE", help_heading = "Client options", global = true)]
    command_config: Option<PathBuf>,
    /// Kafka client setting, such as request.timeout.ms=5000; overrides --command-config
    /// (repeatable)
    #[arg(
        long, aliases = ["producer-property", "consumer-property"],
        value_name = "KEY=VALUE",
        help_heading = "Client options",
        global = true
    )]
    command_property: Vec<String>,
    /// Client setting as in kcat or rpk, such as sasl.username=alice or user=alice (repeatable)
    #[arg(
        short = 'X',
        value_name = "KEY=VALUE",
        help_heading = "Client options",
        global = true
    )]
    foreign_setting: Vec<String>,
    /// Output format
    #[arg(
        long,
        value_enum,
        default_value_t,
        help_heading = "Client options",
        global = true
    )]
    output: Format,
}

/// The output format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    /// Text, compatible with the output of Kafka's tools
    #[default]
    Text,
    /// JSON
    Json,
    /// Only `consume` has the following formats, and lists them in its help.
    #[value(hide = true)]
    DecodedJson,
    #[value(hide = true)]
    Csv,
}

/// The message and exit status of a command that ends early.
#[derive(Debug)]
pub(super) struct Failure {
    message: String,
    status: u8,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl Failure {
    /// Creates a failure without a message, for a command that stopped cleanly, usually on a
    /// signal.
    pub(super) fn stopped(status: u8) -> Failure {
        let message = String::new();
        Failure { message, status }
    }

    /// Creates a failure for a change whose outcome is unknown.
    pub(super) fn undecided(message: String) -> Failure {
        let status = UNDECIDED;
        Failure { message, status }
    }

    pub(super) fn with_status(self, status: u8) -> Failure {
        Failure { status, ..self }
    }

    /// Returns whether no broker was reachable.
    pub(super) fn is_unreachable(&self) -> bool {
        self.status == UNREACHABLE
    }

    /// Returns whether this failure came from [`Failure::stopped`].
    pub(super) fn is_stop(&self) -> bool {
        self.message.is_empty()
    }
}

/// The result of a command.
pub(super) type Done = Result<(), Failure>;

impl From<String> for Failure {
    fn from(message: String) -> Failure {
        let status = FAILED;
        Failure { message, status }
    }
}

impl From<&str> for Failure {
    fn from(message: &str) -> Failure {
        Failure::from(message.to_owned())
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Failure {
            message: error.to_string(),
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

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Failure {
        let status = match error {
            RegistryError::Rejected { .. } => FAILED,
            RegistryError::Absent(_) | RegistryError::Unavailable(_) => UNREACHABLE,
            RegistryError::UnknownOutcome(_) => UNDECIDED,
        };
        Failure {
            message: error.to_string(),
            status,
        }
    }
}

/// Reads a file in any encoding that a properties file may have.
pub(super) fn read_text(path: &Path) -> Result<String, String> {
    let invalid = |(line, why)| format!("{}:{line}: {why}", path.display());
    Ok(encoding::decode(&read_file(path)?)
        .map_err(invalid)?
        .into_owned())
}

pub(super) fn read_json(path: &Path) -> Result<serde_json::Value, String> {
    serde_json::from_str(&read_text(path)?)
        .map_err(|error| format!("{}: invalid JSON: {error}", path.display()))
}

/// Takes the login from the JAAS file of `KAFKA_OPTS`, if the settings use SASL and have no
/// `sasl.jaas.config` or keytab.
fn add_jaas_file_login(settings: &mut Vec<(String, String)>) -> Result<(), String> {
    const JAAS: &str = "sasl.jaas.config";
    let upper_case = |key| {
        last_value(settings, key)
            .unwrap_or_default()
            .to_ascii_uppercase()
    };
    let needs_login = upper_case("security.protocol").starts_with("SASL_")
        && [JAAS, "sasl.kerberos.keytab"]
            .iter()
            .all(|key| last_value(settings, key).is_none());
    let mechanism = Some(upper_case("sasl.mechanism")).filter(|name| !name.is_empty());
    let found = login_modules().find(|(name, _)| *name == mechanism.as_deref().unwrap_or(GSSAPI));
    if needs_login && let Some((_, module)) = found {
        // Without a mechanism, the client reports that the key is missing.
        let login = java_options::client_login(module)
            .or_else(|error| mechanism.map_or(Ok(None), |_| Err(error)))?;
        settings.extend(login.map(|login| (JAAS.to_owned(), login)));
    }
    Ok(())
}

impl SessionArguments {
    /// Returns the client settings, of which later ones override earlier ones, and the source of
    /// the address.
    fn settings(&self) -> Result<(Vec<(String, String)>, AddressSource), String> {
        let file = self.command_config.as_deref();
        let mut settings = properties_of(file, &self.command_property)?;
        if let Some(server) = &self.bootstrap_server {
            settings.push((SERVERS.to_owned(), server.clone()));
        }
        if let Some(controller) = &self.bootstrap_controller {
            settings.push((SERVERS.to_owned(), String::new()));
            settings.push((CONTROLLERS.to_owned(), controller.clone()));
        }
        let foreign = foreign_settings::translate(&self.foreign_setting)?;
        let (mut settings, source) =
            profiles::complete(self.profile.as_deref(), foreign, settings)?;
        foreign_settings::add_default_ports(&mut settings);
        warn_about_ignored(&settings);
        add_jaas_file_login(&mut settings)?;
        Ok((settings, source))
    }

    /// Creates a client with `more` applied on top of the settings, and waits until a broker
    /// responds.
    async fn connect(&self, more: &[(&str, String)], wait: Wait) -> Result<Session, Failure> {
        let (given, source) = self.settings()?;
        let mut settings: Vec<(&str, &str)> = given.iter().map(|(k, v)| (&**k, &**v)).collect();
        settings.extend(more.iter().map(|(key, value)| (*key, &**value)));
        let watch = ConnectionWatch::default();
        let client = Client::over(Arc::new(watch.clone()), &settings)?;
        let admin = client.admin()?;
        if let Some(wait) = wait.duration(&client) {
            if wait > CONNECT_TIMEOUT {
                watch.enable();
            }
            let connected = interruptible(admin.connect(wait)).await?;
            connected.map_err(|error| {
                let status = status(&error);
                let tried = wait.as_secs();
                let message = match status {
                    UNREACHABLE => format!("{error}; tried for {tried} seconds"),
                    _ => error.to_string(),
                };
                Failure { message, status }
            })?;
            watch.enable();
        }
        Ok(Session {
            client,
            admin,
            settings: given,
            source,
            format: self.output,
            status: Cell::new(0),
            has_printed: Cell::new(false),
        })
    }
}

/// How long a command waits for the first broker.
#[derive(Clone, Copy)]
enum Wait {
    /// The command needs no broker.
    Never,
    Usual,
    /// This long, if that is longer than [`CONNECT_TIMEOUT`].
    For(Duration),
}

impl Wait {
    fn duration(self, client: &Client) -> Option<Duration> {
        let wait = match self {
            Wait::Never => return None,
            Wait::For(wait) => wait,
            Wait::Usual if is_running_as_script() => {
                let timeout = client.setting("default.api.timeout.ms");
                let timeout = timeout.and_then(|ms| ms.parse().ok());
                timeout.map_or(SCRIPT_CONNECT_TIMEOUT, Duration::from_millis)
            }
            Wait::Usual => CONNECT_TIMEOUT,
        };
        Some(wait.max(CONNECT_TIMEOUT))
    }
}

/// The connection and output state of a running command.
pub(super) struct Session {
    /// Creates producers and consumers.
    pub(super) client: Client,
    /// An admin client that is already connected.
    pub(super) admin: Admin,
    settings: Vec<(String, String)>,
    source: AddressSource,
    format: Format,
    /// The exit status of the most severe failure so far.
    status: Cell<u8>,
    /// Whether the command has printed anything, which may have reported a completed change.
    has_printed: Cell<bool>,
}

/// Connects to the cluster, runs `command` and returns the exit status.
pub(super) fn run(
    arguments: &SessionArguments,
    more: &[(&str, String)],
    command: impl AsyncFnOnce(&Session) -> Done,
) -> ExitCode {
    execute(arguments, more, Wait::Usual, boxed(command))
}

/// Like [`run`], but waits for the first broker for `wait`, and at least a few seconds.
pub(super) fn run_waiting(
    arguments: &SessionArguments,
    more: &[(&str, String)],
    wait: Duration,
    command: impl AsyncFnOnce(&Session) -> Done,
) -> ExitCode {
    execute(arguments, more, Wait::For(wait), boxed(command))
}

/// Like [`run`], for a consumer. Under the name of Kafka's script, it waits for the first broker
/// for `timeout_ms`, or else without a limit.
pub(super) fn run_consumer(
    arguments: &SessionArguments,
    timeout_ms: Option<u64>,
    command: impl AsyncFnOnce(&Session) -> Done,
) -> ExitCode {
    let wait = if is_running_as_script() {
        Wait::For(timeout_ms.map_or(UNLIMITED, Duration::from_millis))
    } else {
        Wait::Usual
    };
    execute(arguments, &[], wait, boxed(command))
}

/// Like [`run`], for a command that needs no broker.
pub(super) fn run_unconnected(
    arguments: &SessionArguments,
    command: impl AsyncFnOnce(&Session) -> Done,
) -> ExitCode {
    execute(arguments, &[], Wait::Never, boxed(command))
}

/// A command behind a box, so that all commands share one copy of the runtime's loop.
type Command<'a> = Box<dyn FnOnce(Rc<Session>) -> LocalBoxFuture<'a, Done> + 'a>;

fn boxed<'a>(command: impl AsyncFnOnce(&Session) -> Done + 'a) -> Command<'a> {
    Box::new(|session| Box::pin(async move { command(&session).await }))
}

fn execute(
    arguments: &SessionArguments,
    more: &[(&str, String)],
    wait: Wait,
    command: Command<'_>,
) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return fail(&format!("cannot start the async runtime: {error}")),
    };
    let ended = runtime.block_on(async {
        let session = Rc::new(arguments.connect(more, wait).await?);
        let done = command(Rc::clone(&session)).await;
        done.map_err(|failure| session.adjust_status(failure))?;
        Ok(session.status.get())
    });
    match ended {
        Ok(status) => ExitCode::from(status),
        Err(Failure { message, status }) => {
            if !message.is_empty() {
                print_error(&message);
            }
            ExitCode::from(status)
        }
    }
}

impl Session {
    /// Returns another client, with `value` for `key` unless the user has set that.
    pub(super) fn client_with_default(
        &self,
        key: &str,
        value: &str,
    ) -> Result<Client, ClientError> {
        let mut settings = vec![(key, value)];
        settings.extend(self.settings.iter().map(|(k, v)| (&**k, &**v)));
        Client::with(&settings)
    }

    /// Turns status 2 into 1 once the command has made progress, because status 2 promises that
    /// nothing was changed.
    fn adjust_status(&self, mut failure: Failure) -> Failure {
        let has_begun = self.has_printed.get() || self.status.get() != 0;
        if failure.status == UNREACHABLE && has_begun {
            failure.status = FAILED;
        }
        failure
    }

    /// Prints a warning if the metadata that the command has shown may be outdated.
    pub(super) async fn warn_if_stale(&self) {
        if self.is_to_controllers() {
            return;
        }
        // Apache Kafka and older releases do not support the request.
        if let Ok(Some(reason)) = self.admin.staleness().await {
            let reason = shown(reason);
            warn(&format!(
                "{reason}; this is its last known state. Run `milena cluster health`"
            ));
        }
    }

    /// Names the cluster on standard error, before a change that cannot be undone. A script that
    /// gives the address itself gets the same output as from Kafka's tools.
    pub(super) fn name_cluster(&self) {
        let key = if self.is_to_controllers() {
            CONTROLLERS
        } else {
            SERVERS
        };
        let address = self.client.setting(key).unwrap_or_default();
        match &self.source {
            AddressSource::CommandLine if !std::io::stderr().is_terminal() => {}
            AddressSource::CommandLine => self.note(&format!("cluster: {address}")),
            AddressSource::Profile(name) => {
                self.note(&format!("cluster: {address} (profile {name})"));
            }
            AddressSource::Environment => {
                self.note(&format!("cluster: {address} (MILENA_BOOTSTRAP_SERVER)"));
            }
            AddressSource::Default => self.note(&format!("cluster: {address} (the default)")),
        }
    }

    /// Returns whether the user has set this client property.
    pub(super) fn has_setting(&self, key: &str) -> bool {
        last_value(&self.settings, key).is_some()
    }

    /// Returns whether the session is connected to controllers instead of brokers.
    pub(super) fn is_to_controllers(&self) -> bool {
        !self.has_setting(SERVERS)
    }

    pub(super) fn format(&self) -> Format {
        self.format
    }

    /// Returns whether `--output json` was given.
    pub(super) fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Prints text. On a terminal, control characters are escaped.
    pub(super) fn print(&self, text: &str) {
        self.count_output(super::print(text));
    }

    fn count_output(&self, status: ExitCode) {
        self.has_printed.set(true);
        if status != ExitCode::SUCCESS {
            self.status.set(FAILED);
        }
    }

    /// Prints indented JSON.
    pub(super) fn print_json(&self, value: &serde_json::Value) {
        self.print(&escape_json_controls(&format!("{value:#}\n")));
    }

    /// Prints a result as a line of text or as JSON, depending on `--output`.
    pub(super) fn print_result(&self, line: &str, value: &serde_json::Value) {
        if self.is_json() {
            self.print_json(value)
        } else {
            self.print(&format!("{line}\n"))
        }
    }

    /// Prints a table: fitted to the width of a terminal, or otherwise with the column widths of
    /// Kafka's tools.
    pub(super) fn print_table(&self, table: &Table) {
        let text = table.text(self.terminal_width());
        let (head, rows) = text.split_at(text.find('\n').unwrap_or_default());
        let head = styled(HEADER, head, &std::io::stdout());
        self.count_output(super::print_unescaped(&head));
        self.print(rows);
    }

    /// Prints a table as JSON, fitted to a terminal, or tab-separated. In JSON, the `numeric`
    /// columns are numbers.
    pub(super) fn print_records(&self, table: &Table, numeric: &[&str]) {
        if self.is_json() {
            self.print_json(&table.json(numeric));
        } else if self.is_terminal() {
            self.print_table(table);
        } else {
            self.print(&table.tabbed());
        }
    }

    /// Returns whether standard output is a terminal.
    pub(super) fn is_terminal(&self) -> bool {
        std::io::stdout().is_terminal()
    }

    /// Returns the terminal width, or `None` if standard output is not a terminal.
    fn terminal_width(&self) -> Option<usize> {
        let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok();
        let size = size.filter(|_| self.is_terminal())?;
        // A terminal of unknown size reports zero columns.
        Some(usize::from(size.ws_col)).filter(|columns| *columns > 0)
    }

    /// Prints a note to standard error, with control characters escaped.
    pub(super) fn note(&self, message: &str) {
        let message = escape_controls(message);
        // A closed standard error is not a failure.
        let _ = writeln!(std::io::stderr().lock(), "{message}");
    }

    /// Whether [`Session::failed`] was called.
    pub(super) fn has_failed(&self) -> bool {
        self.status.get() != 0
    }

    /// Reports the failure of one item and raises the exit status. The command continues with the
    /// other items.
    pub(super) fn failed(&self, name: impl Display, error: &ClientError) {
        print_error(&format!("{}: {error}", shown(name)));
        let status = match error {
            ClientError::Undecided(_) => UNDECIDED,
            _ => FAILED,
        };
        self.status.set(self.status.get().max(status));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_status_reflects_whether_something_may_have_changed() {
        let status_of = |error: ClientError| Failure::from(error).status;
        assert_eq!(status_of(ClientError::Invalid("no".to_owned())), 1);
        assert_eq!(
            status_of(ClientError::Unreachable("no route".to_owned())),
            2
        );
        assert_eq!(status_of(ClientError::Undecided("timeout".to_owned())), 3);
    }
}
