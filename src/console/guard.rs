//! Protection against DNS rebinding, cross-site requests and injected content.

use std::net::IpAddr;

use hyper::HeaderMap;
use hyper::header::HeaderValue;

const SECURITY_HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("cache-control", "no-store"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

pub(crate) fn add_security_headers(headers: &mut HeaderMap) {
    for (name, value) in SECURITY_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Whether a `Host` header names `localhost`, an IP address or one of `names`.
pub fn is_known_host(host: &str, names: &[String]) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    };
    let address = name
        .strip_prefix('[')
        .and_then(|name| name.strip_suffix(']'));
    address.unwrap_or(name).parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Whether the browser states that a request comes from one of the console's own pages.
pub(crate) fn is_same_origin(headers: &HeaderMap, public_origin: Option<&str>) -> bool {
    if headers.contains_key("sec-fetch-site") {
        return matches!(
            header(headers, "sec-fetch-site"),
            Some("same-origin" | "none")
        );
    }
    // By default, nginx replaces the `Host` header.
    if public_origin.is_some() && header(headers, "origin") == public_origin {
        return true;
    }
    let origin = header(headers, "origin").and_then(|origin| origin.split_once("://"));
    origin
        .zip(header(headers, "host"))
        .is_some_and(|((_, origin), host)| origin.eq_ignore_ascii_case(host))
}

/// Whether a redirect to `target` stays on this server.
pub(crate) fn is_local_path(target: &str) -> bool {
    target.starts_with('/')
        && !target.starts_with("//")
        && target
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && byte != b'\\')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_numeric_and_configured_hosts_are_known() {
        let names = ["console.example".to_owned()];
        for host in [
            "localhost:80",
            "127.0.0.1",
            "[::1]:9",
            "[::1]",
            "Console.Example:1",
        ] {
            assert!(is_known_host(host, &names), "{host}");
        }
        for host in [
            "",
            "other.example",
            "localhost.example:80",
            "127.0.0.1.example",
        ] {
            assert!(!is_known_host(host, &names), "{host}");
        }
    }

    #[test]
    fn requests_of_other_origins_are_detected() {
        let check = |pairs: &[(&'static str, &'static str)]| {
            let mut headers = HeaderMap::new();
            headers.insert("host", HeaderValue::from_static("localhost:1"));
            for (name, value) in pairs {
                headers.insert(*name, HeaderValue::from_static(value));
            }
            is_same_origin(&headers, Some("https://ops.test"))
        };
        assert!(check(&[("sec-fetch-site", "same-origin")]));
        assert!(check(&[("origin", "http://localhost:1")]));
        assert!(!check(&[
            ("sec-fetch-site", "same-site"),
            ("origin", "http://localhost:1")
        ]));
        assert!(!check(&[("origin", "http://localhost:2")]));
        assert!(!check(&[("origin", "null")]));
        assert!(!check(&[]));
        assert!(check(&[("origin", "https://ops.test")]));
        assert!(!check(&[("origin", "http://ops.test")]));
    }

    #[test]
    fn redirects_cannot_leave_the_server() {
        assert!(is_local_path("/topic?name=a"));
        for target in [
            "",
            "//a.example",
            "/\\a.example",
            "/\t/a.example",
            "http://a.example",
        ] {
            assert!(!is_local_path(target), "{target}");
        }
    }
}
