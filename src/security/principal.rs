//! The identity of a client, such as `User:alice` (Kafka's `KafkaPrincipal`).

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The principal type of all clients.
pub const USER: &str = "User";

/// A principal: a type and a name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Principal {
    /// The principal type, which is `User` for all clients.
    pub kind: Arc<str>,
    /// The name.
    pub name: Arc<str>,
}

/// The error for a string that does not have the form `TYPE:NAME`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid principal; write it as User:NAME")]
pub struct NoPrincipal(String);

impl Principal {
    /// Creates a principal of type `User`.
    pub fn user(name: impl Into<Arc<str>>) -> Principal {
        Principal {
            kind: Arc::from(USER),
            name: name.into(),
        }
    }

    /// Returns the principal of unauthenticated connections, `User:ANONYMOUS`.
    pub fn anonymous() -> Principal {
        Principal::user("ANONYMOUS")
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

impl FromStr for Principal {
    type Err = NoPrincipal;

    /// Splits at the first colon; the name may contain further colons.
    fn from_str(text: &str) -> Result<Principal, NoPrincipal> {
        match text.split_once(':') {
            Some((kind, name)) if !kind.is_empty() => Ok(Principal {
                kind: kind.into(),
                name: name.into(),
            }),
            _ => Err(NoPrincipal(text.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_is_required_and_name_may_contain_colons() {
        let carl: Principal = "User:CN=carl:2,O=x".parse().expect("it has a kind");
        assert_eq!(carl, Principal::user("CN=carl:2,O=x"));
        assert_eq!(carl.to_string(), "User:CN=carl:2,O=x");
        assert!("alice".parse::<Principal>().is_err());
        assert!(":alice".parse::<Principal>().is_err());
    }
}
