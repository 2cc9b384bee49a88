//! Reads and validates the listeners: their bind addresses, advertised addresses and security
//! protocols.
//!
//! Called by `config::server_config`. Invariant: every returned listener can be served with its
//! security protocol; anything else is rejected.

use std::fmt;
use std::net::IpAddr;

use super::addresses::{Address, named_addresses};
use super::error::ConfigError;
use super::roles::Roles;
use super::values::StaticValues;
use milena_settings::key;

/// The encryption and authentication of a listener (Kafka's `SecurityProtocol`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SecurityProtocol {
    /// No encryption and no authentication.
    Plaintext,
    /// TLS.
    Ssl,
    /// SASL authentication without encryption.
    SaslPlaintext,
    /// SASL authentication over TLS.
    SaslSsl,
}

impl SecurityProtocol {
    const ALL: [SecurityProtocol; 4] = [
        SecurityProtocol::Plaintext,
        SecurityProtocol::Ssl,
        SecurityProtocol::SaslPlaintext,
        SecurityProtocol::SaslSsl,
    ];

    /// Returns the protocol's name in the configuration.
    pub const fn name(self) -> &'static str {
        match self {
            SecurityProtocol::Plaintext => "PLAINTEXT",
            SecurityProtocol::Ssl => "SSL",
            SecurityProtocol::SaslPlaintext => "SASL_PLAINTEXT",
            SecurityProtocol::SaslSsl => "SASL_SSL",
        }
    }

    /// Returns the protocol's id in broker registrations.
    pub const fn wire(self) -> i16 {
        match self {
            SecurityProtocol::Plaintext => 0,
            SecurityProtocol::Ssl => 1,
            SecurityProtocol::SaslPlaintext => 2,
            SecurityProtocol::SaslSsl => 3,
        }
    }

    fn of(name: &str) -> Option<SecurityProtocol> {
        SecurityProtocol::ALL
            .into_iter()
            .find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }
}

/// One listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// The listener name, in upper case.
    pub name: String,
    /// The address to bind.
    pub bind: Address,
    /// The address that clients receive. Its port is 0 if the port of `bind` is 0 and no other is
    /// advertised. Its host is empty if the listener is not advertised; see
    /// [`Listener::is_advertised`].
    pub advertised: Address,
    /// The security protocol.
    pub protocol: SecurityProtocol,
}

/// The placeholder address of a listener that is not advertised.
const UNADVERTISED: Address = Address {
    host: String::new(),
    port: 0,
};

impl Listener {
    /// Whether the listener is advertised. As in Kafka, a listener missing from
    /// `advertised.listeners` accepts connections, but its Metadata responses list no broker.
    pub fn is_advertised(&self) -> bool {
        !self.advertised.host.is_empty()
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.name, self.bind)
    }
}

/// All listeners of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listeners {
    /// The listeners for clients and brokers. Empty only for an embedded broker or a
    /// controller-only node.
    pub open: Vec<Listener>,
    /// The controller listeners, which serve the metadata quorum.
    pub controller: Vec<Listener>,
    /// The name of the inter-broker listener, which is one of `open` unless that is empty.
    pub inter_broker: String,
}

/// Reads and validates all listener keys. `host_name` is advertised for listeners that bind all
/// interfaces. `may_be_none` permits a broker without listeners.
pub(super) fn listeners(
    values: &StaticValues,
    host_name: &str,
    may_be_none: bool,
) -> Result<Listeners, ConfigError> {
    let binds = named_addresses(values, key!("listeners"))?;
    reject_shared_ports(values, &binds)?;
    let advertised = advertised(values, &binds)?;
    let controllers = controller_names(values, &binds)?;
    let mut open = Vec::new();
    let mut controller = Vec::new();
    for (name, bind) in binds {
        let is_controller = controllers.contains(&name);
        let listener = Listener {
            protocol: protocol(values, &name, is_controller)?,
            advertised: UNADVERTISED,
            name,
            bind,
        };
        if is_controller {
            let configured = advertised
                .iter()
                .find(|(name, _)| *name == listener.name)
                .map(|(_, address)| address);
            let advertised = controller_address(&listener, configured, host_name);
            controller.push(Listener {
                advertised,
                ..listener
            });
        } else {
            open.push(listener);
        }
    }
    let roles = Roles::of(values);
    if !roles.broker {
        reject_client_listeners(&open, &controller)?;
    }
    if open.is_empty() && (!roles.broker || controller.is_empty() && may_be_none) {
        return Ok(Listeners {
            open,
            controller,
            inter_broker: SecurityProtocol::Plaintext.name().to_owned(),
        });
    }
    if open.is_empty() {
        return Err(ConfigError::combination(format!(
            "{} contains controller listeners only; add one for clients, for example PLAINTEXT://127.0.0.1:9092",
            values.named("listeners")
        )));
    }
    let inter_broker = inter_broker(values, &open, &controllers, &advertised)?;
    for listener in &mut open {
        let configured = advertised.iter().find(|(name, _)| *name == listener.name);
        // The inter-broker listener is always advertised, because brokers need it.
        if configured.is_some() || advertised.is_empty() || listener.name == inter_broker {
            let configured = configured.map(|(_, address)| address);
            listener.advertised = advertised_address(listener, configured, host_name)?;
        }
    }
    Ok(Listeners {
        open,
        controller,
        inter_broker,
    })
}

/// Rejects client listeners on a controller-only node.
fn reject_client_listeners(open: &[Listener], controller: &[Listener]) -> Result<(), ConfigError> {
    let Some(listener) = open.first() else {
        return Ok(());
    };
    Err(ConfigError::combination(if controller.is_empty() {
        format!(
            "process.roles=controller serves no clients; replace {listener} in listeners with CONTROLLER://HOST:9093"
        )
    } else {
        format!("process.roles=controller serves no clients; remove {listener} from listeners")
    }))
}

/// Returns the address of a controller listener for other nodes: the advertised address or else the
/// bind address, with the host name in place of a wildcard.
fn controller_address(
    listener: &Listener,
    configured: Option<&Address>,
    host_name: &str,
) -> Address {
    let mut address = configured.unwrap_or(&listener.bind).clone();
    if address.is_wildcard() {
        address.host = match host_name {
            "" => "localhost".to_owned(),
            name => name.to_owned(),
        };
    }
    address
}

/// Parses `advertised.listeners`. The result is empty if the key is not set.
fn advertised(
    values: &StaticValues,
    binds: &[(String, Address)],
) -> Result<Vec<(String, Address)>, ConfigError> {
    const KEY: &str = "advertised.listeners";
    let advertised = named_addresses(values, key!(KEY))?;
    for (name, address) in &advertised {
        if !address.host.is_empty() && address.is_wildcard() {
            return Err(wildcard_error(KEY, name, address));
        }
        if !binds.iter().any(|(bound, _)| bound == name) {
            return Err(ConfigError::combination(format!(
                "{KEY} contains {name}://{address}, but listeners has no {name}; add that listener or remove the entry"
            )));
        }
    }
    Ok(advertised)
}

/// Two listeners may share a port only when one is on an IPv4 and the other on an IPv6 address.
fn reject_shared_ports(
    values: &StaticValues,
    binds: &[(String, Address)],
) -> Result<(), ConfigError> {
    let family = |address: &Address| address.host.parse::<IpAddr>().ok().map(|ip| ip.is_ipv4());
    for (index, (name, address)) in binds.iter().enumerate() {
        let clash = binds.iter().take(index).find(|(_, other)| {
            let families = (family(address), family(other));
            let apart = matches!(families, (Some(one), Some(two)) if one != two);
            address.port != 0 && other.port == address.port && !apart
        });
        if let Some((other, _)) = clash {
            return Err(ConfigError::combination(format!(
                "{} gives {other} and {name} the same port {}; give each listener a different port",
                values.named("listeners"),
                address.port
            )));
        }
    }
    Ok(())
}

fn wildcard_error(key: &str, name: &str, address: &Address) -> ConfigError {
    ConfigError::combination(format!(
        "{key} would advertise the wildcard address {name}://{address}; set advertised.listeners to an address that clients can reach"
    ))
}

/// Returns a listener's address for clients: the advertised address or else the bind address. As in
/// Kafka, `0.0.0.0` is rejected; an empty host and `[::]` become the host name.
fn advertised_address(
    listener: &Listener,
    configured: Option<&Address>,
    host_name: &str,
) -> Result<Address, ConfigError> {
    let mut address = configured.unwrap_or(&listener.bind).clone();
    if address.host == "0.0.0.0" {
        return Err(wildcard_error("listeners", &listener.name, &address));
    }
    if address.is_wildcard() {
        address.host = match host_name {
            "" => "localhost".to_owned(),
            name => name.to_owned(),
        };
    }
    Ok(address)
}

/// Returns the names of the controller listeners, which default to the listener named `CONTROLLER`.
/// As in Kafka, a controller rejects a name that is not among its listeners.
fn controller_names(
    values: &StaticValues,
    binds: &[(String, Address)],
) -> Result<Vec<String>, ConfigError> {
    const DEFAULT_NAME: &str = "CONTROLLER";
    let mut names: Vec<String> = values
        .list(key!("controller.listener.names"))
        .iter()
        .map(|name| name.to_ascii_uppercase())
        .collect();
    let missing = |name: &&String| !binds.iter().any(|(bound, _)| bound == *name);
    if names.is_empty() && !missing(&&DEFAULT_NAME.to_owned()) {
        names.push(DEFAULT_NAME.to_owned());
    }
    if !Roles::of(values).controller {
        // On a broker-only node, the names refer to the listeners of remote controllers.
        names.retain(|name| !missing(&name));
        return Ok(names);
    }
    if let Some(name) = names.iter().find(missing) {
        return Err(ConfigError::combination(format!(
            "controller.listener.names={name} names no listener of {}; add {name}://:9093 to listeners or remove the name",
            values.named("listeners")
        )));
    }
    Ok(names)
}

/// Whether a listener uses TLS. Invalid listeners are ignored here, and reported by [`listeners`].
pub(super) fn has_tls_listener(values: &StaticValues) -> bool {
    let binds = named_addresses(values, key!("listeners")).unwrap_or_default();
    binds
        .iter()
        .any(|(name, _)| protocol(values, name, false).is_ok_and(SecurityProtocol::is_tls))
}

/// Returns a listener's security protocol. As in Kafka, an unmapped controller listener is
/// PLAINTEXT if the map is not set.
pub(super) fn protocol(
    values: &StaticValues,
    name: &str,
    controller: bool,
) -> Result<SecurityProtocol, ConfigError> {
    const MAP: &str = "listener.security.protocol.map";
    for entry in values.list(key!(MAP)) {
        let found = entry.split_once(':').and_then(|(name, protocol)| {
            Some((name.trim(), SecurityProtocol::of(protocol.trim())?))
        });
        let Some((mapped, protocol)) = found else {
            return Err(ConfigError::combination(format!(
                "{MAP} contains {entry}, which is not NAME:PROTOCOL with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL; correct it"
            )));
        };
        if mapped.eq_ignore_ascii_case(name) {
            return Ok(protocol);
        }
    }
    if controller && values.get_set(&key!(MAP)).is_none() {
        return Ok(SecurityProtocol::Plaintext);
    }
    Err(ConfigError::combination(format!(
        "{} has no entry for listener {name}; add {name}:PLAINTEXT to it",
        values.named(MAP)
    )))
}

/// Returns the inter-broker listener: the named one, or the first advertised one with the
/// configured protocol.
fn inter_broker(
    values: &StaticValues,
    open: &[Listener],
    controllers: &[String],
    advertised: &[(String, Address)],
) -> Result<String, ConfigError> {
    const NAME: &str = "inter.broker.listener.name";
    const PROTOCOL: &str = "security.inter.broker.protocol";
    let protocol = values.text(&key!(PROTOCOL)).unwrap_or_default();
    let Some(name) = values.text(&key!(NAME)) else {
        let is_advertised = |listener: &&Listener| {
            advertised.is_empty() || advertised.iter().any(|(name, _)| *name == listener.name)
        };
        let found = open
            .iter()
            .filter(is_advertised)
            .find(|one| one.protocol.name().eq_ignore_ascii_case(&protocol));
        return found.map(|listener| listener.name.clone()).ok_or_else(|| {
            ConfigError::combination(format!(
                "{PROTOCOL}={protocol} matches no advertised listener; add one to listeners, or set {NAME}"
            ))
        });
    };
    if values.get_set(&key!(PROTOCOL)).is_some() {
        return Err(ConfigError::combination(format!(
            "{NAME}={name} and {PROTOCOL}={protocol} are both set; remove one of them"
        )));
    }
    let name = name.trim().to_ascii_uppercase();
    if controllers.contains(&name) {
        return Err(ConfigError::combination(format!(
            "{NAME}={name} is a controller listener; choose a broker listener"
        )));
    }
    if !open.iter().any(|listener| listener.name == name) {
        return Err(ConfigError::combination(format!(
            "{NAME}={name} names no listener of {}; choose one of them",
            values.named("listeners")
        )));
    }
    Ok(name)
}
