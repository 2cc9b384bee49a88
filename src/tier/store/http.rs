//! The HTTP/1.1 transport of the `object_store` crate, over the broker's [`Network`].
//!
//! Connections are reused. Invariants: an attempt fails if it stops making progress or exceeds a size
//! limit, and redirects are not followed, so credentials go only to the configured host.

use std::fmt;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Uri;
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper_util::rt::TokioIo;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpService,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, timeout};

use crate::locks::lock;
use milena_net::tls::{TlsNetwork, TlsSettings};
use milena_net::{Network, Transport};

use super::proxy::ProxyNetwork;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an idle connection is reused. Amazon S3 closes one after about 20 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 64;
const BODY_BYTES_MAX: usize = 1 << 30;
/// The most memory that a `Content-Length` header can reserve.
const RESERVED_BYTES_MAX: usize = 16 << 20;
/// How often an attempt checks for progress within its stall timeout.
const PROGRESS_CHECKS: u32 = 8;

/// A pool of connections. It is cheap to clone.
#[derive(Clone)]
pub(super) struct ConnectionPool(Arc<Pool>);

struct Pool {
    network: Arc<dyn Network>,
    /// The network under TLS connections: `network`, or a proxy on it.
    https_network: Arc<dyn Network>,
    tls: TlsSettings,
    tls_network: Mutex<Option<Arc<TlsNetwork>>>,
    /// How long an attempt may go without sending or receiving a byte.
    stall_timeout: Duration,
    idle: Mutex<Vec<IdleConnection>>,
}

struct IdleConnection {
    origin: Origin,
    since: Instant,
    connection: Connection,
}

struct Connection {
    sender: SendRequest<HttpRequestBody>,
    /// Set by each read and write of the socket.
    has_progressed: Arc<AtomicBool>,
}

#[derive(Clone, PartialEq, Eq)]
struct Origin {
    is_https: bool,
    host: String,
    port: u16,
}

impl fmt::Debug for ConnectionPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ConnectionPool")
    }
}

impl ConnectionPool {
    pub(super) fn new(
        network: Arc<dyn Network>,
        (proxy, tls): (Option<(String, u16)>, TlsSettings),
        stall_timeout: Duration,
    ) -> ConnectionPool {
        let https_network = match proxy {
            Some(proxy) => Arc::new(ProxyNetwork::new(Arc::clone(&network), proxy)),
            None => Arc::clone(&network),
        };
        ConnectionPool(Arc::new(Pool {
            network,
            https_network,
            tls,
            tls_network: Mutex::default(),
            stall_timeout,
            idle: Mutex::default(),
        }))
    }
}

impl HttpConnector for ConnectionPool {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for ConnectionPool {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.0.exchange(request).await
    }
}

impl Pool {
    async fn exchange(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let origin = to_origin_form(&mut request)
            .ok_or_else(|| error(HttpErrorKind::Unknown, "the URL is invalid".to_owned()))?;
        let mut connection = self.connection(&origin).await?;
        let transfer = async {
            // All requests are idempotent, so they can be retried even if they were sent.
            let response = connection
                .sender
                .send_request(request)
                .await
                .map_err(|cause| {
                    let message = format!("the connection to {origin} failed: {cause}");
                    error(HttpErrorKind::Request, message)
                })?;
            let (head, body) = response.into_parts();
            Ok(HttpResponse::from_parts(
                head,
                read_body(body).await?.into(),
            ))
        };
        let response = self
            .unless_stalled(&connection.has_progressed, transfer)
            .await?;
        let mut idle = lock(&self.idle);
        if idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push(IdleConnection {
                origin,
                since: Instant::now(),
                connection,
            });
        }
        Ok(response)
    }

    async fn unless_stalled(
        &self,
        has_progressed: &AtomicBool,
        transfer: impl Future<Output = Result<HttpResponse, HttpError>>,
    ) -> Result<HttpResponse, HttpError> {
        let limit = self.stall_timeout;
        let mut transfer = pin!(transfer);
        let mut idle_checks = 0;
        while idle_checks < PROGRESS_CHECKS {
            if let Ok(response) = timeout(limit / PROGRESS_CHECKS, &mut transfer).await {
                return response;
            }
            idle_checks += 1;
            if has_progressed.swap(false, Ordering::Relaxed) {
                idle_checks = 0;
            }
        }
        let message = format!("nothing was sent or received for {limit:?}");
        Err(error(HttpErrorKind::Timeout, message))
    }

    /// Returns an idle connection, or opens one.
    async fn connection(&self, origin: &Origin) -> Result<Connection, HttpError> {
        while let Some(mut connection) = self.take_idle(origin) {
            if let Ok(Ok(())) = timeout(CONNECT_TIMEOUT, connection.sender.ready()).await {
                return Ok(connection);
            }
        }
        let connected = timeout(
            CONNECT_TIMEOUT.min(self.stall_timeout),
            self.connect(origin),
        )
        .await;
        connected
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|cause| {
                // TLS errors name the keys of listeners.
                let cause = cause.to_string().replace(" ssl.", " milena.tier.ssl.");
                let message = format!("cannot connect to {origin}: {cause}");
                error(HttpErrorKind::Connect, message)
            })
    }

    fn take_idle(&self, origin: &Origin) -> Option<Connection> {
        let mut idle = lock(&self.idle);
        idle.retain(|connection| connection.since.elapsed() < IDLE_TIMEOUT);
        let index = idle.iter().rposition(|other| other.origin == *origin)?;
        Some(idle.remove(index).connection)
    }

    async fn connect(&self, origin: &Origin) -> io::Result<Connection> {
        let connecting = if origin.is_https {
            self.tls_network()?.connect(&origin.host, origin.port)
        } else {
            self.network.connect(&origin.host, origin.port)
        };
        let has_progressed = Arc::default();
        let stream = TokioIo::new(WatchedTransport {
            has_progressed: Arc::clone(&has_progressed),
            transport: connecting.await?,
        });
        let (sender, connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
        // The task ends when the sender is dropped, and passes its errors to the pending request.
        tokio::spawn(connection);
        Ok(Connection {
            sender,
            has_progressed,
        })
    }

    /// Returns the TLS network, and reloads the truststore if it was replaced.
    fn tls_network(&self) -> io::Result<Arc<TlsNetwork>> {
        let mut current = lock(&self.tls_network);
        if let Some(network) = &*current {
            if let Err(error) = network.renew(self.tls.clone()) {
                log::warn!("cannot reload the truststore of the object store: {error}");
            }
            return Ok(Arc::clone(network));
        }
        let network = TlsNetwork::new(Arc::clone(&self.https_network), self.tls.clone())
            .map_err(io::Error::other)?;
        Ok(Arc::clone(current.insert(Arc::new(network))))
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// Moves the host of an absolute URL into the `Host` header, and returns the origin.
fn to_origin_form(request: &mut HttpRequest) -> Option<Origin> {
    let uri = std::mem::take(request.uri_mut());
    let is_https = uri.scheme_str()? == "https";
    let host = HeaderValue::from_str(uri.authority()?.as_str()).ok()?;
    let agent = HeaderValue::from_static(concat!("milena/", env!("CARGO_PKG_VERSION")));
    request.headers_mut().entry(HOST).or_insert(host);
    request.headers_mut().entry(USER_AGENT).or_insert(agent);
    if let Some(path) = uri.path_and_query() {
        *request.uri_mut() = Uri::from(path.clone());
    }
    Some(Origin {
        is_https,
        host: uri.host()?.trim_matches(['[', ']']).to_owned(),
        port: uri.port_u16().unwrap_or(if is_https { 443 } else { 80 }),
    })
}

async fn read_body(mut body: Incoming) -> Result<Vec<u8>, HttpError> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let mut bytes = Vec::with_capacity(announced.min(RESERVED_BYTES_MAX));
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        let frame = frame.map_err(|cause| {
            let message = format!("the response was interrupted: {cause}");
            error(HttpErrorKind::Interrupted, message)
        })?;
        let data = frame.into_data().unwrap_or_default();
        if bytes.len() + data.len() > BODY_BYTES_MAX {
            let message = format!("the response is larger than {BODY_BYTES_MAX} bytes");
            return Err(error(HttpErrorKind::Decode, message));
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes)
}

fn error(kind: HttpErrorKind, message: String) -> HttpError {
    HttpError::new_boxed(kind, message.into())
}

/// A transport that notes each read and write, so that a stalled attempt can be detected.
struct WatchedTransport {
    transport: Transport,
    has_progressed: Arc<AtomicBool>,
}

impl WatchedTransport {
    fn note<T>(&self, result: Poll<T>) -> Poll<T> {
        if result.is_ready() {
            self.has_progressed.store(true, Ordering::Relaxed);
        }
        result
    }
}

impl AsyncRead for WatchedTransport {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = AsyncRead::poll_read(Pin::new(&mut self.transport), cx, buffer);
        self.note(read)
    }
}

impl AsyncWrite for WatchedTransport {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = AsyncWrite::poll_write(Pin::new(&mut self.transport), cx, bytes);
        self.note(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = AsyncWrite::poll_write_vectored(Pin::new(&mut self.transport), cx, slices);
        self.note(written)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(&mut self.transport), cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_shutdown(Pin::new(&mut self.transport), cx)
    }
}
