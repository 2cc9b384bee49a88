//! Opens a listener for a host name, which can have both IPv4 and IPv6 addresses.
//!
//! Clients differ in which of them they prefer, and Java uses only those of one family. Every
//! listener of a broker is opened here. Invariant: a listener has the same port on all its addresses.

use std::io;
use std::net::SocketAddr;

use super::error::NetError;
use super::listener::{ListenOptions, Listener};
use super::network::Network;

/// How often a free port is chosen, if it is then in use on the other address.
const PORT_CHOICES_MAX: usize = 8;

/// The addresses that a listener may bind, in order of preference. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BindAddresses(Vec<SocketAddr>);

impl BindAddresses {
    /// Resolves the host of a listener. An empty host means all addresses of the machine.
    ///
    /// # Errors
    /// If the name has no address.
    pub fn resolve(network: &dyn Network, host: &str, port: u16) -> io::Result<BindAddresses> {
        if host.is_empty() {
            // The second is for a kernel without IPv6.
            let wildcards = [
                network.resolve("::", port)?,
                network.resolve("0.0.0.0", port)?,
            ];
            return Ok(BindAddresses(wildcards.concat()));
        }
        // The first address is the one that the broker reports. Kafka binds only that of IPv4.
        let (mut addresses, ipv6): (Vec<_>, Vec<_>) = network
            .resolve(host, port)?
            .into_iter()
            .map(without_ipv4_mapping)
            .partition(SocketAddr::is_ipv4);
        addresses.extend(ipv6);
        if addresses.is_empty() {
            return Err(io::Error::other("the name resolves to no address"));
        }
        Ok(BindAddresses(addresses))
    }

    /// Whether the host stands for all addresses of the machine.
    pub fn is_wildcard(&self) -> bool {
        self.0.iter().any(|address| address.ip().is_unspecified())
    }

    /// Listens on the first address of each family that this machine can bind.
    ///
    /// # Errors
    /// If it can bind none, or if one is in use: some clients would then reach the other process.
    pub fn listen(
        &self,
        network: &dyn Network,
        options: &ListenOptions,
    ) -> Result<Listener, NetError> {
        let choices = if self.0[0].port() == 0 {
            PORT_CHOICES_MAX
        } else {
            1
        };
        for _ in 1..choices {
            match self.listen_once(network, options) {
                Err(NetError::AddressInUse { .. }) => {}
                result => return result,
            }
        }
        self.listen_once(network, options)
    }

    fn listen_once(
        &self,
        network: &dyn Network,
        options: &ListenOptions,
    ) -> Result<Listener, NetError> {
        let mut listeners: Vec<Listener> = Vec::new();
        let mut errors = Vec::new();
        for mut address in self.0.iter().copied() {
            let mut bound = listeners.iter().map(Listener::address);
            if bound.any(|bound| serves_family(bound, address)) {
                continue;
            }
            if let Some(first) = listeners.first() {
                address.set_port(first.address().port());
            }
            match network.listen(address, options) {
                Ok(listener) => listeners.push(listener),
                Err(error @ NetError::AddressInUse { .. }) => return Err(error),
                // A container without IPv6 still has `::1` in its hosts file.
                Err(error) => errors.push(error),
            }
        }
        if let [first, second] = &listeners[..] {
            log::info!(
                "the listener on {} also serves {}",
                first.address(),
                second.address()
            );
        }
        let Some(listener) = listeners.into_iter().reduce(Listener::merge) else {
            return Err(errors.swap_remove(0));
        };
        for error in errors {
            let address = listener.address();
            log::info!("the listener on {address} skips another address of its host: {error}");
        }
        Ok(listener)
    }
}

/// Converts an address such as `::ffff:127.0.0.1`, which is the same as the IPv4 one.
fn without_ipv4_mapping(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Whether a socket on `bound` accepts connections of the family of `other`.
fn serves_family(bound: SocketAddr, other: SocketAddr) -> bool {
    let is_dual_stack = bound.is_ipv6() && bound.ip().is_unspecified();
    is_dual_stack || bound.is_ipv4() == other.is_ipv4()
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::network::Connecting;

    /// A machine whose host name has the addresses `named`. It chooses ports from 100 upwards.
    #[derive(Default)]
    struct Machine {
        named: &'static [&'static str],
        foreign: &'static [&'static str],
        in_use: &'static [&'static str],
        bound: Mutex<Vec<String>>,
    }

    impl Network for Machine {
        fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
            let hosts = if host == "name" { self.named } else { &[host] };
            let address = |host: &&str| SocketAddr::new(host.parse().unwrap(), port);
            Ok(hosts.iter().map(address).collect())
        }

        fn listen(&self, mut address: SocketAddr, _: &ListenOptions) -> Result<Listener, NetError> {
            let mut bound = self.bound.lock().unwrap();
            if address.port() == 0 {
                address.set_port(100 + u16::try_from(bound.len()).unwrap());
            }
            if self.foreign.contains(&&*address.ip().to_string()) {
                return Err(NetError::NotOurs { address });
            }
            if self.in_use.contains(&&*address.to_string()) {
                return Err(NetError::AddressInUse { address });
            }
            bound.push(address.to_string());
            Ok(Listener::arriving(address, tokio::sync::mpsc::channel(1).1))
        }

        fn connect(&self, _: &str, _: u16) -> Connecting {
            unreachable!("the tests only listen")
        }
    }

    impl Machine {
        /// Returns all addresses that were bound, or the error.
        fn open(self, host: &str, port: u16) -> String {
            let addresses = BindAddresses::resolve(&self, host, port).unwrap();
            match addresses.listen(&self, &ListenOptions::default()) {
                Ok(_) => self.bound.into_inner().unwrap().join(" "),
                Err(error) => error.to_string(),
            }
        }
    }

    fn machine(foreign: &'static [&str], in_use: &'static [&str]) -> Machine {
        Machine {
            named: &["::ffff:127.0.0.1", "::1", "127.0.0.1", "127.0.0.2"],
            foreign,
            in_use,
            ..Machine::default()
        }
    }

    #[test]
    fn a_name_is_served_on_the_first_local_address_of_each_family() {
        assert_eq!(machine(&[], &[]).open("name", 7), "127.0.0.1:7 [::1]:7");
        assert_eq!(machine(&["::1"], &[]).open("name", 7), "127.0.0.1:7");
        assert_eq!(
            machine(&["127.0.0.1"], &[]).open("name", 7),
            "127.0.0.2:7 [::1]:7"
        );
        assert_eq!(
            machine(&["::1", "127.0.0.1", "127.0.0.2"], &[]).open("name", 7),
            "127.0.0.1:7 is not an address of this machine"
        );
    }

    #[test]
    fn a_port_that_is_in_use_on_one_address_is_an_error() {
        assert_eq!(
            machine(&[], &["[::1]:7"]).open("name", 7),
            "[::1]:7 is in use by another process"
        );
    }

    #[test]
    fn a_chosen_port_is_free_on_both_addresses() {
        assert_eq!(
            machine(&[], &["[::1]:100"]).open("name", 0),
            "127.0.0.1:100 127.0.0.1:101 [::1]:101"
        );
    }

    #[test]
    fn an_empty_host_needs_no_ipv6() {
        assert_eq!(machine(&[], &[]).open("", 7), "[::]:7");
        assert_eq!(machine(&["::"], &[]).open("", 7), "0.0.0.0:7");
    }

    #[test]
    fn a_name_without_addresses_is_an_error() {
        assert!(BindAddresses::resolve(&Machine::default(), "name", 7).is_err());
    }
}
