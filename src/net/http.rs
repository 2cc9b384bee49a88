//! A small responder for HTTP/1.1: GET and HEAD, one request on each connection.
//!
//! For people and programs that watch a broker. [`serve`] accepts, reads the head of a request and writes
//! the [`Page`] that a [`Site`] has for it. Invariants: a request, its answer and the number of
//! connections have limits with a name; a page that comes in pieces is made no faster than it is read.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use httparse::Status;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::LocalBoxFuture;
use super::listener::{Accepted, Listener};
use super::quota::{ConnectionQuota, QuotaLimits};
use super::shutdown::Shutdown;
use super::transport::Transport;
use milena_telemetry::connection_metrics::ConnectionMetrics;
use milena_telemetry::warnings::RateLimitedWarnings;

/// The largest head of a request, and how many lines it may have.
const HEAD_BYTES_MAX: usize = 8 * 1024;
const HEAD_LINES_MAX: usize = 64;
/// How long a request may take to arrive.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an answer may take to be made and read.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long what a client still sends is read, so that it gets to see its answer.
const REST_TIMEOUT: Duration = Duration::from_millis(500);
/// Connections from one address, and of all. Further ones are closed.
const CONNECTIONS_PER_ADDRESS_MAX: usize = 16;
const CONNECTIONS_MAX: usize = 64;

/// What somebody wants to see.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Asked {
    /// The path, without what stands behind a question mark.
    pub path: String,
    /// The `Accept` header.
    pub accept: String,
}

/// An answer.
#[derive(Debug)]
pub struct Page {
    /// The status: 200 when all is well.
    pub status: u16,
    /// The type of the body.
    pub content_type: &'static str,
    /// The body.
    pub body: Body,
}

/// What stands in an answer.
#[derive(Debug)]
pub enum Body {
    /// A text.
    Whole(String),
    /// A text that is still being written. It ends when its writer is gone.
    Pieces(mpsc::Receiver<String>),
}

impl Page {
    /// A page of one text.
    pub fn text(status: u16, text: impl Into<String>) -> Page {
        Page {
            status,
            content_type: "text/plain; charset=utf-8",
            body: Body::Whole(text.into()),
        }
    }
}

/// Who has the pages.
pub trait Site: 'static {
    /// The page that is asked for.
    fn page(&self, asked: Asked) -> LocalBoxFuture<'static, Page>;
}

/// Answers whoever connects, until the broker stops. Needs a `LocalSet`, or an arbiter.
pub async fn serve(listener: Listener, site: Rc<dyn Site>, shutdown: Shutdown) {
    let limits = QuotaLimits {
        total: usize::MAX,
        per_address: CONNECTIONS_PER_ADDRESS_MAX,
        overrides: Default::default(),
    };
    // They are none of a client's, and are not counted as such.
    let quota = ConnectionQuota::new(limits, ConnectionMetrics::default());
    let warnings = RateLimitedWarnings::new("milena::net", Duration::from_secs(60));
    let exchanges = Rc::new(RefCell::new(JoinSet::new()));
    let (open, running, stopping) = (quota.clone(), Rc::clone(&exchanges), shutdown.clone());
    let begin = move |accepted: Accepted| {
        let mut running = running.borrow_mut();
        while running.try_join_next().is_some() {}
        if open.open() > CONNECTIONS_MAX {
            return;
        }
        let (site, stopping) = (Rc::clone(&site), stopping.clone());
        running.spawn_local(async move {
            tokio::select! {
                biased;
                () = stopping.begun() => {}
                answered = converse(accepted, &*site) => {
                    if let Err(error) = answered {
                        log::debug!("a request over HTTP was not answered: {error}");
                    }
                }
            }
        });
    };
    listener
        .run(quota, shutdown, Arc::new(warnings), begin)
        .await;
    let mut left = exchanges.take();
    while left.join_next().await.is_some() {}
}

/// A request, and its answer.
async fn converse(accepted: Accepted, site: &dyn Site) -> io::Result<()> {
    let Accepted { stream, slot, .. } = accepted;
    let mut connection = stream.into_transport()?;
    let (asked, options) = match timeout(HEAD_TIMEOUT, read_head(&mut connection)).await {
        Err(_) => return Err(io::ErrorKind::TimedOut.into()),
        Ok(asked) => match asked? {
            Ok((asked, options)) => (Ok(asked), options),
            Err(refused) => (Err(refused), Options::default()),
        },
    };
    let answer = async {
        let page = match asked {
            Ok(asked) => site.page(asked).await,
            Err(refused) => refused,
        };
        write_page(&mut connection, page, options).await?;
        poll_fn(|cx| connection.poll_shutdown(cx)).await
    };
    timeout(ANSWER_TIMEOUT, answer).await??;
    let _ = timeout(REST_TIMEOUT, read_rest(&mut connection)).await;
    drop(slot);
    Ok(())
}

/// What the head says of the answer's form.
#[derive(Debug, Clone, Copy)]
struct Options {
    /// The client wants to know how the page is, not to have it.
    head_only: bool,
    /// It understands a body in pieces (HTTP/1.1).
    takes_pieces: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            head_only: false,
            takes_pieces: true,
        }
    }
}

/// Reads the head of a request; or gives the page that refuses it.
async fn read_head(connection: &mut Transport) -> io::Result<Result<(Asked, Options), Page>> {
    let mut head = BytesMut::with_capacity(1024);
    loop {
        head.reserve(1024);
        if poll_fn(|cx| connection.poll_read(cx, &mut head)).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some(understood) = understand(&head) {
            return Ok(understood);
        }
        if head.len() >= HEAD_BYTES_MAX {
            return Ok(Err(Page::text(
                431,
                "the head of the request is too large\n",
            )));
        }
    }
}

/// What a head asks for, when it is whole.
fn understand(head: &[u8]) -> Option<Result<(Asked, Options), Page>> {
    let mut lines = [httparse::EMPTY_HEADER; HEAD_LINES_MAX];
    let mut request = httparse::Request::new(&mut lines);
    match request.parse(head) {
        Ok(Status::Complete(_)) => {}
        Ok(Status::Partial) => return None,
        Err(error) => return Some(Err(Page::text(400, format!("no request: {error}\n")))),
    }
    let method = request.method.unwrap_or_default();
    if !["GET", "HEAD"].contains(&method) {
        return Some(Err(Page::text(405, "only GET and HEAD are answered\n")));
    }
    let accept = request.headers.iter();
    let accept = accept.filter(|line| line.name.eq_ignore_ascii_case("accept"));
    let accept: Vec<_> = accept
        .map(|line| String::from_utf8_lossy(line.value))
        .collect();
    let path = request.path.unwrap_or_default().split('?').next();
    let asked = Asked {
        path: path.unwrap_or_default().to_owned(),
        accept: accept.join(","),
    };
    let options = Options {
        head_only: method == "HEAD",
        takes_pieces: request.version == Some(1),
    };
    Some(Ok((asked, options)))
}

fn reason(status: u16) -> &'static str {
    match status {
        200 => "OK",
        400 => "Bad Request",
        404 => "Not Found",
        405 => "Method Not Allowed\r\nAllow: GET, HEAD",
        431 => "Request Header Fields Too Large",
        503 => "Service Unavailable",
        _ => "Error",
    }
}

async fn write_page(connection: &mut Transport, page: Page, options: Options) -> io::Result<()> {
    let length = match &page.body {
        Body::Whole(text) => format!("Content-Length: {}\r\n", text.len()),
        Body::Pieces(_) if options.takes_pieces => "Transfer-Encoding: chunked\r\n".to_owned(),
        Body::Pieces(_) => String::new(),
    };
    let head = format!(
        "HTTP/1.1 {} {}\r\nContent-Type: {}\r\nCache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\n{length}Connection: close\r\n\r\n",
        page.status,
        reason(page.status),
        page.content_type
    );
    let mut pieces = match page.body {
        _ if options.head_only => return write(connection, &[&head]).await,
        Body::Whole(text) => return write(connection, &[&head, &text]).await,
        Body::Pieces(pieces) => pieces,
    };
    write(connection, &[&head]).await?;
    while let Some(piece) = pieces.recv().await {
        if !options.takes_pieces {
            write(connection, &[&piece]).await?;
        } else if !piece.is_empty() {
            let size = format!("{:x}\r\n", piece.len());
            write(connection, &[&size, &piece, "\r\n"]).await?;
        }
    }
    match options.takes_pieces {
        true => write(connection, &["0\r\n\r\n"]).await,
        false => Ok(()),
    }
}

/// Writes texts one behind the other.
async fn write(connection: &mut Transport, texts: &[&str]) -> io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> = texts.iter().map(|it| IoSlice::new(it.as_bytes())).collect();
    let mut left = slices.as_mut_slice();
    IoSlice::advance_slices(&mut left, 0);
    while !left.is_empty() {
        let written = poll_fn(|cx| connection.poll_write(cx, left, false)).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut left, written);
    }
    Ok(())
}

/// Reads and forgets what else is sent.
async fn read_rest(connection: &mut Transport) -> io::Result<()> {
    let mut rest = BytesMut::with_capacity(4096);
    while poll_fn(|cx| connection.poll_read(cx, &mut rest)).await? > 0 {
        rest.clear();
    }
    Ok(())
}

#[cfg(test)]
#[path = "http_tests.rs"]
mod tests;
