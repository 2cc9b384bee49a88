//! Query and form parameters, and the links that carry them.
//!
//! Names and ids always travel in the query, because they may contain `/` or `..`.

use std::str::FromStr;

use crate::error::{PageError, Result};
use milena_toolkit::time::parse_time;
use milena_wire::model::{Timestamp, shown};

const PARAMS_MAX: usize = 50_000;
/// The parameters that are ignored in a query. A form posts to its own URL, so a link could otherwise
/// add changes that the page does not show, or fill in a confirmation.
const FORM_ONLY: [&str; 4] = ["commit", "confirm", "inherit", "password"];

/// The parameters of a request. A submitted form takes precedence over the query.
#[derive(Default)]
pub(crate) struct Params {
    pairs: Vec<(String, String)>,
    query_len: usize,
}

impl Params {
    pub(crate) fn parse(query: &str, form: &[u8]) -> Params {
        let parse = |bytes| form_urlencoded::parse(bytes).into_owned().take(PARAMS_MAX);
        let mut pairs: Vec<_> = parse(query.as_bytes()).collect();
        pairs.retain(|(name, _)| !FORM_ONLY.contains(&name.as_str()));
        let query_len = pairs.len();
        pairs.extend(parse(form));
        Params { pairs, query_len }
    }

    pub(crate) fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        let named = self.pairs.iter().filter(move |(key, _)| key == name);
        named.map(|(_, value)| value.as_str())
    }

    /// Returns a parameter, or the empty string if it is absent.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.all(name).last().unwrap_or_default()
    }

    /// Whether the request carries a form.
    pub(crate) fn is_submitted(&self) -> bool {
        self.pairs.len() > self.query_len
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        !self.get(name).is_empty()
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str> {
        let value = Some(self.get(name)).filter(|value| !value.is_empty());
        value.ok_or_else(|| missing(name))
    }

    pub(crate) fn optional_number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let text = self.get(name).trim();
        if text.is_empty() {
            return Ok(None);
        }
        let invalid = |_| PageError::invalid(format!("“{}” is not a valid {name}.", shown(text)));
        text.parse().map(Some).map_err(invalid)
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<T> {
        self.optional_number(name)?.ok_or_else(|| missing(name))
    }

    /// Parses a time in any form that the commands accept. An age counts back from `now`.
    pub(crate) fn time(&self, name: &str, now: Timestamp) -> Result<Timestamp> {
        parse_time(self.required(name)?, now).map_err(PageError::from_input)
    }

    /// Parses a text area with one `name=value` per line.
    pub(crate) fn assignments(&self, name: &str) -> Result<Vec<(&str, &str)>> {
        let lines = self
            .get(name)
            .lines()
            .filter(|line| !line.trim().is_empty());
        lines
            .map(|line| {
                let (key, value) = line.split_once('=').ok_or_else(|| {
                    PageError::invalid(format!("“{}” is not of the form name=value.", shown(line)))
                })?;
                Ok((key.trim(), value.trim()))
            })
            .collect()
    }

    /// Like [`Self::assignments`], with each value in its key's base unit.
    pub(crate) fn topic_configs(&self, name: &str) -> Result<Vec<(String, String)>> {
        let parse = |(key, value): (&str, &str)| {
            Ok((key.to_owned(), milena_toolkit::units::parse(key, value)?))
        };
        self.assignments(name)?.into_iter().map(parse).collect()
    }

    /// Returns a link to `path` with this request's query and `changes`. An empty value removes a
    /// parameter.
    pub(crate) fn link_with(&self, path: &str, changes: &[(&str, &str)]) -> String {
        let pairs: Vec<(&str, &str)> = self.pairs[..self.query_len]
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
            .filter(|(key, _)| *key != "done" && changes.iter().all(|(name, _)| name != key))
            .chain(changes.iter().copied())
            .filter(|(_, value)| !value.is_empty())
            .collect();
        link(path, &pairs)
    }
}

fn missing(name: &str) -> PageError {
    PageError::invalid(format!("The {name} is required."))
}

pub(crate) fn link(path: &str, query: &[(&str, &str)]) -> String {
    if query.is_empty() {
        return path.to_owned();
    }
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(query)
        .finish();
    format!("{path}?{query}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_cannot_add_to_a_change() {
        let params = Params::parse("group=g&commit=b:0:0&confirm=t", b"commit=a:0:1");
        assert_eq!(params.all("commit").collect::<Vec<_>>(), ["a:0:1"]);
        assert!(!params.has("confirm"));
    }

    #[test]
    fn links_round_trip_any_id_and_omit_the_form() {
        let id = "../a&b=<c>\n#ý";
        let target = link("/group", &[("id", id), ("page", "2")]);
        let params = Params::parse(target.split_once('?').unwrap().1, b"password=secret");
        assert_eq!(params.get("id"), id);
        assert_eq!(
            params.link_with("/group", &[("page", "")]),
            link("/group", &[("id", id)])
        );
    }
}
