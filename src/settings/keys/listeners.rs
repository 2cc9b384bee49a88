//! Keys of listeners, sockets and connections. Read by `config::listeners` and
//! `config::server_config`.
//!
//! Invariant: every limit on connections is finite by default.

use super::entry::{int, list, long, string, unset};
use crate::config_key::{ConfigKey, ConfigType};

pub(super) const KEYS: &[ConfigKey] = &[
    list("listeners", "PLAINTEXT://127.0.0.1:9092")
        .not_empty()
        .at_start_here()
        .doc("The addresses to listen on: `NAME://host:port`, comma-separated. An empty host binds all interfaces, and port 0 lets the operating system choose. Change it to accept connections from other machines.")
        .deviates("Defaults to 127.0.0.1; Kafka binds all interfaces."),
    unset("advertised.listeners", ConfigType::List)
        .doc("The addresses that clients receive in Metadata responses, in the format of `listeners`. Defaults to `listeners`, with the machine's host name for an empty host. Set it if clients reach the broker at another address, such as through NAT or a container's published port.")
        .deviates("The inter-broker listener is always advertised; Kafka refuses to start if it is missing here."),
    string(
        "listener.security.protocol.map",
        "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
    )
    .at_start_here()
    .doc("The security protocol of each listener: `NAME:PROTOCOL`, comma-separated. Add an entry for each listener with a custom name."),
    unset("inter.broker.listener.name", ConfigType::String)
        .doc("The listener for traffic between brokers. Defaults to the first listener whose protocol is `security.inter.broker.protocol`."),
    string("security.inter.broker.protocol", "PLAINTEXT")
        .one_of(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])
        .doc("The security protocol for traffic between brokers, if `inter.broker.listener.name` is not set."),
    unset("controller.listener.names", ConfigType::List)
        .doc("The names of the listeners that serve the controller quorum. Defaults to the listener named `CONTROLLER`."),
    unset("early.start.listeners", ConfigType::List)
        .doc("In Kafka, the listeners that open before the authorizer is ready.")
        .deviates("Without effect: the order in which listeners open is not configurable."),
    int("socket.send.buffer.bytes", "-1")
        .at_least(-1)
        .doc("The send buffer size (SO_SNDBUF) of accepted sockets, in bytes; -1 uses the operating system's default.")
        .deviates("Defaults to -1, so that the kernel adapts the buffer to the link. With a memory budget below 2 GiB it defaults to 102400, as in Kafka."),
    int("socket.receive.buffer.bytes", "-1")
        .at_least(-1)
        .doc("The receive buffer size (SO_RCVBUF) of accepted sockets, in bytes; -1 uses the operating system's default.")
        .deviates("Defaults to -1; Kafka's default is 102400. With the kernel's auto-tuning, a large batch is received in a third of the system calls."),
    int("socket.request.max.bytes", "104857600")
        .at_least(1)
        .doc("The maximum size of a request, in bytes. A connection that announces a larger request is closed."),
    int("socket.listen.backlog.size", "50")
        .at_least(1)
        .doc("The maximum number of connections that wait in the kernel to be accepted. The operating system applies its own limit as well. Increase it if many clients connect at once."),
    long("connections.max.idle.ms", "600000")
        .doc("How long a connection may go without a request before the broker closes it, in milliseconds. A negative value disables the timeout."),
    int("max.connections", "100000")
        .at_least(0)
        .cluster_wide()
        .doc("The maximum number of open connections to this broker. Further connections wait until one closes. `listener.name.NAME.max.connections` limits a single listener.")
        .deviates("Defaults to 100,000, and is lowered if necessary to fit the memory and to leave file descriptors for logs; Kafka has no limit. Other brokers can always connect, but clients of the inter-broker listener are not exempt, so a dynamic value of 0 is rejected."),
    int("max.connections.per.ip", "50000")
        .at_least(0)
        .cluster_wide()
        .doc("The maximum number of open connections from one IP address. 0 is allowed only together with `max.connections.per.ip.overrides`, and then admits only the addresses listed there.")
        .deviates("Defaults to 50,000, so that one address cannot use up all connections; Kafka has no limit."),
    string("max.connections.per.ip.overrides", "")
        .cluster_wide()
        .doc("Overrides `max.connections.per.ip` for specific addresses: `address:count`, comma-separated.")
        .deviates("Only IP addresses are accepted; Kafka also accepts host names."),
    int("max.connection.creation.rate", "2147483647")
        .at_least(0)
        .cluster_wide()
        .doc("The maximum number of new connections per second that this broker accepts; further connections wait. The inter-broker listener is exempt unless it is the only listener. `listener.name.NAME.max.connection.creation.rate` limits a single listener."),
    int("connection.failed.authentication.delay.ms", "100")
        .at_least(0)
        .doc("How long the broker waits after a failed authentication before it sends the error and closes the connection, in milliseconds. The delay slows down password guessing."),
    long("connections.max.reauth.ms", "0")
        .doc("The lifetime of a SASL session, in milliseconds; the client must re-authenticate before it ends. 0 disables re-authentication. Set it so that revoked credentials also affect open connections.")
        .deviates("Does not apply to controller listeners."),
    long("socket.connection.setup.timeout.ms", "10000")
        .doc("In Kafka, the initial timeout for connecting to another broker, in milliseconds.")
        .deviates("Without effect: the connect timeout between brokers is 10 s."),
    long("socket.connection.setup.timeout.max.ms", "30000")
        .doc("In Kafka, the maximum timeout for connecting to another broker after repeated failures, in milliseconds.")
        .deviates("Without effect: the connect timeout between brokers is 10 s."),
];
