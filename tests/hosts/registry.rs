//! The program for the feature `registry`: it asks an embedded broker's registry for its subjects.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use milena::broker::Broker;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let builder = Broker::builder().in_memory().registry("127.0.0.1:0");
    let broker = builder.spawn().await?;
    let address = broker.registry_address().ok_or("no registry")?;
    let mut connection = TcpStream::connect(address)?;
    connection.set_read_timeout(Some(Duration::from_secs(60)))?;
    connection
        .write_all(b"GET /subjects HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    connection.read_to_string(&mut response)?;
    println!("{response}");
    broker.stop().await?;
    Ok(())
}
