//! Parses the method, the path and the query of a request.

use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;

use crate::error::{Code, Result};
use crate::json::elements;
use crate::records::parse_guid;
use crate::schema::Digest;
use crate::subject;

/// This bounds the memory of a parsed body, in which the schema is one element.
const BODY_ELEMENTS_MAX: usize = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Selector {
    Latest,
    Number(i32),
}

/// The form of a schema in a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum View {
    Text,
    Definition,
    /// The definition with its subject, version and id.
    Version,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Setting {
    Config,
    Mode,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    Constant(&'static str),
    Contexts,
    Subjects,
    Schemas,
    ById(i32, View),
    ByGuid(Digest),
    IdsOfGuid(Digest),
    SubjectsOfId(i32),
    VersionsOfId(i32),
    Versions,
    Version(Selector, View),
    WithMetadata,
    ReferencedBy(Selector),
    Register,
    Lookup,
    Test(Option<Selector>),
    DeleteSubject,
    DeleteVersion(Selector),
    Get(Setting),
    Put(Setting),
    Delete(Setting),
}

#[derive(Debug)]
pub struct Request<'a> {
    pub(super) route: Route,
    /// The stored form of the subject in the path, or else in the query.
    pub(super) subject: String,
    /// The prefix of the context in the path.
    pub(super) context: Option<String>,
    query: &'a str,
    body: &'a [u8],
}

impl<'a> Request<'a> {
    pub fn parse(method: &str, target: &'a str, body: &'a [u8]) -> Result<Request<'a>> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        // A subject may contain an encoded slash.
        let decoded = path
            .trim_matches('/')
            .split_terminator('/')
            .map(|segment| percent_decode_str(segment).decode_utf8())
            .collect::<std::result::Result<Vec<_>, _>>()
            .map_err(|_| Code::BadRequest.because("The path is not UTF-8."))?;
        let segments: Vec<&str> = decoded.iter().map(|it| &**it).collect();
        let (context, segments) = match &segments[..] {
            ["contexts", name, rest @ ..] if !rest.is_empty() => {
                (Some(subject::prefix_of(name)), rest)
            }
            all => (None, all),
        };
        let Some(route) = route(if method == "HEAD" { "GET" } else { method }, segments)? else {
            let has_path = ["GET", "POST"]
                .iter()
                .any(|it| route(it, segments) != Ok(None));
            let code = if has_path {
                Code::MethodNotAllowed
            } else {
                Code::NoRoute
            };
            return Err(code.because(format!("The registry has no route {method} {path}.")));
        };
        let mut request = Request {
            route,
            subject: String::new(),
            context,
            query,
            body,
        };
        let subject = match segments {
            ["subjects" | "config" | "mode", name, ..] | ["compatibility", _, name, ..] => {
                name.to_string()
            }
            ["schemas", ..] => request.text("subject").unwrap_or_default(),
            _ => String::new(),
        };
        request.subject =
            subject::qualify(request.context.as_deref().unwrap_or_default(), &subject);
        Ok(request)
    }

    /// A deletion that may have taken effect must not be planned again: it would fail, or delete the
    /// next version.
    pub fn is_deletion(&self) -> bool {
        matches!(
            self.route,
            Route::DeleteSubject | Route::DeleteVersion(_) | Route::Delete(_)
        )
    }

    /// Whether an outdated state may give a successful response, so that serializers keep working
    /// while the log is unavailable.
    pub fn tolerates_stale_state(&self) -> bool {
        !self.is_deletion() && !matches!(self.route, Route::Test(_) | Route::Put(_))
    }

    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = String> {
        let pairs = form_urlencoded::parse(self.query.as_bytes());
        pairs
            .filter(move |(key, _)| key == name)
            .map(|(_, value)| value.into_owned())
    }

    pub(super) fn text(&self, name: &str) -> Option<String> {
        self.all(name).find(|value| !value.is_empty())
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.text(name)
            .is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    /// Returns `None` if the parameter is absent or negative.
    pub(super) fn count(&self, name: &str) -> Result<Option<usize>> {
        let number = self.text(name).map_or(Ok(-1), |text| text.parse::<i64>());
        let invalid =
            |_| Code::BadRequest.because(format!("The parameter {name} is not an integer."));
        Ok(number.map_err(invalid)?.try_into().ok())
    }

    /// Parses the body. JSON of the wrong shape is the error `code`.
    pub(super) fn body<T: DeserializeOwned>(&self, code: Code) -> Result<T> {
        if elements(self.body) > BODY_ELEMENTS_MAX {
            return Err(Code::TooLarge.because("The request has too many JSON elements."));
        }
        let json = self
            .body
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(self.body);
        serde_json::from_slice(json).map_err(|error| {
            let code = if error.is_data() {
                code
            } else {
                Code::BadRequest
            };
            code.because(format!("The request body is invalid: {error}."))
        })
    }
}

fn route(method: &str, segments: &[&str]) -> Result<Option<Route>> {
    let not_found = |id: &str| Code::SchemaNotFound.because(format!("Schema {id} not found."));
    let id = |text: &str| text.parse().map_err(|_| not_found(text));
    let guid = |text: &str| parse_guid(text).ok_or_else(|| not_found(text));
    Ok(Some(match (method, segments) {
        ("GET" | "POST", []) => Route::Constant("{}"),
        ("GET", ["contexts"]) => Route::Contexts,
        ("GET", ["subjects"]) => Route::Subjects,
        ("GET", ["schemas"]) => Route::Schemas,
        ("GET", ["schemas", "types"]) => Route::Constant(r#"["JSON","PROTOBUF","AVRO"]"#),
        ("GET", ["schemas", "ids", it]) => Route::ById(id(it)?, View::Definition),
        ("GET", ["schemas", "ids", it, "schema"]) => Route::ById(id(it)?, View::Text),
        ("GET", ["schemas", "ids", it, "subjects"]) => Route::SubjectsOfId(id(it)?),
        ("GET", ["schemas", "ids", it, "versions"]) => Route::VersionsOfId(id(it)?),
        ("GET", ["schemas", "guids", it]) => Route::ByGuid(guid(it)?),
        ("GET", ["schemas", "guids", it, "ids"]) => Route::IdsOfGuid(guid(it)?),
        ("POST", ["subjects", _]) => Route::Lookup,
        ("DELETE", ["subjects", _]) => Route::DeleteSubject,
        ("GET", ["subjects", _, "metadata"]) => Route::WithMetadata,
        ("GET", ["subjects", _, "versions"]) => Route::Versions,
        ("POST", ["subjects", _, "versions"]) => Route::Register,
        ("GET", ["subjects", _, "versions", it]) => Route::Version(selector(it)?, View::Version),
        ("DELETE", ["subjects", _, "versions", it]) => Route::DeleteVersion(selector(it)?),
        ("GET", ["subjects", _, "versions", it, "schema"]) => {
            Route::Version(selector(it)?, View::Text)
        }
        ("GET", ["subjects", _, "versions", it, "referencedby"]) => {
            Route::ReferencedBy(selector(it)?)
        }
        ("POST", ["compatibility", "subjects", _, "versions"]) => Route::Test(None),
        ("POST", ["compatibility", "subjects", _, "versions", it]) => {
            Route::Test(Some(selector(it)?))
        }
        ("GET", ["config"] | ["config", _]) => Route::Get(Setting::Config),
        ("PUT", ["config"] | ["config", _]) => Route::Put(Setting::Config),
        ("DELETE", ["config"] | ["config", _]) => Route::Delete(Setting::Config),
        ("GET", ["mode"] | ["mode", _]) => Route::Get(Setting::Mode),
        ("PUT", ["mode"] | ["mode", _]) => Route::Put(Setting::Mode),
        ("DELETE", ["mode"] | ["mode", _]) => Route::Delete(Setting::Mode),
        _ => return Ok(None),
    }))
}

fn selector(text: &str) -> Result<Selector> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Selector::Number(number)),
        Ok(-1) => Ok(Selector::Latest),
        _ if text.eq_ignore_ascii_case("latest") => Ok(Selector::Latest),
        _ => Err(Code::InvalidVersion.because(format!(
            "The specified version '{text}' is not a valid version id. Use a positive integer or \"latest\"."
        ))),
    }
}
