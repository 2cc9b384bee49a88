//! `milena log-dirs --scrub`: makes running brokers verify their logs, and shows the progress.
//!
//! The brokers do the work, and continue if the command is interrupted. Invariant: the command
//! succeeds only if every broker has finished without a finding.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::session::{Done, Session};
use super::table::bytes;
use super::terminal::Progress;
use milena_wire::model::health::ScrubStatus;
use milena_wire::model::{BrokerId, shown};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The polls between two lines of progress if there is no terminal.
const POLLS_PER_LINE: u64 = 20;

type Statuses = BTreeMap<BrokerId, ScrubStatus>;

pub(super) async fn run(
    session: &Session,
    mut brokers: Option<Vec<BrokerId>>,
    topics: &[String],
) -> Done {
    if brokers.is_none() {
        // Unlike the metadata, this includes the brokers that are down.
        let nodes = session.admin.cluster_health().await?.nodes;
        brokers = Some(
            nodes
                .iter()
                .filter(|it| it.is_broker)
                .map(|it| it.id)
                .collect(),
        );
    }
    let mut statuses = Statuses::new();
    let mut progress = Progress::new(100, "%");
    for poll in 0_u64.. {
        let start = (poll == 0).then(|| topics.to_vec());
        for (broker, result) in session.admin.scrub(brokers, start).await? {
            match result {
                Ok(status) => drop(statuses.insert(broker, status)),
                Err(error) => {
                    progress.hide();
                    session.failed(format!("broker {broker}"), &error);
                    statuses.remove(&broker);
                }
            }
        }
        let running = Vec::from_iter(statuses.iter().filter(|it| it.1.is_running).map(|it| *it.0));
        if running.is_empty() {
            break;
        }
        brokers = Some(running);
        let done: u64 = statuses.values().map(|it| it.verified_bytes).sum();
        let total = done.max(statuses.values().map(|it| it.total_bytes).sum());
        let text = || format!("verified {} of {}", bytes(done), bytes(total));
        progress.show_with(done.saturating_mul(100) / total.max(1), text);
        if !progress.is_seen() && poll % POLLS_PER_LINE == 1 {
            session.note(&text());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    drop(progress);
    print(session, &statuses);
    if statuses.values().any(|it| !it.findings.is_empty()) {
        return Err("not all logs are intact; brokers repair damage from other replicas by themselves, and `milena cluster health` shows what remains".into());
    }
    Ok(())
}

fn print(session: &Session, statuses: &Statuses) {
    if session.is_json() {
        let entries = statuses.iter().map(|(broker, it)| {
            json!({
                "broker": broker.0,
                "partitions": it.partitions,
                "verifiedBytes": it.verified_bytes,
                "findings": it.findings,
            })
        });
        return session.print_json(&entries.collect::<Value>());
    }
    for (broker, status) in statuses {
        let size = bytes(status.verified_bytes);
        let count = status.partitions;
        let plural = if count == 1 { "" } else { "s" };
        let verdict = if status.findings.is_empty() {
            "no damage."
        } else {
            "found:"
        };
        session.print(&format!(
            "Broker {broker} verified {size} in {count} partition{plural}; {verdict}\n"
        ));
        for finding in &status.findings {
            session.print(&format!("  {}\n", shown(finding).up_to(1000)));
        }
    }
}
