//! The claims that a token must have, and the one that names its groups.
//!
//! Invariant: a token whose groups cannot all be read is rejected, because a missing group could
//! be one that an ACL denies.

use std::borrow::Cow;

use serde_json::Value;

use super::bearer::Denied;
use crate::identity::Groups;

const GROUPS_MAX: usize = 256;
const GROUP_BYTES_MAX: usize = 512;
/// The claim whose value a provider may not have verified.
const EMAIL: &str = "email";

const LINKED_GROUPS: &str = "the token has a link in place of its groups; let the provider send only the groups that are assigned to this application";
const TOO_MANY_GROUPS: &str = "the token has more than 256 groups; let the provider send fewer";
const INVALID_GROUPS: &str =
    "the claim in milena.oauth.groups.claim is not a list of names of up to 512 bytes";

impl Denied {
    /// Whether the token is valid, but has groups that cannot all be read.
    #[doc(hidden)]
    pub fn has_unknown_groups(self) -> bool {
        matches!(
            self,
            Denied::Because(LINKED_GROUPS | TOO_MANY_GROUPS | INVALID_GROUPS)
        )
    }
}

/// The settings of a listener for the claims beyond those of [`BearerRules`](super::BearerRules).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClaimRules {
    /// All of them must hold.
    pub required: Vec<Requirement>,
    /// The path of the claim with the groups.
    pub groups: Option<String>,
}

/// A claim that must have one of some values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requirement {
    path: String,
    values: Vec<String>,
}

impl Requirement {
    /// Parses `CLAIM=VALUE`, with `|` between alternative values.
    pub fn parse(text: &str) -> Option<Requirement> {
        let (path, values) = text.split_once('=')?;
        let path = path.trim().to_owned();
        let values = Vec::from_iter(values.split('|').map(|it| it.trim().to_owned()));
        let is_valid = !path.is_empty() && !values.iter().any(String::is_empty);
        is_valid.then_some(Requirement { path, values })
    }

    fn holds(&self, claims: &Value) -> bool {
        let matches = |text: &str| {
            self.values.iter().any(|it| match it.strip_prefix('*') {
                Some(suffix) => text.ends_with(suffix),
                None => it == text,
            })
        };
        let has_words = ["scope", "scp"].contains(&&*self.path);
        let mut texts = elements(find(claims, &self.path))
            .iter()
            .filter_map(text_of);
        texts.any(|it| matches(&it) || has_words && it.split(' ').any(matches))
    }
}

/// Follows a path of names that are joined by dots, and may contain dots themselves.
fn find<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    let mut dots = path.match_indices('.').map(|(at, _)| at);
    let nested = || dots.find_map(|at| find(claims.get(&path[..at])?, &path[at + 1..]));
    claims.get(path).or_else(nested)
}

fn elements(claim: Option<&Value>) -> &[Value] {
    match claim {
        None | Some(Value::Null) => &[],
        Some(Value::Array(all)) => all,
        Some(one) => std::slice::from_ref(one),
    }
}

fn text_of(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.into()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string().into()),
        _ => None,
    }
}

impl ClaimRules {
    /// Rejects an address that decides on access, if the provider says that it is not verified.
    pub(super) fn check_email(&self, claims: &Value, user_claim: &str) -> Result<(), Denied> {
        let decides = user_claim == EMAIL || self.required.iter().any(|it| it.path == EMAIL);
        let verified = claims.get("email_verified");
        if decides
            && verified
                .is_some_and(|it| text_of(it).is_none_or(|it| !it.eq_ignore_ascii_case("true")))
        {
            return Err(Denied::Because("the token's email address is not verified"));
        }
        Ok(())
    }

    /// Checks the required claims, and returns the groups.
    pub(super) fn judge(&self, claims: &Value) -> Result<Groups, Denied> {
        let because = |why| Err(Denied::Because(why));
        if !self.required.iter().all(|it| it.holds(claims)) {
            return because("the token lacks a value that milena.oauth.required.claims requires");
        }
        let Some(path) = &self.groups else {
            return Ok(Groups::default());
        };
        let claim = find(claims, path);
        // Entra ID uses either form when a user has too many groups.
        let is_linked = claims["_claim_names"].get(path).is_some() || claims["hasgroups"] == true;
        if is_linked && claim.is_none() {
            return because(LINKED_GROUPS);
        }
        let all = elements(claim);
        if all.len() > GROUPS_MAX {
            return because(TOO_MANY_GROUPS);
        }
        let name = |it| text_of(it).filter(|it| it.len() <= GROUP_BYTES_MAX);
        let groups: Option<Groups> = all.iter().map(name).collect();
        groups.ok_or(Denied::Because(INVALID_GROUPS))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_requirement_matches_whole_values_elements_scopes_and_suffixes() {
        let claims = json!({
            "hd": "example.com", "email": "a@example.com", "email_verified": true, "scope": "read write",
            "name": "read write", "https://example.com/app": {"a.b": {"roles": ["x", 7]}},
        });
        for (text, holds) in [
            ("hd=example.com", true),
            ("hd=other.org|example.com", true),
            ("hd=example", false),
            ("email=*@example.com", true),
            ("email=*@ample.com", false),
            ("email_verified=true", true),
            ("scope=write", true),
            ("name=write", false),
            ("https://example.com/app.a.b.roles=7", true),
            ("absent=*", false),
        ] {
            assert_eq!(
                Requirement::parse(text).unwrap().holds(&claims),
                holds,
                "{text}"
            );
        }
        for text in ["hd", "hd=", "=a", "hd=a|"] {
            assert_eq!(Requirement::parse(text), None);
        }
    }

    #[test]
    fn an_unverified_address_is_rejected_only_if_it_decides() {
        for (verified, is_accepted) in [
            (json!(true), true),
            (json!("true"), true),
            (json!(false), false),
            (json!("false"), false),
            (json!(null), false),
        ] {
            let claims = json!({"email_verified": verified});
            let rules = ClaimRules::default();
            assert_eq!(rules.check_email(&claims, "email").is_ok(), is_accepted);
            assert_eq!(rules.check_email(&claims, "sub"), Ok(()));
        }
    }

    #[test]
    fn groups_are_read_completely_or_the_token_is_rejected() {
        let rules = ClaimRules {
            groups: Some("groups".to_owned()),
            ..ClaimRules::default()
        };
        for (claims, names) in [
            (json!({}), Some(&[][..])),
            (json!({"groups": "a b"}), Some(&["a b"])),
            (json!({"groups": ["a", 7, "a"]}), Some(&["a", "7"])),
            (json!({"groups": ["a", {"name": "b"}]}), None),
            (json!({"groups": vec!["a"; GROUPS_MAX + 1]}), None),
            (json!({"_claim_names": {"groups": "src1"}}), None),
            (json!({"hasgroups": true}), None),
        ] {
            let expected = names.map(|it: &[&str]| Groups::from_iter(it.iter().copied()));
            assert_eq!(rules.judge(&claims).ok(), expected, "{claims}");
        }
    }
}
