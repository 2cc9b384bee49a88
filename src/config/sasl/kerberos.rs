//! Reads the Kerberos settings of the listeners, and of this node's connections to others.
//!
//! Reading opens no file. [`KerberosConfig::check`] does, before a start.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::{JAAS, MECHANISMS, enables, key_name, lifetime_ms, own_logins, setting};
use crate::values::StaticValues;
use crate::{ConfigError, Listener, Listeners, Notice};
use milena_net::kerberos::{check_keys, check_login, check_service, default_realm};
use milena_security::sasl::Jaas;
use milena_security::sasl::kerberos::{GSSAPI, KerberosError, KerberosLogin, KerberosService};

const EXAMPLE: &str = r#"com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab="PATH" principal="kafka/HOST@REALM";"#;

/// The Kerberos settings of a node.
#[derive(Debug, Clone, Default)]
pub struct KerberosConfig {
    /// The listeners that enable GSSAPI, by name, each with its session lifetime in milliseconds.
    pub listeners: BTreeMap<String, (KerberosService, Option<u64>)>,
    /// The listener of other brokers, and the login for it.
    pub inter_broker: Option<(String, KerberosLogin)>,
    /// The listener of controllers, and the login for it.
    pub controller: Option<(String, KerberosLogin)>,
}

impl KerberosConfig {
    /// Checks the library and the keytabs, without contacting the KDC.
    ///
    /// # Errors
    /// The listener and the cause.
    pub fn check(&self) -> Result<(), (&str, String)> {
        for (listener, (service, _)) in &self.listeners {
            check_service(service).map_err(|reason| (&**listener, reason))?;
        }
        for (listener, login) in self.inter_broker.iter().chain(&self.controller) {
            check_login(login).map_err(|reason| (&**listener, reason))?;
        }
        Ok(())
    }

    /// Like [`KerberosConfig::check`], and also logs in with each listener's keytab. Returns a
    /// warning for each login that may succeed later.
    ///
    /// # Errors
    /// If the library, a keytab or a key is unusable.
    pub fn check_with_kdc(&self) -> Result<Vec<Notice>, ConfigError> {
        let message = |listener: &str, reason: &str| {
            format!("listener {listener} cannot use {GSSAPI}: {reason}")
        };
        let failed =
            |listener: &str, reason: &str| ConfigError::combination(message(listener, reason));
        self.check()
            .map_err(|(listener, reason)| failed(listener, &reason))?;
        let mut checked = BTreeSet::new();
        let mut warnings = Vec::new();
        for (listener, (service, _)) in &self.listeners {
            if service.rules.needs_default_realm() && default_realm().is_none() {
                warnings.push(Notice::Warned(format!(
                    "krb5.conf has no default_realm, so the rule DEFAULT of listener {listener} accepts no principal"
                )));
            }
            if !service.can_log_in || !checked.insert((&service.principal, &service.keytab)) {
                continue;
            }
            match check_keys(service) {
                Ok(()) => {}
                Err(KerberosError::Rejected(reason)) => return Err(failed(listener, &reason)),
                Err(KerberosError::Unavailable(reason)) => warnings.push(Notice::Warned(format!(
                    "the keys of listener {listener} could not be checked: {reason}"
                ))),
            }
        }
        Ok(warnings)
    }
}

pub(crate) fn read(
    values: &StaticValues,
    listeners: &Listeners,
) -> Result<KerberosConfig, ConfigError> {
    let mut config = KerberosConfig::default();
    let open = listeners.open.iter().map(|listener| (listener, false));
    let controller = listeners.controller.iter().map(|listener| (listener, true));
    for (listener, is_controller) in open.chain(controller) {
        let name = &listener.name;
        if listener.protocol.has_sasl() && enables(values, name, GSSAPI) {
            let service = with_module(values, name, MECHANISMS, |jaas| {
                KerberosService::read(jaas, |key| setting(values, name, GSSAPI, key))
            })?;
            let lifetime = lifetime_ms(values, name, GSSAPI, is_controller);
            config.listeners.insert(name.clone(), (service, lifetime));
        }
    }
    [config.inter_broker, config.controller] = own_logins(values, listeners, login)?;
    Ok(config)
}

/// Warns about each listener whose clients would ask the KDC for another principal.
pub(crate) fn notices(values: &StaticValues, listeners: &Listeners) -> Vec<Notice> {
    let config = read(values, listeners).unwrap_or_default();
    let notice = |listener: &Listener| {
        let (service, _) = config.listeners.get(&listener.name)?;
        let name = service.principal.split('@').next()?;
        let (service_name, host) = name.split_once('/').unwrap_or((name, ""));
        let configured = setting(values, &listener.name, GSSAPI, "sasl.kerberos.service.name");
        // Clients resolve an address to a name.
        let advertised = Some(&*listener.advertised.host)
            .filter(|host| !host.is_empty() && host.parse::<IpAddr>().is_err());
        let expected = format!(
            "{}/{}",
            configured.as_deref().unwrap_or(service_name),
            advertised.unwrap_or(host)
        );
        (!expected.eq_ignore_ascii_case(name)).then(|| {
            Notice::Warned(format!(
                "listener {} has the principal {name}, but by advertised.listeners and sasl.kerberos.service.name, its clients ask for {expected}",
                listener.name
            ))
        })
    };
    listeners.open.iter().filter_map(notice).collect()
}

fn login(
    values: &StaticValues,
    listener: &str,
    key: &str,
) -> Result<Option<(String, KerberosLogin)>, ConfigError> {
    if values.text(key).is_none_or(|name| name.trim() != GSSAPI) {
        return Ok(None);
    }
    with_module(values, listener, key, |jaas| {
        // The other nodes usually have the same service name.
        let own = jaas
            .option("principal")
            .and_then(|name| name.split_once('/'));
        let service_name = own.map_or("kafka", |(service_name, _)| service_name);
        let login = KerberosLogin::read(
            Some(jaas),
            |key| setting(values, listener, GSSAPI, key),
            service_name,
        )?;
        Ok(Some((listener.to_owned(), login)))
    })
}

/// Reads the login module of a listener, for which `key` selects GSSAPI.
fn with_module<T>(
    values: &StaticValues,
    listener: &str,
    key: &str,
    read: impl Fn(&Jaas) -> Result<T, String>,
) -> Result<T, ConfigError> {
    let name = key_name(listener, GSSAPI, JAAS);
    let Some(text) = values.text_for_mechanism(listener, GSSAPI, JAAS) else {
        return Err(ConfigError::combination(format!(
            "listener {listener} uses {GSSAPI} (Kerberos), the default of {key}, but has no keytab; set {key} to another mechanism, or {name}={EXAMPLE}"
        )));
    };
    let jaas = Jaas::parse(&text).map_err(|error| error.to_string());
    jaas.and_then(|jaas| read(&jaas)).map_err(|error| {
        ConfigError::combination(format!("listener {listener} cannot use {GSSAPI}: {error}"))
    })
}
