//! The syntax of references to config providers (KIP-297, KIP-421): `${provider:key}` and `${provider:path:key}`.

/// One reference in a configuration value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub struct ProviderReference<'a> {
    /// The provider's name in `config.providers`.
    pub(crate) provider: &'a str,
    /// The file or directory; empty if the reference has two parts.
    pub(crate) path: &'a str,
    /// The property, file name or environment variable.
    pub(crate) key: &'a str,
    /// The byte position of `${` in the value.
    pub(crate) start: usize,
    /// The byte position after `}`.
    pub(crate) end: usize,
}

impl<'a> ProviderReference<'a> {
    /// Returns the first reference in `value`. `${name}` without a colon is not a reference.
    #[doc(hidden)]
    pub fn find(value: &'a str) -> Option<ProviderReference<'a>> {
        let mut end = 0;
        loop {
            let start = end + value[end..].find("${")?;
            end = start + value[start..].find('}')? + 1;
            if let Some((provider, rest)) = value[start + 2..end - 1].split_once(':') {
                let (path, key) = rest.split_once(':').unwrap_or(("", rest));
                return Some(ProviderReference {
                    provider,
                    path,
                    key,
                    start,
                    end,
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_has_a_colon_between_its_braces() {
        let parts = |value| ProviderReference::find(value).map(|r| (r.provider, r.path, r.key));
        assert_eq!(parts("a${env:PW}b"), Some(("env", "", "PW")));
        assert_eq!(parts("${x}${file:/a:b:c}"), Some(("file", "/a", "b:c")));
        for value in [
            "",
            "${",
            "${a:b",
            "RULE:^(?<n>.*)$/${n}/,RULE:a/b/",
            "$ {a:b}",
        ] {
            assert_eq!(parts(value), None, "{value}");
        }
    }
}
