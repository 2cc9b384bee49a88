//! `milena mirrors`: creates and controls mirrors, and compares them with their sources.
//!
//! The brokers do the work. A command that waits only observes, so ending it changes nothing.

mod properties;
mod report;
mod wait;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgGroup, Args};
use serde_json::json;
use tokio::task::LocalSet;

use super::session::{self, Done, Failure, Session, SessionArguments};
use super::terminal;
use milena_metadata::mirrors::pattern;
use milena_mirror::{Outside, Source, verify};
use milena_wire::model::mirror::{
    Action, Check, Fate, Inventory, MirrorStatus, Operation, Properties,
};
use milena_wire::model::shown;

const ALL_TOPICS: &str = ".*";

/// The arguments of `milena mirrors`.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("action"),
    group = ArgGroup::new("properties").multiple(true)
)]
#[allow(clippy::struct_excessive_bools)]
pub(super) struct MirrorsArguments {
    /// List the mirrors with their progress (the default)
    #[arg(long, group = "action")]
    list: bool,
    /// Show the state and lag of each partition
    #[arg(long, group = "action")]
    describe: bool,
    /// List the missing permissions, the size, and what would be left behind; changes nothing
    #[arg(long, group = "action")]
    check: bool,
    /// Check a source, and store its address and credentials
    #[arg(long, group = "action", requires_all = ["mirror", "properties"])]
    create: bool,
    /// Replace the properties; without --mirror-config, change single mirror.* keys
    #[arg(long, group = "action", requires_all = ["mirror", "properties"])]
    alter: bool,
    /// Check the matching topics, and mirror them and future ones
    #[arg(long, group = "action", requires_all = ["mirror", "topics"])]
    start: bool,
    /// Stop copying for now
    #[arg(long, group = "action", requires = "mirror")]
    pause: bool,
    /// End a pause or a waiting promotion, and retry failed partitions
    #[arg(long, group = "action", requires = "mirror")]
    resume: bool,
    /// Continue failed partitions by discarding the records that the source does not have
    #[arg(long, group = "action", requires_all = ["mirror", "topics"])]
    recover: bool,
    /// Wait until a group has stopped in the source, and its offsets are copied
    #[arg(long = "move", group = "action", requires_all = ["mirror", "group"])]
    move_groups: bool,
    /// Compare the records, group offsets and schemas; the exit status is 0 if they are equal and
    /// nothing is left behind, 1 if not, and 3 if that is unknown
    #[arg(long, group = "action", requires_all = ["mirror", "properties"])]
    verify: bool,
    /// Make topics writable once the source is idle and everything is copied
    #[arg(long, group = "action", requires_all = ["mirror", "topics"])]
    promote: bool,
    /// Fail over: make topics writable now, without the records that are not copied yet
    #[arg(long, group = "action", requires_all = ["mirror", "topics"])]
    stop: bool,
    /// Forget a mirror whose topics are all promoted
    #[arg(long, group = "action", requires = "mirror")]
    delete: bool,
    /// Name of the mirror
    #[arg(long, value_name = "NAME")]
    mirror: Option<String>,
    /// Properties file of a Kafka client for the source, with optional mirror.* keys
    #[arg(long, value_name = "FILE", group = "properties")]
    mirror_config: Option<PathBuf>,
    /// Property of the mirror; overrides --mirror-config (repeatable)
    #[arg(long, value_name = "KEY=VALUE", group = "properties")]
    mirror_property: Vec<String>,
    /// Regular expression for whole topic names; a comma separates alternatives
    #[arg(long, alias = "topic", value_name = "PATTERN")]
    topics: Option<String>,
    /// Topics to leave out of --topics, in the same form
    #[arg(long, value_name = "PATTERN")]
    exclude: Option<String>,
    /// Group to move (repeatable)
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,
    /// Start although the check finds errors, and do not ask before --promote, --stop or --recover
    #[arg(long)]
    force: bool,
    /// How long to wait, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 120_000, value_parser = crate::typed_values::milliseconds::<u32>)]
    timeout: u32,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs `milena mirrors`.
pub(super) fn run(arguments: &MirrorsArguments) -> ExitCode {
    let file = arguments.mirror_config.as_deref();
    let is_given = file.is_some() || !arguments.mirror_property.is_empty();
    let properties = is_given.then(|| properties::read(file, &arguments.mirror_property));
    let properties = match properties.transpose() {
        Ok(properties) => properties,
        Err(message) => return super::fail(&message),
    };
    session::run(&arguments.session, &[], async |session| {
        let command = Command {
            session,
            arguments,
            mirror: arguments.mirror.as_deref().unwrap_or_default(),
            topics: arguments.topics.as_deref().unwrap_or(ALL_TOPICS),
        };
        command.execute(properties).await
    })
}

struct Command<'a> {
    session: &'a Session,
    arguments: &'a MirrorsArguments,
    mirror: &'a str,
    topics: &'a str,
}

impl Command<'_> {
    async fn execute(&self, properties: Option<Properties>) -> Done {
        let given = self.arguments;
        let mirror = self.mirror.to_owned();
        match properties {
            _ if given.check => self.fail_on_errors(&self.check(properties).await?, ""),
            Some(properties) if given.create => self.create(properties).await,
            Some(properties) if given.verify => self.verify(properties).await,
            Some(properties) => {
                let is_partial = given.mirror_config.is_none();
                let operation = Operation::Alter {
                    mirror,
                    properties,
                    is_partial,
                };
                self.change(operation, "Altered").await
            }
            None if given.start => self.start().await,
            None if given.pause => self.change(self.apply(Action::Pause), "Paused").await,
            None if given.resume => self.change(self.apply(Action::Resume), "Resumed").await,
            None if given.recover => self.recover().await,
            None if given.move_groups => self.move_groups().await,
            None if given.promote => self.promote(Action::Promote).await,
            None if given.stop => self.promote(Action::Stop).await,
            None if given.delete => self.change(Operation::Delete { mirror }, "Deleted").await,
            None => self.show().await,
        }
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(self.arguments.timeout.into())
    }

    fn apply(&self, action: Action) -> Operation {
        Operation::Apply {
            mirror: self.mirror.to_owned(),
            topics: self.topics.to_owned(),
            action,
        }
    }

    async fn change(&self, operation: Operation, verb: &str) -> Done {
        let topics = match &operation {
            Operation::Apply { topics, .. } => format!(" for the topics {}", shown(topics)),
            _ => String::new(),
        };
        self.session.admin.mirror(operation).await?;
        let line = format!("{verb} mirror {}{topics}.", self.mirror);
        let result = json!({ "mirror": self.mirror, "result": verb.to_lowercase() });
        self.session.print_result(&line, &result);
        Ok(())
    }

    /// Returns the mirror of `--mirror` or all, with only the topics that match `--topics`.
    async fn mirrors(&self) -> Result<Vec<MirrorStatus>, Failure> {
        let pattern = pattern(self.topics).map_err(|error| error.to_string())?;
        let mirror = self.arguments.mirror.clone();
        let response = self.session.admin.mirror(Operation::Describe { mirror });
        let mut mirrors = response.await?.mirrors;
        for mirror in &mut mirrors {
            mirror.topics.retain(|topic| pattern.matches(&topic.name));
        }
        Ok(mirrors)
    }

    async fn status(&self) -> Result<MirrorStatus, Failure> {
        let status = self.mirrors().await?.pop();
        Ok(status.ok_or_else(|| format!("There is no mirror {}.", shown(self.mirror)))?)
    }

    async fn show(&self) -> Done {
        let given = self.arguments;
        let mirrors = self.mirrors().await?;
        let is_narrowed = given.mirror.is_some() || given.topics.is_some();
        if self.session.is_json() {
            self.session.print_json(&json!(mirrors));
        } else if mirrors.is_empty() {
            self.session.note("This cluster has no mirrors.");
        } else if given.describe || (is_narrowed && !given.list) {
            report::describe(self.session, &mirrors);
        } else {
            report::list(self.session, &mirrors);
        }
        Ok(())
    }

    async fn check(&self, properties: Option<Properties>) -> Result<Check, Failure> {
        if properties.is_none() && self.arguments.mirror.is_none() {
            return Err("--check needs --mirror-config or --mirror".into());
        }
        let operation = Operation::Check {
            mirror: self.arguments.mirror.clone(),
            properties,
            topics: self.topics.to_owned(),
            exclude: self.arguments.exclude.clone(),
        };
        let check = self.session.admin.mirror(operation).await?.check;
        let text = report::check(&check);
        if self.arguments.check {
            self.session.print_result(&text, &json!(check));
        } else {
            text.lines().for_each(|line| self.session.note(line));
        }
        Ok(check)
    }

    fn fail_on_errors(&self, check: &Check, advice: &str) -> Done {
        if check.findings.iter().any(|it| it.is_error) && !self.arguments.force {
            return Err(format!("the check has found errors{advice}").into());
        }
        Ok(())
    }

    /// Errors do not prevent this, because `--start` may select other topics.
    async fn create(&self, properties: Properties) -> Done {
        self.check(Some(properties.clone())).await?;
        let mirror = self.mirror.to_owned();
        let operation = Operation::Create { mirror, properties };
        self.change(operation, "Created").await?;
        self.session.note("It copies nothing until --start.");
        Ok(())
    }

    async fn start(&self) -> Done {
        let advice = ", so nothing was started; correct them, or use --exclude or --force";
        let check = self.check(None).await?;
        self.fail_on_errors(&check, advice)?;
        let exclude = self.arguments.exclude.clone();
        self.change(self.apply(Action::Start { exclude }), "Started")
            .await?;
        if self.arguments.force {
            return Ok(());
        }
        wait::for_topics(self, &check.topics).await
    }

    fn confirm(&self, question: &str) -> Done {
        if self.arguments.force || !terminal::is_interactive() {
            return Ok(());
        }
        self.session.name_cluster();
        let is_confirmed = terminal::confirm(question);
        is_confirmed
            .then_some(())
            .ok_or_else(|| "nothing was changed".into())
    }

    async fn recover(&self) -> Done {
        let failures = report::failures(&self.status().await?);
        if failures.is_empty() {
            return Err(format!("no partition of {} has failed", shown(self.topics)).into());
        }
        failures.iter().for_each(|line| self.session.note(line));
        self.confirm("Discard these records?")?;
        self.change(self.apply(Action::Recover), "Recovered").await
    }

    async fn move_groups(&self) -> Done {
        for group in &self.arguments.group {
            wait::for_group(self, group).await?;
        }
        let groups = &self.arguments.group;
        let lines = groups.iter().map(|group| {
            let group = shown(group);
            format!("Moved group {group}. Start its consumers on this cluster.")
        });
        let result = json!({ "mirror": self.mirror, "movedGroups": groups });
        self.session
            .print_result(&lines.collect::<Vec<_>>().join("\n"), &result);
        Ok(())
    }

    /// Shows what a promotion would leave behind, and returns whether that is nothing. A failure
    /// does not prevent the promotion, which itself waits for the source.
    async fn show_inventory(&self) -> bool {
        let operation = Operation::TakeInventory {
            mirror: self.mirror.to_owned(),
            topics: self.topics.to_owned(),
        };
        let taken = self.session.admin.mirror(operation).await;
        let inventory = match taken.map(|response| response.inventory) {
            Ok(inventory) => inventory.unwrap_or_default(),
            Err(error) => Inventory {
                unknown: vec![format!("what is left behind: {error}")],
                ..Inventory::default()
            },
        };
        let lines = report::accounted_for(&inventory).chain(report::omissions(&inventory));
        lines.for_each(|line| self.session.note(&line));
        inventory.with_fate(Fate::LeftBehind).next().is_none() && inventory.unknown.is_empty()
    }

    /// Repeating the command after its topics were promoted only prints the result again.
    async fn promote(&self, action: Action) -> Done {
        let status = self.status().await?;
        let may_release = action == Action::Stop && status.is_holding_registry;
        if status.topics.is_empty() && !may_release {
            let (mirror, topics) = (self.mirror, shown(self.topics));
            return Err(format!("the mirror {mirror} has no topic that matches {topics}").into());
        }
        let is_promoted = wait::is_promoted(&status);
        let is_planned = action == Action::Promote;
        if is_planned {
            let is_complete = self.show_inventory().await;
            if !is_complete && !is_promoted {
                self.confirm("Promote without these?")?;
            }
        } else if !is_promoted {
            // The notes name the topics that were never created.
            report::notes(&status).for_each(|line| self.session.note(&line));
            let lag = report::lag(status.totals());
            self.confirm(&format!("The lag is {lag}. Stop copying permanently?"))?;
        }
        // A stop also keeps future topics out, and releases the registry.
        if action == Action::Stop || !is_promoted {
            self.session.admin.mirror(self.apply(action)).await?;
        }
        let status = wait::for_promotion(self, is_planned).await?;
        self.session
            .print_result(&report::promotion(&status), &json!(status));
        Ok(())
    }

    async fn verify(&self, mut properties: Properties) -> Done {
        let status = self.status().await?;
        let mut own = status.properties.0.clone();
        own.retain(|key, _| key.starts_with("mirror."));
        properties.0.extend(own);
        let admin = &self.session.admin;
        let comparison = async {
            let outside = Outside::of_this_process();
            let source = Source::open(&outside, &properties, Some(&status.source_cluster_id))?;
            verify::run(&source, admin, &status, self.topics, self.timeout()).await
        };
        let verdict = LocalSet::new().run_until(comparison).await;
        let verdict = verdict.map_err(|error| Failure::undecided(error.to_string()))?;
        self.session
            .print_result(&report::verdict(&verdict), &json!(verdict));
        match (&verdict.differences[..], &verdict.unknown[..]) {
            ([], []) => Ok(()),
            ([], _) => Err(Failure::undecided(
                "the comparison is incomplete".to_owned(),
            )),
            _ => Err("the clusters differ".into()),
        }
    }
}
