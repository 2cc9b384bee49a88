//! Maps a Kerberos principal to a user: `sasl.kerberos.principal.to.local.rules`.
//!
//! `DEFAULT` takes the first component of a principal of the default realm.
//! `RULE:[N:FORMAT](MATCH)s/FROM/TO/g` applies to principals with N components, and may end in `/L`
//! or `/U` for lower or upper case. In FORMAT, `$0` is the realm, and `$1` and `$2` are the
//! components. The first rule that applies decides.

use regex::Regex;

use super::KerberosError;
use crate::principal_mapping::InvalidRule;
use crate::substitution::{Case, Substitution, whole_pattern};
use milena_wire::model::shown;

/// Kafka's syntax, without the anchors.
const SYNTAX: &str = r"RULE:\[(?<components>[0-9]+):(?<format>[^\]]*)\](?:\((?<match>[^)]*)\))?(?:s/(?<from>[^/]*)/(?<to>[^/]*)/(?<all>g)?)?/?(?<case>L|U)?";

/// An ordered list of rules.
#[derive(Debug, Clone)]
pub struct NameRules(Vec<Rule>);

#[derive(Debug, Clone)]
enum Rule {
    Default,
    Format {
        components: usize,
        /// The text before each parameter with the parameter's index, and the text after the last.
        format: Vec<(String, Option<usize>)>,
        filter: Option<Regex>,
        substitution: Option<Substitution>,
        case: Case,
    },
}

impl NameRules {
    /// Parses a list of rules. As in Kafka, every comma separates two rules.
    pub fn read(text: &str) -> Result<NameRules, InvalidRule> {
        let syntax = Regex::new(&format!("^{SYNTAX}$")).expect("the syntax is a valid pattern");
        let rules = text
            .split(',')
            .map(str::trim)
            .filter(|rule| !rule.is_empty());
        let rules = rules.map(|rule| Rule::read(rule, &syntax));
        let rules = rules.collect::<Result<Vec<_>, _>>()?;
        if rules.is_empty() {
            return Err(InvalidRule(
                "without a rule, nobody can log in; write DEFAULT".to_owned(),
            ));
        }
        Ok(NameRules(rules))
    }

    /// Whether one of the rules is `DEFAULT`.
    pub fn needs_default_realm(&self) -> bool {
        self.0.iter().any(|rule| matches!(rule, Rule::Default))
    }

    /// Returns the user name of a principal such as `kafka/host@REALM`.
    pub fn user(
        &self,
        principal: &str,
        default_realm: Option<&str>,
    ) -> Result<String, KerberosError> {
        let name = shown(principal);
        let Some(parameters) = parameters(principal) else {
            return KerberosError::rejected(format!(
                "{name} is not a principal of the form NAME@REALM or NAME/INSTANCE@REALM"
            ));
        };
        match self
            .0
            .iter()
            .find_map(|rule| rule.apply(&parameters, default_realm))
        {
            Some(user) if user.is_empty() || user.contains(['/', '@']) => {
                KerberosError::rejected(format!(
                    "sasl.kerberos.principal.to.local.rules maps {name} to `{}`, which is empty or contains / or @",
                    shown(user)
                ))
            }
            Some(user) => Ok(user),
            None => KerberosError::rejected(format!(
                "no rule in sasl.kerberos.principal.to.local.rules applies to {name}; the default realm is {}",
                default_realm.unwrap_or("not set in the broker's krb5.conf")
            )),
        }
    }
}

/// Returns the realm and the components. An escaped separator could pass for a real one, and the
/// anonymous principal (RFC 8062) for a user named WELLKNOWN.
fn parameters(principal: &str) -> Option<Vec<&str>> {
    let (name, realm) = principal.split_once('@')?;
    let parameters = Vec::from_iter([realm].into_iter().chain(name.split('/')));
    let is_plain = !principal.contains('\\') && !realm.contains(['@', '/']);
    (is_plain && parameters.len() <= 3 && name != "WELLKNOWN/ANONYMOUS").then_some(parameters)
}

impl Rule {
    fn read(text: &str, syntax: &Regex) -> Result<Rule, InvalidRule> {
        if text == "DEFAULT" {
            return Ok(Rule::Default);
        }
        let invalid = |why: &str| InvalidRule(format!("`{text}` is not a valid rule; {why}"));
        let found = syntax.captures(text).ok_or_else(|| {
            invalid("write DEFAULT, or a rule such as RULE:[1:$1@$0](.*@EXAMPLE.COM)s/@.*//")
        })?;
        let part = |name| found.name(name).map(|part| part.as_str());
        let components = found["components"].parse().unwrap_or(usize::MAX);
        let count = usize::from(part("all").is_none());
        let substitution = part("from").map(|from| Substitution::new(from, &found["to"], count));
        Ok(Rule::Format {
            components,
            format: read_format(&found["format"], components).ok_or_else(|| {
                invalid("in its format, $0 is the realm, and $1 and $2 are the components")
            })?,
            filter: part("match").map(whole_pattern).transpose()?,
            substitution: substitution.transpose()?,
            case: Case::split_off(part("case").unwrap_or_default()).0,
        })
    }

    fn apply(&self, parameters: &[&str], default_realm: Option<&str>) -> Option<String> {
        let Rule::Format {
            components,
            format,
            filter,
            substitution,
            case,
        } = self
        else {
            return (default_realm == Some(parameters[0])).then(|| parameters[1].to_owned());
        };
        if parameters.len() - 1 != *components {
            return None;
        }
        let pieces = format
            .iter()
            .flat_map(|(text, index)| [text.as_str(), index.map_or("", |index| parameters[index])]);
        let name = String::from_iter(pieces);
        if filter
            .as_ref()
            .is_some_and(|filter| !filter.is_match(&name))
        {
            return None;
        }
        Some(case.apply(match substitution {
            Some(substitution) => substitution.apply(&name),
            None => name,
        }))
    }
}

fn read_format(mut format: &str, components: usize) -> Option<Vec<(String, Option<usize>)>> {
    let mut pieces = Vec::new();
    while let Some((text, rest)) = format.split_once('$') {
        format = rest.trim_start_matches(|next: char| next.is_ascii_digit());
        let index = rest[..rest.len() - format.len()].parse().ok();
        pieces.push((
            text.to_owned(),
            Some(index.filter(|index| *index <= components)?),
        ));
    }
    pieces.push((format.to_owned(), None));
    Some(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(rules: &str, principal: &str) -> Option<String> {
        NameRules::read(rules)
            .unwrap()
            .user(principal, Some("HOME"))
            .ok()
    }

    #[test]
    fn the_default_rule_shortens_only_plain_names_of_the_default_realm() {
        assert_eq!(user("DEFAULT", "alice@HOME").unwrap(), "alice");
        assert_eq!(user("DEFAULT", "kafka/host@HOME").unwrap(), "kafka");
        for principal in [
            "alice@OTHER",
            "alice@home",
            "alice",
            "@HOME",
            "a/b/c@HOME",
            r"admin\/x@HOME",
            r"admin\@HOME@OTHER",
            "WELLKNOWN/ANONYMOUS@HOME",
        ] {
            assert_eq!(user("DEFAULT", principal), None, "{principal}");
        }
        assert!(
            NameRules::read("DEFAULT")
                .unwrap()
                .user("alice@HOME", None)
                .is_err()
        );
    }

    #[test]
    fn the_first_rule_that_applies_decides() {
        let rules = r"RULE:[1:$1@$0](.*@CORP\.COM)s/@.*///L, RULE:[2:$2-$1](.*-app)s/[.]/_/g/U,
            RULE:[2:$1.$2](etl.*)s/\./-/, RULE:[1:$1](keep)s/(k)e/$1$1/, RULE:[1:$1@$0](.*@RAW), DEFAULT";
        for (principal, expected) in [
            ("Alice@CORP.COM", Some("alice")),
            ("alice@CORP.COM.EVIL", None),
            ("alice/admin@CORP.COM", None),
            ("app/a.b.c@ANY", Some("A_B_C-APP")),
            ("etl/a.b@ANY", Some("etl-a.b")),
            ("keep@ANY", Some("kkep")),
            ("bob@RAW", None),
            ("Bob@HOME", Some("Bob")),
        ] {
            assert_eq!(user(rules, principal).as_deref(), expected, "{principal}");
        }
    }

    #[test]
    fn invalid_rules_are_rejected_when_they_are_read() {
        for rule in [
            "",
            "default",
            "RULE:[1:$2]",
            "RULE:[1:$]",
            "RULE:[:$1]",
            "RULE:[1:$1]x",
            "RULE:[1:$1](*)",
            "RULE:^a$/b/",
        ] {
            assert!(NameRules::read(rule).is_err(), "{rule}");
        }
    }
}
