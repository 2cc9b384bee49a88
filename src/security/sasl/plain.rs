//! The PLAIN mechanism (RFC 4616), in which the client sends its user name and password.

use std::collections::BTreeMap;

use ring::hmac;

use super::{Jaas, Refused};

/// The prefix of the JAAS options that define users.
const USER: &str = "user_";

/// The PLAIN users of a listener. Only an HMAC of each password is kept.
#[derive(Clone, Default)]
pub struct PlainUsers(BTreeMap<String, hmac::Tag>);

impl std::fmt::Debug for PlainUsers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} users", self.0.len())
    }
}

fn key(user: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, user.as_bytes())
}

impl PlainUsers {
    /// Reads the `user_NAME="PASSWORD"` options of a login module.
    pub fn of(jaas: &Jaas) -> PlainUsers {
        let users = jaas.options.iter().filter_map(|(option, password)| {
            let user = option.strip_prefix(USER)?;
            Some((user.to_owned(), hmac::sign(&key(user), password.as_bytes())))
        });
        PlainUsers(users.collect())
    }

    /// Whether no user is defined.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the user that a PLAIN message names, if there is such a user.
    pub(super) fn claimed<'a>(&self, message: &'a [u8]) -> Option<&'a str> {
        let user = std::str::from_utf8(message).ok()?.split('\0').nth(1)?;
        self.0.contains_key(user).then_some(user)
    }

    /// Verifies a PLAIN message and returns the user name.
    pub(super) fn judge(&self, message: &[u8]) -> Result<String, Refused> {
        let malformed = Refused::Message(
            "malformed PLAIN message: expected a user name and a password, each preceded by a NUL byte",
        );
        let text = std::str::from_utf8(message).map_err(|_| malformed.clone())?;
        let mut parts = text.split('\0');
        let (Some(other), Some(user), Some(password), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(malformed);
        };
        if user.is_empty() || password.is_empty() {
            return Err(malformed);
        }
        if !other.is_empty() && other != user {
            return Err(Refused::Message(
                "the authorization id must match the user name",
            ));
        }
        // An unknown user takes the same time as a wrong password.
        let expected = self.0.get(user).map_or(&[0; 32][..], |tag| tag.as_ref());
        hmac::verify(&key(user), password.as_bytes(), expected)
            .map(|()| user.to_owned())
            .map_err(|_| Refused::Credentials)
    }
}

/// Builds the client's PLAIN message.
pub(super) fn message(user: &str, password: &str) -> Vec<u8> {
    format!("\0{user}\0{password}").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_well_formed_messages_with_the_right_password_are_accepted() {
        let jaas = r#"PlainLoginModule required username="x" password="y" user_alice="s=1,ü" user_bob="s2";"#;
        let users = PlainUsers::of(&Jaas::parse(jaas).unwrap());
        assert_eq!(users.judge(&message("alice", "s=1,ü")).unwrap(), "alice");
        assert_eq!(users.judge(b"bob\0bob\0s2").unwrap(), "bob");
        for wrong in [
            message("alice", "s2"),
            message("x", "y"),
            message("carl", "s2"),
        ] {
            assert_eq!(users.judge(&wrong), Err(Refused::Credentials));
        }
        let malformed = [
            &b""[..],
            b"alice",
            b"\0alice\0",
            b"\0\0s2",
            b"\0bob\0s2\0",
            b"alice\0bob\0s2",
            b"\0bob\0\xff",
        ];
        for message in malformed {
            let refused = users.judge(message);
            assert!(matches!(refused, Err(Refused::Message(_))), "{message:?}");
        }
    }
}
