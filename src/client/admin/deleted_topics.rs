//! Lists, restores and purges deleted topics, with Milena's own status request.

use super::Admin;
use super::call::Call;
use super::health::{send_to, unknown_request};
use crate::ClientError;
use crate::deleted_topics::merge;
use milena_wire::model::TopicId;
use milena_wire::model::deleted_topics::{DeletedTopic, Undeletion};
use milena_wire::model::health::StatusRequest;

impl Admin {
    /// Returns the deleted topics with this name, or all, with the copies of the brokers that
    /// respond. The latest comes first.
    ///
    /// # Errors
    /// Fails if no broker responds, or if none supports or permits the request.
    #[doc(hidden)]
    pub fn list_deleted_topics(
        &self,
        name: Option<String>,
    ) -> impl Future<Output = Result<Vec<DeletedTopic>, ClientError>> {
        self.call(async move |call: Call| {
            let list = |call, broker| {
                send_to(call, broker, StatusRequest::ListDeletedTopics(name.clone()))
            };
            let mut lists = Vec::new();
            let mut error = ClientError::Unreachable("no live brokers".to_owned());
            for result in call.each(call.brokers().await?, list).await.into_values() {
                match result {
                    Ok(list) => lists.push(list),
                    Err(failure) => error = unknown_request(failure),
                }
            }
            if lists.is_empty() {
                Err(error)
            } else {
                Ok(merge(lists))
            }
        })
    }

    /// Restores a deleted topic. Its partitions get their leaders shortly afterwards.
    ///
    /// # Errors
    /// Fails if the topic cannot be restored, or not under that name.
    #[doc(hidden)]
    pub fn undelete_topic(
        &self,
        undeletion: Undeletion,
    ) -> impl Future<Output = Result<(), ClientError>> {
        self.send_to_any(StatusRequest::UndeleteTopic(undeletion))
    }

    /// Makes the deletion of a topic final.
    ///
    /// # Errors
    /// Fails if no deleted topic has this id.
    #[doc(hidden)]
    pub fn purge_topic(&self, id: TopicId) -> impl Future<Output = Result<(), ClientError>> {
        self.send_to_any(StatusRequest::PurgeTopic(id))
    }
}
