//! An empty registry in memory, on which a dry run finds what Milena would reject.

use std::cell::RefCell;

use super::{Response, Result, Transport};
use crate::{Environment, Registry, Request};

#[derive(Default)]
pub(super) struct Rehearsal(RefCell<Registry>);

impl Transport for Rehearsal {
    async fn send(&self, line: &str, body: &str, _: bool) -> Result<Response> {
        let environment = Environment {
            permits: &|_, _| true,
            id_min: &|| 0,
            id_skip: &|| 0,
            cluster_id: "",
            state_bytes_max: usize::MAX,
            response_bytes_max: usize::MAX,
        };
        let mut registry = self.0.borrow_mut();
        let (method, target) = line.split_once(' ').unwrap_or_default();
        let plan = Request::parse(method, target, body.as_bytes())
            .and_then(|request| registry.plan(&request, &environment));
        for (key, value) in plan.iter().flat_map(|it| &it.records) {
            registry
                .replay(0, key.as_bytes(), value.as_deref().map(str::as_bytes))
                .expect("a plan has valid records");
        }
        Ok(plan
            .map(|it| it.response.into())
            .map_err(|it| it.body().into()))
    }
}
