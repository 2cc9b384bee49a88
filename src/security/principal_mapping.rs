//! Maps the subject of a client certificate to a principal: `ssl.principal.mapping.rules` (KIP-371).
//!
//! Rules are separated by commas. Each is `DEFAULT` or `RULE:pattern/replacement/`, optionally followed by `L` or `U`
//! for lower or upper case. The first rule whose pattern matches the whole subject applies. Patterns and replacements
//! have Java's syntax. Invariant: a replacement whose group references cannot be resolved is rejected when it is
//! read, because it would give all clients the same name.

use regex::Regex;

use super::Principal;
use crate::substitution::{Case, Substitution, whole_pattern};

/// An ordered list of mapping rules.
#[derive(Debug, Clone)]
pub struct PrincipalMapping {
    rules: Vec<Rule>,
}

#[derive(Debug, Clone)]
enum Rule {
    /// Uses the distinguished name unchanged.
    Default,
    Replace {
        /// The pattern, anchored to the whole name.
        whole: Regex,
        substitution: Substitution,
        case: Case,
    },
}

/// An invalid mapping rule. The message quotes the invalid part.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidRule(pub(crate) String);

impl Default for PrincipalMapping {
    /// The single rule `DEFAULT`, which keeps names unchanged.
    fn default() -> PrincipalMapping {
        PrincipalMapping {
            rules: vec![Rule::Default],
        }
    }
}

impl PrincipalMapping {
    /// Parses the value of `ssl.principal.mapping.rules`.
    ///
    /// # Errors
    /// If a rule is invalid.
    pub fn read(text: &str) -> Result<PrincipalMapping, InvalidRule> {
        let mut rest = text.trim();
        let mut rules = Vec::new();
        while !rest.is_empty() {
            let (rule, after) = read_rule(rest)?;
            rules.push(rule);
            let after = after.trim_start();
            rest = match after.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if after.is_empty() => after,
                None => return Err(invalid_rule(rest)),
            };
        }
        if rules.is_empty() {
            Ok(PrincipalMapping::default())
        } else {
            Ok(PrincipalMapping { rules })
        }
    }

    /// Maps a distinguished name to a principal. Returns `None` if no rule matches.
    pub fn principal(&self, name: &str) -> Option<Principal> {
        self.rules
            .iter()
            .find_map(|rule| rule.apply(name))
            .map(Principal::user)
    }
}

impl Rule {
    fn apply(&self, name: &str) -> Option<String> {
        match self {
            Rule::Default => Some(name.to_owned()),
            Rule::Replace {
                whole,
                substitution,
                case,
            } => whole
                .is_match(name)
                .then(|| case.apply(substitution.apply(name))),
        }
    }
}

fn invalid_rule(text: &str) -> InvalidRule {
    InvalidRule(format!(
        "`{text}` is not a valid rule; write DEFAULT, or RULE:pattern/replacement/ optionally followed by L or U"
    ))
}

/// Parses the first rule and returns it with the remaining text.
fn read_rule(text: &str) -> Result<(Rule, &str), InvalidRule> {
    if let Some(after) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, after));
    }
    let rule = text
        .strip_prefix("RULE:")
        .ok_or_else(|| invalid_rule(text))?;
    let (pattern, rest) = split_at_slash(rule).ok_or_else(|| invalid_rule(text))?;
    let (replacement, rest) = split_at_slash(rest).ok_or_else(|| invalid_rule(text))?;
    let (case, rest) = Case::split_off(rest);
    let rule = Rule::Replace {
        substitution: Substitution::new(pattern, replacement, 0)?,
        whole: whole_pattern(pattern)?,
        case,
    };
    Ok((rule, rest))
}

/// Splits the text at the first unescaped slash.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    for (at, letter) in text.char_indices() {
        match letter {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '/' => return Some((&text[..at], &text[at + 1..])),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mapped(rules: &str, name: &str) -> Option<String> {
        let mapping = PrincipalMapping::read(rules).expect("rules");
        let principal = mapping.principal(name)?;
        Some(principal.name.to_string())
    }

    #[test]
    fn first_rule_that_matches_the_whole_name_applies() {
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/, \
                     RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L, \
                     RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/U,DEFAULT";
        for (name, user) in [
            (
                "CN=kafka-server1,OU=ServiceUsers,O=Org,C=US",
                "kafka-server1",
            ),
            ("CN=Kafka1,OU=SME,O=Org,L=City,ST=State,C=US", "kafka1@sme"),
            ("cn=joe,ou=others", "JOE"),
            ("OU=nobody", "OU=nobody"),
        ] {
            assert_eq!(mapped(rules, name).as_deref(), Some(user), "{name}");
        }
    }

    #[test]
    fn name_without_a_matching_rule_has_no_principal() {
        assert_eq!(mapped("RULE:^CN=(.*)$/$1/", "OU=x"), None);
        assert_eq!(mapped("", "OU=x").as_deref(), Some("OU=x"));
    }

    #[test]
    fn replacements_are_filled_in_as_java_does() {
        assert_eq!(mapped("RULE:^CN=(.*)$/$12/", "CN=a").as_deref(), Some("a2"));
        assert_eq!(
            mapped("RULE:^CN=(.*)$/$2-$1/", "CN=a").as_deref(),
            Some("$2-a")
        );
        assert_eq!(
            mapped(r"RULE:^CN=(.*)$/a\/\$1/", "CN=a").as_deref(),
            Some("a/$1")
        );
    }

    #[test]
    fn named_groups_and_character_classes_work_as_in_java() {
        for rules in [
            r"RULE:^CN=(?<name>[^,]+).*$/${name}/",
            r"RULE:^CN=(\w+),\s*O=.*$/$1/,DEFAULT",
            r"RULE:(?i)^cn=([A-Z]+)\d?,.*$/$1/",
        ] {
            for user in ["alice", "bob"] {
                let subject = format!("CN={user},O=shop");
                assert_eq!(mapped(rules, &subject).as_deref(), Some(user), "{rules}");
            }
        }
        assert_eq!(mapped(r"RULE:^CN=(\w+)$/$1/", "CN=Zoë"), None);
    }

    #[test]
    fn a_replacement_that_would_name_all_clients_alike_is_rejected() {
        for replacement in ["${other}", "${name", "${1}", "$name", "$2", "$"] {
            let rule = format!("RULE:^CN=(?<name>.*)$/{replacement}/");
            let error = PrincipalMapping::read(&rule).unwrap_err().to_string();
            assert!(error.contains("not a usable replacement"), "{error}");
        }
        assert!(PrincipalMapping::read("RULE:^CN=.*$/$1/").is_err());
        assert_eq!(mapped("RULE:^CN=.*$/app/", "CN=a").as_deref(), Some("app"));
    }

    #[test]
    fn invalid_rules_are_rejected_and_quoted() {
        for rules in [
            "default",
            "DEFAULT DEFAULT",
            "RULE:a/b",
            "RULE:(?=a)b/c/",
            "RULE:a/b/X",
        ] {
            let error = PrincipalMapping::read(rules).unwrap_err();
            assert!(error.to_string().starts_with('`'), "{error}");
        }
    }
}
