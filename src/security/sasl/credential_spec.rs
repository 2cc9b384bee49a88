//! Parses a SCRAM credential in the syntax of Kafka's tools:
//! `[name=alice,password=secret,iterations=8192]`.

use std::collections::BTreeMap;

use super::{ITERATIONS_MAX, ITERATIONS_MIN};

/// A SCRAM credential as given on a command line. `Debug` does not show the password.
#[derive(Clone, PartialEq, Eq)]
pub struct WrittenCredential {
    /// The user name, if given.
    pub name: Option<String>,
    /// The password.
    pub password: String,
    /// The iteration count.
    pub iterations: i32,
}

impl std::fmt::Debug for WrittenCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "WrittenCredential({:?})", self.name)
    }
}

/// Parses comma-separated `key=value` pairs. A quoted value may contain commas.
fn parts(mut text: &str) -> Result<BTreeMap<&str, &str>, String> {
    let mut parts = BTreeMap::new();
    while !text.trim().is_empty() {
        let (key, rest) = text.split_once('=').ok_or("a part is not key=value")?;
        let (value, rest) = match rest.trim_start().strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').ok_or("a quote is not closed")?,
            None => rest.split_at(rest.find(',').unwrap_or(rest.len())),
        };
        parts.insert(key.trim(), value);
        let rest = rest.trim_start();
        text = match rest.strip_prefix(',') {
            None if !rest.is_empty() => return Err("a comma is missing after a value".to_owned()),
            next => next.unwrap_or_default(),
        };
    }
    Ok(parts)
}

impl WrittenCredential {
    /// Parses a credential, with or without its brackets. Error messages do not quote the password.
    ///
    /// # Errors
    /// If the password is missing, the iteration count is out of range, or a key is unknown.
    pub fn read(text: &str) -> Result<WrittenCredential, String> {
        let text = text.trim();
        let inner = text
            .strip_prefix('[')
            .and_then(|text| text.strip_suffix(']'));
        let wrong = |why: String| {
            format!("{why}; write a SCRAM credential as [password=SECRET,iterations=8192]")
        };
        let mut parts = parts(inner.unwrap_or(text)).map_err(wrong)?;
        let password = parts
            .remove("password")
            .filter(|text| !text.is_empty())
            .ok_or_else(|| wrong("there is no password".to_owned()))?;
        let iterations = match parts.remove("iterations") {
            None => ITERATIONS_MIN,
            Some(number) => number
                .trim()
                .parse()
                .ok()
                .filter(|count| (ITERATIONS_MIN..=ITERATIONS_MAX).contains(count))
                .ok_or_else(|| {
                    wrong(format!(
                        "iterations must be between {ITERATIONS_MIN} and {ITERATIONS_MAX}"
                    ))
                })?,
        };
        let name = parts.remove("name").map(str::to_owned);
        // An unknown key can be the tail of an unquoted password, so the error does not name it.
        if !parts.is_empty() {
            return Err(wrong(
                "an unknown key was given; put a password that contains a comma in double quotes"
                    .to_owned(),
            ));
        }
        Ok(WrittenCredential {
            name,
            password: password.to_owned(),
            iterations,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_credential_is_read_as_kafkas_tools_read_it() {
        let read = |text| WrittenCredential::read(text).unwrap();
        let found = read(r#"[name=alice, password="a,b=c" ,iterations=8192]"#);
        let actual = (found.name.as_deref(), &*found.password, found.iterations);
        assert_eq!(actual, (Some("alice"), "a,b=c", 8192));
        let found = read("password=a=b");
        assert_eq!(
            (found.name, &*found.password, found.iterations),
            (None, "a=b", 4096)
        );
    }

    #[test]
    fn errors_do_not_contain_the_password() {
        for text in [
            "",
            "[name=a]",
            "[password=]",
            "[password=secret,iterations=4095]",
            "[password=secret,iterations=x]",
            "[password=secret,salt=x]",
            "[password=a,secret=b]",
            "[password=\"secret]",
            "[password=\"secret\"x]",
            "secret",
        ] {
            let error = WrittenCredential::read(text).unwrap_err();
            assert!(!error.contains("secret"), "{text}: {error}");
        }
    }
}
