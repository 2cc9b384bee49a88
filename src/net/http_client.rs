//! An HTTP/1.1 client for the small documents of an OAuth issuer, and for schema registries.
//!
//! Each request uses a new hyper connection over the given [`Network`]. Invariants: a response has
//! a size limit and a deadline; credentials go only to the origin that they were configured for;
//! errors never contain the URL.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use hyper::body::{Body as _, Incoming};
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, LOCATION, USER_AGENT};
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;

use super::network::Network;
use super::tls::{TlsError, TlsNetwork, TlsSettings};
use milena_security::sasl::encode_base64;

/// The deadline of a request, including its redirects.
const TIMEOUT: Duration = Duration::from_secs(10);
const BODY_BYTES_MAX: usize = 1 << 20;
/// The limits of [`HttpClient::call`], for the long lists of a schema registry.
const API_TIMEOUT: Duration = Duration::from_secs(60);
const API_BODY_BYTES_MAX: usize = 128 << 20;
const HEAD_BYTES_MAX: usize = 64 << 10;
const REDIRECTS_MAX: usize = 5;

/// Why a request returned no document.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("the URL is not of the form http://HOST/PATH or https://HOST/PATH")]
    InvalidUrl,
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Connect(#[from] io::Error),
    #[error("the HTTP exchange failed: {0}")]
    Protocol(#[from] hyper::Error),
    #[error("the server responded with status {0}")]
    Status(StatusCode),
    #[error("the server's redirect was not followed: {0}")]
    Redirect(&'static str),
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    #[error("there was no complete response within {} s", .0.as_secs())]
    Timeout(Duration),
}

#[derive(Clone, PartialEq, Eq)]
struct Origin {
    is_https: bool,
    /// The host and, if the URL has one, the port.
    authority: String,
}

/// A parsed URL. It has no `Debug`, because it may contain a password.
#[derive(Clone)]
pub(crate) struct Url {
    origin: Origin,
    host: String,
    port: u16,
    path_and_query: String,
    /// The `Authorization` header for the URL's user information.
    authorization: Option<String>,
}

impl Url {
    pub(crate) fn parse(text: &str) -> Result<Url, HttpError> {
        let uri: Uri = text.parse().map_err(|_| HttpError::InvalidUrl)?;
        let (is_https, default_port) = match uri.scheme_str() {
            Some("http") => (false, 80),
            Some("https") => (true, 443),
            _ => return Err(HttpError::InvalidUrl),
        };
        let host = uri
            .host()
            .filter(|host| !host.is_empty())
            .ok_or(HttpError::InvalidUrl)?;
        let authority = uri.authority().map_or("", |authority| authority.as_str());
        let (user, authority) = authority.rsplit_once('@').unwrap_or(("", authority));
        let port = if authority == host {
            default_port
        } else {
            uri.port_u16().ok_or(HttpError::InvalidUrl)?
        };
        let query = uri.query().map(|query| format!("?{query}"));
        Ok(Url {
            origin: Origin {
                is_https,
                authority: authority.to_ascii_lowercase(),
            },
            host: host.trim_matches(['[', ']']).to_owned(),
            port,
            path_and_query: format!("{}{}", uri.path(), query.unwrap_or_default()),
            authorization: (!user.is_empty())
                .then(|| format!("Basic {}", encode_base64(&percent_decode(user)))),
        })
    }

    /// Resolves the `Location` of a redirect against this URL.
    fn redirect(&self, location: &str) -> Result<Url, HttpError> {
        let scheme = if self.origin.is_https {
            "https"
        } else {
            "http"
        };
        let authority = &self.origin.authority;
        let path = self.path_and_query.split('?').next().unwrap_or("/");
        let absolute = match location
            .find([':', '/', '?'])
            .map(|at| location.split_at(at))
        {
            Some((_, rest)) if rest.starts_with(':') => location.to_owned(),
            Some(("", rest)) if rest.starts_with("//") => format!("{scheme}:{location}"),
            Some(("", rest)) if rest.starts_with('/') => {
                format!("{scheme}://{authority}{location}")
            }
            Some(("", _)) => format!("{scheme}://{authority}{path}{location}"),
            _ => {
                let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
                format!("{scheme}://{authority}{directory}/{location}")
            }
        };
        let mut next =
            Url::parse(&absolute).map_err(|_| HttpError::Redirect("its location is invalid"))?;
        if self.origin.is_https && !next.origin.is_https {
            return Err(HttpError::Redirect("it leads from https to http"));
        }
        if next.origin == self.origin {
            next.authorization.clone_from(&self.authorization);
        }
        Ok(next)
    }
}

/// Decodes the percent escapes of a URL component. Invalid escapes are kept.
pub fn percent_decode(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut decoded = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let (byte, rest) = part
            .split_at_checked(2)
            .and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)))
            .unwrap_or((b'%', part));
        decoded.push(byte);
        decoded.extend_from_slice(rest.as_bytes());
    }
    decoded
}

/// Sends requests over a network, adding TLS for `https` URLs.
#[derive(Clone)]
pub struct HttpClient {
    pub network: Arc<dyn Network>,
    pub tls: TlsSettings,
}

impl HttpClient {
    /// Fetches a document, following redirects.
    pub async fn get(&self, url: &str) -> Result<Vec<u8>, HttpError> {
        let mut url = Url::parse(url)?;
        with_deadline(TIMEOUT, async {
            for _ in 0..=REDIRECTS_MAX {
                let response = self.send(Method::GET, &url, None, BODY_BYTES_MAX).await?;
                let status = response.status();
                match response.headers().get(LOCATION).map(|value| value.to_str()) {
                    _ if status == StatusCode::OK => return Ok(response.into_body()),
                    Some(Ok(location)) if status.is_redirection() => {
                        url = url.redirect(location)?
                    }
                    _ => return Err(HttpError::Status(status)),
                }
            }
            Err(HttpError::Redirect("there are too many redirects"))
        })
        .await
    }

    /// Posts a form and returns the response, whatever its status. Redirects are not followed.
    pub async fn post_form(
        &self,
        url: &str,
        authorization: Option<String>,
        form: String,
    ) -> Result<Response<Vec<u8>>, HttpError> {
        let url = Url {
            authorization,
            ..Url::parse(url)?
        };
        let body = Some(("application/x-www-form-urlencoded", form));
        with_deadline(TIMEOUT, self.send(Method::POST, &url, body, BODY_BYTES_MAX)).await
    }

    /// Like [`HttpClient::post_form`], for a JSON API. A login in the URL replaces `authorization`.
    pub async fn call(
        &self,
        method: Method,
        url: &str,
        authorization: Option<String>,
        json: String,
    ) -> Result<Response<Vec<u8>>, HttpError> {
        let mut url = Url::parse(url)?;
        url.authorization = url.authorization.or(authorization);
        let body = Some(("application/json", json));
        with_deadline(
            API_TIMEOUT,
            self.send(method, &url, body, API_BODY_BYTES_MAX),
        )
        .await
    }

    async fn send(
        &self,
        method: Method,
        url: &Url,
        typed_body: Option<(&str, String)>,
        bytes_max: usize,
    ) -> Result<Response<Vec<u8>>, HttpError> {
        let mut request = Request::builder()
            .method(method)
            .uri(&url.path_and_query)
            .header(HOST, &url.origin.authority)
            .header(ACCEPT, "application/json")
            .header(USER_AGENT, concat!("milena/", env!("CARGO_PKG_VERSION")));
        if let Some(authorization) = &url.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let (content_type, body) = typed_body.unwrap_or_default();
        if !body.is_empty() {
            request = request.header(CONTENT_TYPE, content_type);
        }
        let request = request.body(body).map_err(|_| HttpError::InvalidUrl)?;
        let connecting = if url.origin.is_https {
            // Loaded for each request, so that a replaced truststore takes effect.
            TlsNetwork::new(Arc::clone(&self.network), self.tls.clone())?
                .connect(&url.host, url.port)
        } else {
            self.network.connect(&url.host, url.port)
        };
        let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
            .max_buf_size(HEAD_BYTES_MAX)
            .handshake(TokioIo::new(connecting.await?))
            .await?;
        let mut exchange = pin!(async move {
            let (head, body) = sender.send_request(request).await?.into_parts();
            Ok::<_, HttpError>(Response::from_parts(
                head,
                read_body(body, bytes_max).await?,
            ))
        });
        tokio::select! {
            biased;
            response = &mut exchange => return response,
            // The connection passes its error, or the rest of the body, on to the exchange.
            _ = connection => {}
        }
        exchange.await
    }
}

async fn with_deadline<T>(
    timeout: Duration,
    request: impl Future<Output = Result<T, HttpError>>,
) -> Result<T, HttpError> {
    tokio::time::timeout(timeout, request)
        .await
        .unwrap_or(Err(HttpError::Timeout(timeout)))
}

async fn read_body(mut body: Incoming, bytes_max: usize) -> Result<Vec<u8>, HttpError> {
    let mut bytes = Vec::new();
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        let data = frame?.into_data().unwrap_or_default();
        if bytes.len() + data.len() > bytes_max {
            return Err(HttpError::TooLarge(bytes_max));
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes)
}

#[cfg(test)]
pub(super) mod tests;
