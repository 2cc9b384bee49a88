//! Parses JAAS login configuration: the value of `sasl.jaas.config`, and files in Java's JAAS format.
//!
//! The syntax is that of `java.io.StreamTokenizer`: single and double quotes, backslash escapes, and `//` and
//! `/* */` comments. Unlike Java, an unquoted value may contain digits and punctuation anywhere.
//! Invariant: neither an error nor `Debug` shows an option's value.

use std::collections::BTreeMap;
use std::fmt;

/// One login module with its options: `org.…PlainLoginModule required username="a" password="b";`
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Jaas {
    /// The class name without its package.
    pub module: String,
    /// The options by name.
    pub options: BTreeMap<String, String>,
}

/// A syntax error in `sasl.jaas.config`. It does not quote the text, which may contain a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0}; write it as org.apache.kafka.common.security.plain.PlainLoginModule required username=\"NAME\" password=\"PASSWORD\";"
)]
pub struct InvalidJaas(&'static str);

/// A JAAS file: named sections such as `KafkaServer { … };`, each with login modules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JaasFile(BTreeMap<String, Vec<Jaas>>);

/// A syntax error in a JAAS file. It does not quote the text, which may contain a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct InvalidJaasFile {
    line: usize,
    problem: &'static str,
}

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

impl fmt::Debug for Jaas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Jaas({})", self.module)
    }
}

impl Jaas {
    /// Parses the value of `sasl.jaas.config`.
    ///
    /// # Errors
    /// If the text is not exactly one login module.
    pub fn parse(text: &str) -> Result<Jaas, InvalidJaas> {
        let mut parser = Parser {
            rest: text,
            is_file: false,
        };
        let class = parser.text("it names no login module")?;
        let jaas = parser.module(&class, |value| Ok(value.to_owned()))?;
        if parser.next()?.is_some() {
            return Err(InvalidJaas("something follows the semicolon"));
        }
        Ok(jaas)
    }

    /// Returns an option, if it is set.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    /// Checks that this is the login module of a mechanism.
    pub(super) fn check_module(&self, mechanism: &str, module: &str) -> Result<(), String> {
        if self.module == module {
            return Ok(());
        }
        Err(format!(
            "sasl.jaas.config names {}, but {mechanism} requires {module}",
            self.module
        ))
    }

    /// Returns a value for `sasl.jaas.config` that parses to this module. It contains the passwords.
    #[doc(hidden)]
    pub fn to_config_value(&self) -> String {
        let options: String = self
            .options
            .iter()
            .map(|(name, value)| format!(" {}={}", quote(name), quote(value)))
            .collect();
        format!("{} required{options};", quote(&self.module))
    }
}

/// `$` is escaped too, so that no config provider takes a password for a reference.
fn quote(text: &str) -> String {
    let escaped = text
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('$', r"\044");
    format!("\"{escaped}\"")
}

impl JaasFile {
    /// Parses a file. As in Java, `${name}` in a value is replaced with that entry of `system_properties`.
    ///
    /// # Errors
    /// On a syntax error, a section that appears twice, or a system property that is not set.
    pub fn parse(
        text: &str,
        system_properties: &BTreeMap<String, String>,
    ) -> Result<JaasFile, InvalidJaasFile> {
        let mut parser = Parser {
            rest: text,
            is_file: true,
        };
        parser.file(system_properties).map_err(|error| {
            let parsed = text[..text.len() - parser.rest.len()].replace("\r\n", "\n");
            InvalidJaasFile {
                line: parsed.split(['\r', '\n']).count(),
                problem: error.0,
            }
        })
    }

    /// Appends a login module to a section.
    #[doc(hidden)]
    pub fn add(&mut self, section: &str, module: Jaas) {
        self.0.entry(section.to_owned()).or_default().push(module);
    }

    /// Returns whether the file has a section of this name.
    pub fn has_section(&self, section: &str) -> bool {
        self.0.contains_key(section)
    }

    /// Returns the options of a login module in a section. If the module appears more than once, the first value of
    /// each option applies, as in Kafka.
    pub fn module(&self, section: &str, module: &str) -> Option<Jaas> {
        let entries = self.0.get(section)?.iter().rev();
        entries
            .filter(|entry| entry.module == module)
            .cloned()
            .reduce(|mut merged, earlier| {
                merged.options.extend(earlier.options);
                merged
            })
    }
}

/// Replaces each `${name}` with a system property.
fn expand(value: &str, properties: &BTreeMap<String, String>) -> Result<String, InvalidJaas> {
    let mut expanded = String::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once("${")
        && let Some((name, after)) = after.split_once('}')
    {
        let property = properties.get(name).ok_or(InvalidJaas(
            "a value contains ${NAME}, but no -DNAME=VALUE sets that system property",
        ))?;
        expanded.push_str(before);
        expanded.push_str(property);
        rest = after;
    }
    Ok(expanded + rest)
}

#[derive(PartialEq, Eq)]
enum Token {
    Text(String),
    Symbol(char),
}

struct Parser<'a> {
    rest: &'a str,
    /// In a file, braces are symbols and a quoted string ends on its line.
    is_file: bool,
}

impl Parser<'_> {
    fn file(&mut self, properties: &BTreeMap<String, String>) -> Result<JaasFile, InvalidJaas> {
        let no_section = InvalidJaas("expected a section, such as KafkaServer { … };");
        let mut sections = BTreeMap::new();
        loop {
            let name = match self.next()? {
                None => return Ok(JaasFile(sections)),
                Some(Token::Symbol(';')) => continue,
                Some(Token::Symbol(_)) => return Err(no_section),
                Some(Token::Text(name)) => name,
            };
            if self.next()? != Some(Token::Symbol('{')) {
                return Err(no_section);
            }
            if sections.contains_key(&name) {
                return Err(InvalidJaas("an earlier section has the same name"));
            }
            let mut modules = Vec::new();
            loop {
                match self.next()? {
                    Some(Token::Symbol('}')) => break,
                    Some(Token::Text(class)) => {
                        modules.push(self.module(&class, |value| expand(value, properties))?);
                    }
                    _ => return Err(InvalidJaas("expected a login module or }")),
                }
            }
            sections.insert(name, modules);
        }
    }

    /// Parses what follows the class name, including the semicolon.
    fn module(
        &mut self,
        class: &str,
        expand: impl Fn(&str) -> Result<String, InvalidJaas>,
    ) -> Result<Jaas, InvalidJaas> {
        const NO_FLAG: &str = "`required` is missing after the login module";
        let flag = self.text(NO_FLAG)?;
        if !FLAGS.iter().any(|known| known.eq_ignore_ascii_case(&flag)) {
            return Err(InvalidJaas(NO_FLAG));
        }
        let mut options = BTreeMap::new();
        loop {
            match self.next()? {
                Some(Token::Symbol(';')) => break,
                Some(Token::Text(name)) => {
                    if self.next()? != Some(Token::Symbol('=')) {
                        return Err(InvalidJaas("an option has no value"));
                    }
                    options.insert(name, expand(&self.text("an option has no value")?)?);
                }
                Some(Token::Symbol('=')) => return Err(InvalidJaas("a value has no option")),
                _ if self.is_file => {
                    return Err(InvalidJaas(
                        "the semicolon after the last option is missing",
                    ));
                }
                _ => {
                    return Err(InvalidJaas(
                        "the semicolon at its end is missing (in a properties file, end each continued line with a backslash)",
                    ));
                }
            }
        }
        let module = class.rsplit('.').next().unwrap_or_default().to_owned();
        Ok(Jaas { module, options })
    }

    fn text(&mut self, missing: &'static str) -> Result<String, InvalidJaas> {
        match self.next()? {
            Some(Token::Text(text)) => Ok(text),
            _ => Err(InvalidJaas(missing)),
        }
    }

    fn next(&mut self) -> Result<Option<Token>, InvalidJaas> {
        self.skip_whitespace_and_comments()?;
        let Some(first) = self.take_if(|_| true) else {
            return Ok(None);
        };
        Ok(Some(match first {
            '"' | '\'' => Token::Text(self.quoted(first)?),
            '“' | '”' | '„' | '‘' | '’' => {
                return Err(InvalidJaas("it has typographic quotes; use \" or '"));
            }
            _ if self.is_symbol(first) => Token::Symbol(first),
            _ => Token::Text(self.unquoted(first)),
        }))
    }

    fn is_symbol(&self, character: char) -> bool {
        matches!(character, '=' | ';') || (self.is_file && matches!(character, '{' | '}'))
    }

    fn take_if(&mut self, accept: impl Fn(char) -> bool) -> Option<char> {
        let character = self.rest.chars().next().filter(|next| accept(*next))?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    fn skip_whitespace_and_comments(&mut self) -> Result<(), InvalidJaas> {
        loop {
            self.rest = self.rest.trim_start();
            if self.rest.starts_with("//") {
                self.rest = self.rest.trim_start_matches(|c| c != '\n' && c != '\r');
            } else if let Some(comment) = self.rest.strip_prefix("/*") {
                let end = comment.split_once("*/");
                self.rest = end.ok_or(InvalidJaas("a comment is not closed"))?.1;
            } else {
                return Ok(());
            }
        }
    }

    fn unquoted(&mut self, first: char) -> String {
        let mut word = String::from(first);
        while let Some(next) = self.rest.chars().next() {
            // The slashes of an unquoted URL do not start a comment.
            let is_comment =
                self.rest.starts_with("/*") || self.rest.starts_with("//") && !word.ends_with(':');
            if is_comment || next.is_whitespace() || next == '"' || self.is_symbol(next) {
                break;
            }
            word.extend(self.take_if(|_| true));
        }
        word
    }

    fn quoted(&mut self, quote: char) -> Result<String, InvalidJaas> {
        const NOT_CLOSED: InvalidJaas = InvalidJaas("a quote is not closed");
        let is_file = self.is_file;
        let mut text = String::new();
        loop {
            let next = self.take_if(|next| !is_file || !matches!(next, '\r' | '\n'));
            match next.ok_or(NOT_CLOSED)? {
                '\\' => text.push(self.escape().ok_or(NOT_CLOSED)?),
                next if next == quote => return Ok(text),
                next => text.push(next),
            }
        }
    }

    /// Decodes what follows a backslash.
    fn escape(&mut self) -> Option<char> {
        Some(match self.take_if(|_| true)? {
            'a' => '\u{7}',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            first @ '0'..='7' => {
                // An octal escape is at most \377.
                let more_digits = if first <= '3' { 2 } else { 1 };
                let mut code = first.to_digit(8)?;
                for _ in 0..more_digits {
                    if let Some(digit) = self.take_if(|next| next.is_digit(8)) {
                        code = code * 8 + digit.to_digit(8)?;
                    }
                }
                char::from_u32(code)?
            }
            other => other,
        })
    }
}

#[cfg(test)]
mod tests;
