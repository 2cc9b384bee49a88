//! The events of the changes that Milena's own status request makes.

use serde_json::{Map, json};

use super::changes::setting;
use super::{TOPIC_BYTES_MAX, begin};
use crate::admin::config_resource::ResourceType;
use crate::gateway::Gateway;
use crate::request_context::RequestContext;
use milena_quorum::node_request::Refused;
use milena_telemetry::audit::PendingEvent;
use milena_wire::model::health::StatusRequest;
use milena_wire::model::{ErrorCode, truncate_utf8};

/// The event of a change whose outcome is not known yet.
pub(crate) struct PendingChange {
    pending: PendingEvent,
    /// Whether the request has a hidden value, which the reason of a refusal may quote.
    has_secret: bool,
}

impl PendingChange {
    /// Begins the event of a request, if that is a change.
    pub(crate) fn begin(
        gateway: &Gateway,
        context: &RequestContext,
        request: &StatusRequest,
    ) -> Option<PendingChange> {
        let mut has_secret = false;
        let (topic_id, details) = match request {
            StatusRequest::RemoveStray(_) | StatusRequest::StartScrub(_) => (None, json!(request)),
            StatusRequest::PurgeTopic(id) => {
                (Some(id), json!({"PurgeTopic": {"topicId": id.to_string()}}))
            }
            StatusRequest::UndeleteTopic(undeletion) => {
                let mut configs = Map::new();
                for (key, value) in &undeletion.configs {
                    let shown = setting(
                        Some(&gateway.config.tables),
                        Some(ResourceType::Topic),
                        key,
                        Some(value),
                    );
                    has_secret |= shown != value.as_str();
                    configs.insert(key.clone(), shown);
                }
                let details = json!({
                    "topicId": undeletion.id.to_string(),
                    "as": truncate_utf8(&undeletion.name, TOPIC_BYTES_MAX),
                    "configs": configs,
                });
                (Some(&undeletion.id), json!({ "UndeleteTopic": details }))
            }
            StatusRequest::Staleness
            | StatusRequest::Health
            | StatusRequest::Versions
            | StatusRequest::ListStrays
            | StatusRequest::ListDeletedTopics(_)
            | StatusRequest::ScrubStatus
            | StatusRequest::PlanElections(_)
            | StatusRequest::ExplainAccess(_)
            | StatusRequest::WaitingRecords(_) => return None,
        };
        let mut pending = begin(context, details);
        pending.event.validate_only =
            matches!(request, StatusRequest::UndeleteTopic(undeletion) if undeletion.validate_only);
        let image = gateway.image.load();
        if let Some(retained) = topic_id.and_then(|id| image.deleted.get(id)) {
            pending.event.resource = format!("Topic:{}", retained.topic.name);
        }
        Some(PendingChange {
            pending,
            has_secret,
        })
    }

    /// Records the event with its outcome.
    pub(crate) fn finish(mut self, refusal: Option<&Refused>) {
        let code = refusal.map_or(ErrorCode::None, |refused| refused.code);
        let reason = refusal
            .filter(|_| !self.has_secret)
            .map(|refused| &*refused.reason);
        self.pending.event.conclude(code, reason);
    }
}
