//! Starts a container with Rust's module.

use testcontainers_modules::kafka::apache::{KAFKA_PORT, Kafka};
use testcontainers_modules::testcontainers::ImageExt as _;
use testcontainers_modules::testcontainers::runners::SyncRunner as _;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let image = std::env::args().nth(1).ok_or("name the image")?;
    let (name, tag) = image.split_once(':').ok_or("the image needs a tag")?;
    let container = Kafka::default().with_name(name).with_tag(tag).start()?;
    let port = container.get_host_port_ipv4(KAFKA_PORT)?;
    println!("bootstrap 127.0.0.1:{port}");
    std::io::read_to_string(std::io::stdin())?;
    Ok(())
}
