//! One question and its answer on a connection that nobody else uses yet.

use std::future::poll_fn;

use bytes::Bytes;
use tokio::time::Instant;

use super::credits::Credits;
use super::frame::{Cut, FrameReader, is_tls};
use super::transport::Transport;
use super::turn::{TURN, Turn};
use super::writer::Writer;
use milena_wire::protocol::Response;

/// The largest answer that is believed: room for ten thousand requests in ApiVersions.
const ANSWER_BYTES_MAX: usize = 128 * 1024;

/// Sends a frame, and gives the one that comes back. There is no deadline. The error is a sentence.
pub async fn ask(transport: &mut Transport, question: Bytes) -> Result<Bytes, String> {
    let mut writer = Writer::default();
    writer.push(Response::from_bytes(question));
    let mut turn = Turn::new(TURN, Instant::now());
    poll_fn(|cx| writer.poll_flush(cx, transport, &mut turn))
        .await
        .map_err(|error| error.to_string())?;
    let mut reader = FrameReader::new(ANSWER_BYTES_MAX, Credits::unlimited());
    loop {
        match reader.cut() {
            Cut::Frame(frame, _) if !reader.has_begun() => return Ok(frame),
            Cut::Frame(..) => return Err("it says more than it was asked".to_owned()),
            Cut::Refused(claimed) if is_tls(claimed) => {
                return Err("it speaks TLS there, which needs security.protocol=SSL".to_owned());
            }
            Cut::Refused(claimed) => return Err(format!("it answers with {claimed} bytes")),
            Cut::Incomplete => {}
        }
        match poll_fn(|cx| reader.poll_fill(cx, transport)).await {
            Ok(0) => return Err("it closed the connection".to_owned()),
            Ok(_) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
}
