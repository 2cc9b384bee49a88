//! `milena storage import`: prints the plan for importing a stopped Apache Kafka node, including
//! anything that cannot be imported, and performs it with `--execute`.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use crate::import::ImportPlan;
use crate::terminal::Progress;
use milena_telemetry::log_setup;

/// The arguments of `milena storage import`.
#[derive(Debug, Args)]
pub(crate) struct ImportArguments {
    /// Kafka's log directories: all of log.dirs, and metadata.log.dir if it is set
    #[arg(value_name = "DIR", required = true)]
    from: Vec<PathBuf>,
    /// Log directory to create; must be empty or not exist
    #[arg(long, value_name = "DIR", default_value = "./milena-data")]
    to: PathBuf,
    /// Perform the import instead of printing the plan
    #[arg(long)]
    execute: bool,
}

/// Runs `milena storage import`.
pub(crate) fn run(arguments: &ImportArguments) -> ExitCode {
    match import(arguments) {
        Ok(text) => crate::print(&text),
        Err(message) => crate::fail(&message),
    }
}

fn import(arguments: &ImportArguments) -> Result<String, String> {
    let plan = ImportPlan::new(&arguments.from, &arguments.to, crate::storage::take)?;
    let cluster_id = &plan.properties.cluster_id;
    let node = plan.properties.node_id;
    let directory = plan.to.display().to_string();
    let topics = plan.topic_count;
    let count = plan.partitions.len();
    let mut text =
        format!("cluster {cluster_id}, node {node}: {topics} topics, {count} partitions\n");
    for what in &plan.skipped {
        text.push_str(&format!("not imported: {what}\n"));
    }
    if !arguments.execute {
        text.push_str(&format!(
            "dry run: add --execute to copy the data to {directory}\n"
        ));
        return Ok(text);
    }
    // Print the plan before the copy, which can take a long time.
    io::stdout()
        .lock()
        .write_all(text.as_bytes())
        .map_err(|error| error.to_string())?;
    // Show warnings from log recovery, but not the one about the disabled cleaner.
    log_setup::install(Some("warn,milena::actors::cleaner=error"))?;
    let mut progress = Progress::new(count as u64, "partitions");
    let imported = plan.execute(move |copied| progress.show(copied))?;
    Ok(format!(
        "imported {imported} records into {directory}. Start the broker with Kafka's configuration file, which has your retention and other defaults:\n    \
         milena KAFKA/config/server.properties --override log.dirs={directory} --override node.id={node}\n"
    ))
}
