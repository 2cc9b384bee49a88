//! The types of configuration resources, and the name check that the describe and alter handlers
//! share.

use crate::errors::ApiError;
use crate::gateway::Gateway;
use milena_metadata::ResourceKind;

/// The type of a configuration resource (`ConfigResource.Type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ResourceType {
    /// A topic, by name.
    Topic,
    /// A broker by id, or the cluster-wide default under the empty name.
    Broker,
    /// The loggers of a broker, by its id.
    BrokerLogger,
    /// A client-metrics subscription, by name.
    ClientMetrics,
    /// A group, by id.
    Group,
}

impl ResourceType {
    pub(crate) const ALL: [ResourceType; 5] = [
        ResourceType::Group,
        ResourceType::ClientMetrics,
        ResourceType::BrokerLogger,
        ResourceType::Broker,
        ResourceType::Topic,
    ];

    /// Parses a wire code.
    pub(crate) fn parse(number: i8) -> Option<ResourceType> {
        ResourceType::ALL
            .into_iter()
            .find(|kind| kind.wire() == number)
    }

    /// The wire code.
    pub(crate) const fn wire(self) -> i8 {
        match self {
            ResourceType::Topic => 2,
            ResourceType::Broker => 4,
            ResourceType::BrokerLogger => 8,
            ResourceType::ClientMetrics => 16,
            ResourceType::Group => 32,
        }
    }

    /// The kind under which the metadata image stores the values. Log levels are not stored.
    pub(crate) const fn kept_as(self) -> Option<ResourceKind> {
        match self {
            ResourceType::Topic => Some(ResourceKind::Topic),
            ResourceType::Broker => Some(ResourceKind::Broker),
            ResourceType::BrokerLogger => None,
            ResourceType::ClientMetrics => Some(ResourceKind::ClientMetrics),
            ResourceType::Group => Some(ResourceKind::Group),
        }
    }
}

/// Checks that a resource name is this broker's id. `noun` starts the message for a name that is
/// not a number. `other` builds the message for another broker's id, from this broker's id and the
/// received one.
pub(crate) fn own_broker_id(
    gateway: &Gateway,
    name: &str,
    noun: &str,
    other: impl FnOnce(i32, i32) -> String,
) -> Result<(), ApiError> {
    let id = name.parse::<i32>().map_err(|_| {
        ApiError::invalid_request(format!("{noun} id must be an integer, but it is: {name}"))
    })?;
    let me = gateway.config.broker_id.0;
    if id == me {
        Ok(())
    } else {
        Err(ApiError::invalid_request(other(me, id)))
    }
}
