//! Reads the options of `Krb5LoginModule` and the `sasl.kerberos.*` keys, for a listener or a client.

use std::fmt;

use super::{GSSAPI, LOGIN_MODULE, NameRules};
use crate::sasl::Jaas;

const SERVICE_NAME: &str = "sasl.kerberos.service.name";
const KEYTAB: &str = "sasl.kerberos.keytab";
const RENEW_FACTOR: &str = "sasl.kerberos.ticket.renew.window.factor";
const RULES: &str = "sasl.kerberos.principal.to.local.rules";
/// The keytab of a module that names none.
const DEFAULT_KEYTAB: &str = "/etc/krb5.keytab";

/// How a listener verifies tickets.
#[derive(Debug, Clone)]
pub struct KerberosService {
    /// The only principal for which tickets are accepted.
    pub principal: String,
    /// The path of its keytab.
    pub keytab: String,
    /// Whether the principal can also log in (`isInitiator`).
    pub can_log_in: bool,
    /// The mapping of clients to users.
    pub rules: NameRules,
}

/// How a client obtains tickets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KerberosLogin {
    /// The client's principal; `None` for the first one in the source.
    pub principal: Option<String>,
    /// The sources, in the order in which they are tried. There is at least one.
    pub sources: Vec<TicketSource>,
    /// The first component of the brokers' principals.
    pub service_name: String,
    /// The percentage of a ticket's lifetime after which it is renewed.
    pub renew_percent: u32,
}

/// Where a client's identity is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TicketSource {
    /// A keytab with this path.
    Keytab(String),
    /// A ticket cache, which `kinit` has filled.
    Cache {
        /// `None` for the user's default cache.
        name: Option<String>,
        /// The program that renews it.
        kinit: String,
    },
}

impl fmt::Display for KerberosLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let principal = self.principal.as_deref().unwrap_or("the default principal");
        write!(f, "{principal} by {GSSAPI}")
    }
}

fn flag(jaas: &Jaas, name: &str) -> Option<bool> {
    jaas.option(name)
        .map(|value| value.eq_ignore_ascii_case("true"))
}

/// Java also accepts a `file:` URL.
fn path(value: &str) -> String {
    let prefixes = ["file://", "file:", "FILE:"].into_iter();
    let path = prefixes
        .filter_map(|prefix| value.strip_prefix(prefix))
        .next();
    path.unwrap_or(value).to_owned()
}

fn keytab(jaas: &Jaas) -> Option<String> {
    let is_used = flag(jaas, "useKeyTab") == Some(true);
    is_used.then(|| path(jaas.option("keyTab").unwrap_or(DEFAULT_KEYTAB)))
}

impl KerberosService {
    /// Reads a listener's module. `setting` returns its other keys.
    pub fn read(
        jaas: &Jaas,
        setting: impl Fn(&str) -> Option<String>,
    ) -> Result<KerberosService, String> {
        jaas.check_module(GSSAPI, LOGIN_MODULE)?;
        let principal = jaas
            .option("principal")
            .filter(|name| !["", "*"].contains(name));
        let Some((keytab, principal)) = keytab(jaas).zip(principal) else {
            return Err(r#"a listener needs useKeyTab=true, keyTab="PATH" and principal="kafka/HOST@REALM""#.to_owned());
        };
        Ok(KerberosService {
            principal: principal.to_owned(),
            keytab,
            can_log_in: flag(jaas, "isInitiator") != Some(false),
            rules: NameRules::read(&setting(RULES).unwrap_or_default())
                .map_err(|error| format!("{RULES}: {error}"))?,
        })
    }
}

impl KerberosLogin {
    /// Reads a client's module, or without one the keys of librdkafka. `setting` returns its keys,
    /// and `service_name` applies if they name no service.
    pub fn read(
        jaas: Option<&Jaas>,
        setting: impl Fn(&str) -> Option<String>,
        service_name: &str,
    ) -> Result<KerberosLogin, String> {
        let setting = |key: &str| setting(key).filter(|value| !value.is_empty());
        let option = |name| jaas?.option(name).map(str::to_owned);
        let cache = || TicketSource::Cache {
            name: option("ticketCache").as_deref().map(path),
            kinit: setting("sasl.kerberos.kinit.cmd").unwrap_or_else(|| "kinit".to_owned()),
        };
        let sources = match jaas {
            Some(_) if setting(KEYTAB).is_some() => {
                return Err(format!(
                    "{KEYTAB} conflicts with sasl.jaas.config; set only one"
                ));
            }
            Some(jaas) => {
                jaas.check_module(GSSAPI, LOGIN_MODULE)?;
                let cache = (flag(jaas, "useTicketCache") == Some(true)).then(cache);
                Vec::from_iter(
                    keytab(jaas)
                        .map(TicketSource::Keytab)
                        .into_iter()
                        .chain(cache),
                )
            }
            None => vec![setting(KEYTAB).map_or_else(cache, TicketSource::Keytab)],
        };
        if sources.is_empty() {
            return Err(format!(
                "{LOGIN_MODULE} needs useKeyTab=true or useTicketCache=true"
            ));
        }
        let service_name = match (option("serviceName"), setting(SERVICE_NAME)) {
            (Some(own), Some(other)) if own != other => {
                return Err(format!(
                    "serviceName={own} conflicts with {SERVICE_NAME}={other}"
                ));
            }
            (own, other) => own.or(other).unwrap_or_else(|| service_name.to_owned()),
        };
        let factor = setting(RENEW_FACTOR).map_or(Ok(0.8), |text| text.parse::<f64>());
        let factor = factor.ok().filter(|factor| *factor > 0.0 && *factor <= 1.0);
        let factor =
            factor.ok_or_else(|| format!("{RENEW_FACTOR} must be above 0 and at most 1"))?;
        Ok(KerberosLogin {
            principal: option("principal").or_else(|| setting("sasl.kerberos.principal")),
            sources,
            service_name,
            renew_percent: (factor * 100.0).ceil() as u32,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(options: Option<&str>, settings: &[(&str, &str)]) -> Result<KerberosLogin, String> {
        let jaas = options
            .map(|options| Jaas::parse(&format!("Krb5LoginModule required {options};")).unwrap());
        let setting =
            |key: &str| Some(settings.iter().find(|(name, _)| *name == key)?.1.to_owned());
        KerberosLogin::read(jaas.as_ref(), setting, "kafka")
    }

    #[test]
    fn a_login_comes_from_the_module_or_from_the_keys_of_librdkafka() {
        let keytab = TicketSource::Keytab("/a.keytab".to_owned());
        let cache = TicketSource::Cache {
            name: None,
            kinit: "kinit".to_owned(),
        };
        let both = login(
            Some(r#"useKeyTab=TRUE keyTab="file:///a.keytab" useTicketCache=true serviceName=k"#),
            &[],
        )
        .unwrap();
        assert_eq!(
            (both.sources, &*both.service_name),
            (vec![keytab.clone(), cache.clone()], "k")
        );
        assert_eq!(
            login(None, &[("sasl.kerberos.keytab", "/a.keytab")])
                .unwrap()
                .sources,
            [keytab]
        );
        assert_eq!(login(None, &[]).unwrap().sources, [cache]);
    }

    #[test]
    fn unusable_options_are_rejected() {
        assert!(
            login(Some(r#"keyTab="/a""#), &[])
                .unwrap_err()
                .contains("useKeyTab=true")
        );
        let conflict = login(
            Some("useTicketCache=true serviceName=a"),
            &[(SERVICE_NAME, "b")],
        );
        assert!(conflict.unwrap_err().contains("conflicts"));
        assert!(login(Some("useTicketCache=true"), &[(KEYTAB, "/a")]).is_err());
        assert!(login(None, &[(RENEW_FACTOR, "0")]).is_err());
    }
}
