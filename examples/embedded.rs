//! Runs a broker inside this program, without a second process, files or (at first) sockets.
//!
//! `cargo run --example embedded`

use std::error::Error;

use milena::broker::{Broker, Environment, ProducerRecord, ReadError, RecordStream};
use milena::config::ServerConfig;
use milena::model::Offset;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // Keep all data in memory. `Environment::system()` stores it under `log.dirs` instead.
    let config = ServerConfig::embedded(&[("num.partitions", "1")])?;
    let broker = Broker::spawn(config, Environment::in_memory()).await?;
    println!(
        "embedded broker started, cluster id {}",
        broker.cluster_id()
    );

    // Write to and read from a partition directly, bypassing the Kafka protocol.
    let configs = [("retention.ms", "3600000")];
    broker.create_topic("letters", 1, &configs).await?;
    let letters = broker.partition("letters", 0);
    let reader = tokio::spawn(print_all(letters.stream(Offset::ZERO)));
    let letter = ProducerRecord::new("dear Milena").key("prague");
    letters.send(letter.header("stamps", "2")).await?;
    let postcards = (1..=1000).map(|number| format!("postcard {number}"));
    letters.send_all(postcards).await?;
    let described = broker.describe_topic("letters").await?;
    println!("partitions: {:?}", described.partitions);

    // Speak the Kafka protocol over an in-process pipe: send ApiVersions version 0.
    let mut connection = broker.connect()?;
    connection
        .write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 0xff, 0xff])
        .await?;
    let size = connection.read_u32().await?;
    let mut response = vec![0; size as usize];
    connection.read_exact(&mut response).await?;
    println!("the broker supports {} request types", response[9]);
    drop(connection);

    // Add a listener so that other programs can connect.
    let address = broker.add_listener("127.0.0.1:0").await?;
    println!("listening; try: kcat -b {address} -L");

    broker.stop().await?;
    println!("broker stopped");
    println!("the reader received {} records", reader.await??);
    Ok(())
}

/// Prints the first three records. Returns the number of records read until the broker stopped.
async fn print_all(mut records: RecordStream) -> Result<usize, ReadError> {
    let mut count = 0;
    while let Some(record) = records.next().await {
        let record = record?;
        if count < 3 {
            println!("{}: {:?} {:?}", record.offset, record.value, record.headers);
        }
        count += 1;
    }
    Ok(count)
}
