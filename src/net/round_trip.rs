//! A single request and response on a new connection, for ApiVersions and the SASL exchange.

use std::future::poll_fn;

use bytes::Bytes;
use tokio::time::Instant;

use super::credits::Credits;
use super::frame::{Cut, FrameReader, is_tls};
use super::transport::Transport;
use super::turn::{TURN, Turn};
use super::writer::Writer;
use milena_wire::protocol::Response;

/// The maximum response size. It fits an ApiVersions response with ten thousand APIs.
const RESPONSE_BYTES_MAX: usize = 128 * 1024;

/// Sends a frame and returns the response frame. The caller applies the timeout.
pub async fn round_trip(transport: &mut Transport, request: Bytes) -> Result<Bytes, String> {
    let mut writer = Writer::default();
    writer.push(Response::from_bytes(request));
    let mut turn = Turn::new(TURN, Instant::now());
    poll_fn(|cx| writer.poll_flush(cx, transport, &mut turn))
        .await
        .map_err(|error| error.to_string())?;
    let mut reader = FrameReader::new(RESPONSE_BYTES_MAX, Credits::unlimited());
    loop {
        match reader.cut() {
            Cut::Frame(frame, _) if !reader.has_begun() => return Ok(frame),
            Cut::Frame(..) => return Err("the peer sent data after its response".to_owned()),
            Cut::Refused(claimed) if is_tls(claimed) => {
                return Err("the peer uses TLS on this port; set security.protocol=SSL".to_owned());
            }
            Cut::Refused(claimed) => {
                return Err(format!("invalid response size of {claimed} bytes"));
            }
            Cut::Incomplete => {}
        }
        match poll_fn(|cx| reader.poll_fill(cx, transport)).await {
            Ok(0) => return Err("the peer closed the connection".to_owned()),
            Ok(_) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
}
