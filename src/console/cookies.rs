//! The cookies of a session and of a sign-in that is in progress.

use std::hash::{DefaultHasher, Hash, Hasher};

use hyper::header::{COOKIE, SET_COOKIE};
use hyper::{HeaderMap, Response};

use crate::guard;
use crate::host::Settings;
use crate::response::{self, Body};

/// The time that a user has for signing in at the provider.
const SIGN_ON_SECONDS: u32 = 900;

pub(crate) struct Cookie {
    name: String,
    attributes: String,
}

impl Cookie {
    /// Cookies ignore ports, so the name differs for each node, cluster and port.
    pub(crate) fn session(settings: &Settings, headers: &HeaderMap) -> Cookie {
        let mut hasher = DefaultHasher::new();
        (&settings.cluster_id, guard::header(headers, "host")).hash(&mut hasher);
        let name = format!("milena-session-{}-{:x}", settings.node_id, hasher.finish());
        let path = Some(&*settings.base_path).filter(|path| !path.is_empty());
        Cookie::new(settings, name, path.unwrap_or("/"), "SameSite=Strict")
    }

    /// Each attempt has its own cookie, so that several tabs can sign in. It is `Lax`, because the
    /// browser returns from the provider's site.
    pub(crate) fn sign_on(settings: &Settings, state: &str, route: &str) -> Cookie {
        let path = format!("{}{route}", settings.base_path);
        let policy = format!("SameSite=Lax; Max-Age={SIGN_ON_SECONDS}");
        Cookie::new(settings, format!("milena-sso-{state}"), &path, &policy)
    }

    fn new(settings: &Settings, name: String, path: &str, policy: &str) -> Cookie {
        let secure = if settings.is_https { "; Secure" } else { "" };
        let attributes = format!("Path={path}; HttpOnly; {policy}{secure}");
        Cookie { name, attributes }
    }

    pub(crate) fn get<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        let lines = headers.get_all(COOKIE).iter();
        lines
            .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'))
            // Other programs on this host may have set cookies that are not text.
            .filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().split_once('='))
            .find_map(|(name, value)| (name == self.name).then_some(value))
    }

    /// Sets the cookie. The empty value deletes it, because the last `Max-Age` applies.
    pub(crate) fn set(&self, response: Response<Body>, value: &str) -> Response<Body> {
        let expiry = if value.is_empty() { "; Max-Age=0" } else { "" };
        let cookie = format!("{}={value}; {}{expiry}", self.name, self.attributes);
        response::with_header(response, SET_COOKIE, &cookie)
    }
}
