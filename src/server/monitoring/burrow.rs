//! Serves the read-only lag routes of Burrow's HTTP API, version 3, for the whole cluster.
//!
//! There is only one cluster, so every cluster name in a path is accepted. Invariant: a group is
//! reported as not found only if all coordinators have reported their groups. Otherwise the status
//! is 503.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::BrokerView;
use super::lag::{PartitionLag, burrow_group_status, burrow_status};
use super::reports::{ClusterReports, Query, Report};
use milena_client::lag::{Lag, Verdict};
use milena_coordination::lag::COMMITS;
use milena_net::http::{self, Body, Response, StatusCode};
use milena_net::http_client::percent_decode;
use milena_wire::CollectTree as _;

/// The prefix of all routes.
pub(super) const PREFIX: &str = "/v3/kafka";

const INCOMPLETE: &str = "not every group coordinator has reported its groups; retry later";

/// The status code and the fields of a response, or the status code and message of an error.
type Outcome = Result<(StatusCode, Value), (StatusCode, &'static str)>;

/// Returns the response for a path that starts with [`PREFIX`].
pub(super) async fn respond(
    view: Option<&BrokerView>,
    reports: &ClusterReports,
    path: &str,
) -> Response {
    let segments: Vec<String> = path
        .trim_end_matches('/')
        .split('/')
        .map(|segment| String::from_utf8_lossy(&percent_decode(segment)).into_owned())
        .collect();
    let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
    let outcome = match view {
        Some(view) => Routes { view, reports }.route(&segments).await,
        None => Err((StatusCode::SERVICE_UNAVAILABLE, "the broker is starting")),
    };
    let is_error = outcome.is_err();
    let (status, mut body) =
        outcome.unwrap_or_else(|(status, message)| (status, json!({ "message": message })));
    let host = view.map(|view| format!("node-{}", view.broker));
    body["error"] = is_error.into();
    body["request"] = json!({ "url": path, "host": host.unwrap_or_default() });
    let body = Body::Full(body.to_string().into());
    http::response(status, "application/json", body)
}

fn found(message: &str, field: &str, value: Value) -> Outcome {
    Ok((StatusCode::OK, json!({ "message": message, field: value })))
}

struct Routes<'a> {
    view: &'a BrokerView,
    reports: &'a ClusterReports,
}

impl Routes<'_> {
    async fn route(&self, segments: &[&str]) -> Outcome {
        match *segments
            .strip_prefix(&["", "v3", "kafka"])
            .unwrap_or(segments)
        {
            [] => found(
                "cluster list returned",
                "clusters",
                json!([self.view.cluster_id]),
            ),
            [_, "topic"] => {
                let image = self.view.image.load();
                let names: BTreeSet<&str> =
                    image.topics.values().map(|it| &*it.name).collect_tree();
                found("topic list returned", "topics", json!(names))
            }
            [_, "topic", topic] => self.end_offsets(topic).await,
            [_, "topic", topic, "consumers"] => {
                let groups = self.groups(Some(topic)).await?;
                found("consumers of topic returned", "consumers", groups)
            }
            [_, "consumer"] => found(
                "consumer list returned",
                "consumers",
                self.groups(None).await?,
            ),
            [cluster, "consumer", group, "status"] => self.status(cluster, group, false).await,
            [cluster, "consumer", group, "lag"] => self.status(cluster, group, true).await,
            _ => Err((StatusCode::NOT_FOUND, "invalid request type")),
        }
    }

    async fn collect(&self, query: Query) -> Vec<Report> {
        let reports = self.reports.collect(&query).await.into_iter();
        reports.filter_map(|(_, report)| report).collect()
    }

    async fn end_offsets(&self, topic: &str) -> Outcome {
        let image = self.view.image.load_full();
        let Some(known) = image.topic(topic) else {
            return Err((StatusCode::NOT_FOUND, "cluster or topic not found"));
        };
        let reports = self.collect(Query::EndOffsets(topic.to_owned())).await;
        let ends: BTreeMap<i32, i64> = reports
            .into_iter()
            .flat_map(|it| it.end_offsets)
            .collect_tree();
        if ends.len() < known.partitions.len() {
            let message = "the leader of a partition did not respond; retry later";
            return Err((StatusCode::SERVICE_UNAVAILABLE, message));
        }
        found(
            "topic offsets returned",
            "offsets",
            ends.into_values().collect(),
        )
    }

    /// Lists all groups, or those that consume a topic.
    async fn groups(&self, topic: Option<&str>) -> Result<Value, (StatusCode, &'static str)> {
        let reports = self.collect(Query::Lags).await;
        if !Report::cover_all_groups(&reports, &self.view.image.load()) {
            return Err((StatusCode::SERVICE_UNAVAILABLE, INCOMPLETE));
        }
        let groups: BTreeSet<&str> = reports
            .iter()
            .flat_map(|report| &report.lags)
            .filter(|lag| topic.is_none_or(|topic| topic == &*lag.topic))
            .map(|lag| &*lag.group)
            .collect_tree();
        Ok(json!(groups))
    }

    /// Evaluates a group. Partitions that are OK are listed only with `lists_all`.
    async fn status(&self, cluster: &str, group: &str, lists_all: bool) -> Outcome {
        let reports = self.collect(Query::Group(group.to_owned())).await;
        let is_covered = Report::cover_all_groups(&reports, &self.view.image.load());
        let found = Report::newest_group(reports).map(|lag| lag.as_exported().into_owned());
        let total = found.as_ref().map_or(Lag::default(), |it| it.total());
        let is_unknown = found
            .iter()
            .flat_map(|it| it.parts())
            .all(|(_, lag)| lag.verdict == Verdict::Unknown);
        let (code, status, rows) = match found.as_ref().map(|it| it.partitions.as_slice()) {
            Some(_) if is_unknown => {
                let message = "the group's lag is unknown, because the leaders or the share coordinators of its partitions did not respond";
                return Err((StatusCode::SERVICE_UNAVAILABLE, message));
            }
            Some(rows) => (StatusCode::OK, burrow_group_status(total.verdict).1, rows),
            None if is_covered => (StatusCode::NOT_FOUND, "NOTFOUND", &[][..]),
            None => return Err((StatusCode::SERVICE_UNAVAILABLE, INCOMPLETE)),
        };
        let listed = rows
            .iter()
            .filter(|row| lists_all || row.lag.verdict > Verdict::Pending);
        let complete = rows.iter().filter(|row| row.commits == COMMITS).count();
        let status = json!({
            "cluster": cluster,
            "group": group,
            "status": status,
            "complete": if rows.is_empty() { 1.0 } else { complete as f64 / rows.len() as f64 },
            "partitions": listed.map(partition).collect::<Value>(),
            "partition_count": rows.len() + found.as_ref().map_or(0, |it| it.left_out),
            "maxlag": rows.iter().max_by_key(|row| row.lag.records.value()).map(partition),
            "totallag": total.records.value(),
            "lag_seconds": seconds(total),
            "verdict": found.is_some().then(|| total.verdict.name()),
        });
        Ok((
            code,
            json!({ "message": "consumer status returned", "status": status }),
        ))
    }
}

fn seconds(lag: Lag) -> Option<f64> {
    lag.age_ms.value().map(|ms| ms as f64 / 1000.0)
}

fn partition(row: &PartitionLag) -> Value {
    json!({
        "topic": row.topic,
        "partition": row.partition,
        "owner": "",
        "client_id": "",
        "status": burrow_status(row.lag.verdict).1,
        "verdict": row.lag.verdict.name(),
        "start": row.first,
        "end": row.last,
        "current_lag": row.lag.records.value(),
        "lag_seconds": seconds(row.lag),
        "complete": row.commits as f64 / COMMITS as f64,
    })
}
