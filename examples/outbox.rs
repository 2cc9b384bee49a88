//! Writes an order to the program's own store and a record to a topic atomically, with two-phase
//! commit. After a crash either both exist or neither does, and no outbox table has to be polled.
//!
//! `cargo run --example outbox`

use std::error::Error;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use milena::broker::{Broker, BrokerHandle, Environment};
use milena::client::{PreparedTxnState, Producer};
use milena::config::ServerConfig;

const TWO_PHASE_COMMIT: (&str, &str) = ("transaction.two.phase.commit.enable", "true");

/// The program's own store: the orders, and the transaction prepared with the latest one. A
/// database would update two tables in one commit; this example replaces one file atomically.
struct Store(PathBuf);

impl Store {
    fn lines(&self) -> io::Result<Vec<String>> {
        match fs::read_to_string(&self.0) {
            Ok(text) => Ok(text.lines().map(str::to_owned).collect()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    fn orders(&self) -> io::Result<Vec<String>> {
        Ok(self.lines()?.into_iter().skip(1).collect())
    }

    fn prepared(&self) -> Result<Option<PreparedTxnState>, Box<dyn Error>> {
        let lines = self.lines()?;
        Ok(lines.first().map(|first| first.parse()).transpose()?)
    }

    /// Stores the order with its prepared transaction. This is the commit point.
    fn commit(&self, order: &str, prepared: PreparedTxnState) -> io::Result<()> {
        let mut lines = vec![prepared.to_string()];
        lines.extend(self.orders()?);
        lines.push(order.to_owned());
        let next = self.0.with_extension("next");
        fs::write(&next, lines.join("\n"))?;
        fs::rename(next, &self.0)
    }
}

/// Where the program crashes.
#[derive(Clone, Copy, PartialEq)]
enum Crash {
    Never,
    BeforeStoreCommit,
    AfterStoreCommit,
}

/// Starts the producer, and commits or aborts the transaction that a crash left prepared.
async fn start(broker: &BrokerHandle, store: &Store) -> Result<Producer, Box<dyn Error>> {
    let settings = [("transactional.id", "orders"), TWO_PHASE_COMMIT];
    let producer = broker.client(&[])?.producer(&settings)?;
    producer.init_transactions_keeping_prepared().await?;
    producer.complete_transaction(store.prepared()?).await?;
    Ok(producer)
}

async fn order(
    producer: &Producer,
    store: &Store,
    order: &str,
    crash: Crash,
) -> Result<(), Box<dyn Error>> {
    producer.begin_transaction()?;
    drop(producer.send("orders", order));
    drop(producer.send("invoices", format!("for {order}")));
    let prepared = producer.prepare_transaction().await?;
    if crash == Crash::BeforeStoreCommit {
        return Ok(());
    }
    store.commit(order, prepared)?;
    if crash == Crash::AfterStoreCommit {
        return Ok(());
    }
    producer.commit_transaction().await?;
    Ok(())
}

async fn run(store: &Store) -> Result<(), Box<dyn Error>> {
    let config = ServerConfig::embedded(&[TWO_PHASE_COMMIT])?;
    let broker = Broker::spawn(config, Environment::in_memory()).await?;
    for (name, crash) in [
        ("a lamp", Crash::Never),
        ("a table", Crash::BeforeStoreCommit),
        ("a chair", Crash::AfterStoreCommit),
        ("a bed", Crash::Never),
    ] {
        let producer = start(&broker, store).await?;
        order(&producer, store, name, crash).await?;
        println!("{name}: the store has {:?}", store.orders()?);
    }
    drop(start(&broker, store).await?);
    println!("Readers of committed records see the same orders, and an invoice for each.");
    broker.stop().await?;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let path = std::env::temp_dir().join(format!("milena-outbox-{}", std::process::id()));
    let ended = run(&Store(path.clone())).await;
    remove(&path)?;
    ended
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
