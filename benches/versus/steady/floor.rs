//! The baseline of the steady loads: the same bytes pass through sockets and files, and nothing is
//! parsed or verified. It uses only the standard library, so that `run` can compile it in a second.
//!
//! `floor serve DIRECTORY REPLICAS` prints its port and accepts a producer and a consumer. It
//! appends each batch to one file per replica, passing it to each follower over a socket, and then
//! acknowledges and delivers it. `floor load PORT RATE` is both clients, and reports as `traffic.py`
//! describes.

#![expect(clippy::disallowed_methods, reason = "benchmarks read the clock")]

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

const RECORD_BYTES: usize = 1024;
const LINGER: Duration = Duration::from_millis(5);
const BUCKET: Duration = Duration::from_micros(50);
const BATCHES_PER_REPORT: u32 = 20;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve", directory, replicas] => serve(Path::new(directory), replicas.parse()?)?,
        ["load", port, rate] => load(port.parse()?, rate.parse()?)?,
        _ => println!("floor serve DIRECTORY REPLICAS | load PORT RATE"),
    }
    Ok(())
}

fn connect(port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn accept(listener: &TcpListener) -> io::Result<TcpStream> {
    let (stream, _) = listener.accept()?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Reads a frame, including its four-byte length, into `frame`.
fn receive(stream: &mut TcpStream, frame: &mut Vec<u8>) -> io::Result<()> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    frame.resize(4 + u32::from_be_bytes(length) as usize, 0);
    frame[..4].copy_from_slice(&length);
    stream.read_exact(&mut frame[4..])
}

fn follow(mut leader: TcpStream, mut log: File) -> io::Result<()> {
    let mut frame = Vec::new();
    loop {
        receive(&mut leader, &mut frame)?;
        log.write_all(&frame)?;
        leader.write_all(&[0])?;
    }
}

fn serve(directory: &Path, replicas: usize) -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    let mut followers = Vec::new();
    for replica in 1..replicas {
        let leader = connect(port)?;
        let log = File::create(directory.join(replica.to_string()))?;
        thread::spawn(|| follow(leader, log));
        followers.push(accept(&listener)?);
    }
    println!("{port}");
    let mut producer = accept(&listener)?;
    let mut consumer = accept(&listener)?;
    let mut log = File::create(directory.join("0"))?;
    let mut frame = Vec::new();
    loop {
        receive(&mut producer, &mut frame)?;
        log.write_all(&frame)?;
        for follower in &mut followers {
            follower.write_all(&frame)?;
        }
        for follower in &mut followers {
            follower.read_exact(&mut [0])?;
        }
        producer.write_all(&[0])?;
        consumer.write_all(&frame)?;
    }
}

/// Sends one batch per linger interval. Its records are due evenly throughout that interval.
fn load(port: u16, rate: u32) -> io::Result<()> {
    let records = (f64::from(rate) * LINGER.as_secs_f64()) as u32;
    let mut producer = connect(port)?;
    let mut consumer = connect(port)?;
    let mut frame = vec![1; 4 + records as usize * RECORD_BYTES];
    frame[..4].copy_from_slice(&(records * RECORD_BYTES as u32).to_be_bytes());
    let start = Instant::now();
    thread::spawn(move || -> io::Result<()> {
        for batch in 1.. {
            thread::sleep((LINGER * batch).saturating_sub(start.elapsed()));
            producer.write_all(&frame)?;
            producer.read_exact(&mut [0])?;
        }
        Ok(())
    });
    let mut frame = Vec::new();
    let mut buckets = std::collections::BTreeMap::<u128, u32>::new();
    for batch in 0.. {
        receive(&mut consumer, &mut frame)?;
        let since_first = start.elapsed() - LINGER * batch;
        for record in 0..records {
            let latency = since_first - LINGER * record / records;
            *buckets
                .entry(latency.as_nanos() / BUCKET.as_nanos())
                .or_default() += 1;
        }
        if batch % BATCHES_PER_REPORT == 0 {
            let words = buckets
                .iter()
                .map(|(bucket, count)| format!("{bucket}:{count}"));
            println!("received {}", words.collect::<Vec<_>>().join(" "));
            buckets.clear();
        }
    }
    Ok(())
}
