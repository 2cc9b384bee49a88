//! What the connections of a listener share for logins with Kerberos.

use milena_net::kerberos::{Acceptor, KeytabAcceptor};
use milena_security::sasl::kerberos::{KerberosError, KerberosServer, KerberosService, NameRules};

/// The Kerberos settings of a listener, with the means to verify tickets.
pub struct KerberosListener {
    pub(super) acceptor: Box<dyn Acceptor>,
    pub(super) rules: NameRules,
    /// `connections.max.reauth.ms`. As in Kafka, a session outlasts its ticket.
    pub(super) lifetime_ms: Option<u64>,
}

impl KerberosListener {
    /// Verifies tickets with the system's library.
    pub fn new(service: KerberosService, lifetime_ms: Option<u64>) -> KerberosListener {
        KerberosListener {
            rules: service.rules.clone(),
            acceptor: Box::new(KeytabAcceptor::new(service)),
            lifetime_ms,
        }
    }

    /// Verifies a client's first message, and returns the exchange with its first challenge.
    pub(super) async fn begin(
        &self,
        token: &[u8],
    ) -> Result<(KerberosServer, Vec<u8>), KerberosError> {
        KerberosServer::begin(self.acceptor.accept(token.to_vec()).await?, &self.rules)
    }
}
