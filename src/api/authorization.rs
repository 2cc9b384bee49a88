//! What clients may do: the broker's authorizer, and the log of what it decides.
//!
//! One for all connections. Handlers ask it through `request_context` alone. The log has Kafka's words, and
//! its own logger (`kafka.authorizer.logger`): refusals at the level INFO, all else at DEBUG, a few lines in a
//! second. Invariant: an ACL counts from the moment at which the metadata that has it is published.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use log::Level;

use milena_metadata::Image;
use milena_security::authorizer::Rule;
use milena_security::{Action, Authorizer, StandardAuthorizer};
use milena_telemetry::warnings::RateLimitedWarnings;

const LOGGER: &str = module_path!();

/// See the module.
pub struct Authorization {
    judge: Judge,
    refusals: RateLimitedWarnings,
    grants: RateLimitedWarnings,
}

enum Judge {
    /// The cluster's ACLs.
    Acls(StandardAuthorizer, Arc<ArcSwap<Image>>),
    /// The program around the broker.
    Host(Arc<dyn Authorizer>),
}

/// Where a refusal is told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Told {
    /// Somebody wanted what he may not have.
    InTheLog,
    /// He only wanted what there is for him.
    Nowhere,
}

impl fmt::Debug for Authorization {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authorization").finish_non_exhaustive()
    }
}

impl Authorization {
    fn new(judge: Judge) -> Authorization {
        let lines = || RateLimitedWarnings::new(LOGGER, Duration::from_secs(1));
        Authorization {
            judge,
            refusals: lines(),
            grants: lines(),
        }
    }

    /// By the ACLs in the cluster's metadata.
    pub fn of_acls(authorizer: StandardAuthorizer, image: Arc<ArcSwap<Image>>) -> Authorization {
        Authorization::new(Judge::Acls(authorizer, image))
    }

    /// By what a host program says.
    pub fn of_host(authorizer: Arc<dyn Authorizer>) -> Authorization {
        Authorization::new(Judge::Host(authorizer))
    }

    /// Whether ACLs count.
    pub(super) fn has_acls(&self) -> bool {
        matches!(self.judge, Judge::Acls(..))
    }

    /// A number that changes whenever the ACLs may have changed. `None` for the authorizer of a host program.
    pub(super) fn version(&self) -> Option<u64> {
        match &self.judge {
            Judge::Acls(_, image) => Some(image.load().version),
            Judge::Host(_) => None,
        }
    }

    /// Whether the action may be done, which `request` wants.
    pub(super) fn allows(&self, action: &Action<'_>, request: &str, told: Told) -> bool {
        let (allowed, rule) = match &self.judge {
            Judge::Acls(authorizer, image) => {
                authorizer.judge(&image.load().security.acl_index, action)
            }
            Judge::Host(authorizer) => (authorizer.authorize(action), Rule::Default),
        };
        self.tell(action, request, told, allowed, rule);
        allowed
    }

    /// Whether it may be done to some resource of its kind.
    pub(super) fn allows_somewhere(&self, action: &Action<'_>, request: &str) -> bool {
        let (allowed, rule) = match &self.judge {
            Judge::Acls(authorizer, image) => {
                authorizer.judge_by_resource_type(&image.load().security.acl_index, action)
            }
            Judge::Host(host) => (host.authorize_by_resource_type(action), Rule::Default),
        };
        self.tell(action, request, Told::InTheLog, allowed, rule);
        allowed
    }

    fn tell(&self, action: &Action<'_>, request: &str, told: Told, allowed: bool, rule: Rule) {
        let (lines, level, verdict) = match allowed {
            true => (&self.grants, Level::Debug, "Allowed"),
            false if told == Told::InTheLog => (&self.refusals, Level::Info, "Denied"),
            false => return,
        };
        if !log::log_enabled!(target: LOGGER, level) {
            return;
        }
        let rule = match rule {
            Rule::SuperUser => "SuperUser",
            Rule::MatchingAcl => "MatchingAcl",
            Rule::Default if allowed => "DefaultAllow",
            Rule::Default => "DefaultDeny",
        };
        let Action {
            principal,
            host,
            operation,
            resource,
            name,
        } = action;
        let (operation, resource) = (operation.name(), resource.name());
        let request = request.trim_end_matches("Request");
        lines.log(
            level,
            format_args!(
                "Principal = {principal} is {verdict} operation = {operation} from host = {host} on resource = \
                 {resource}:LITERAL:{name} for request = {request} based on rule {rule}"
            ),
        );
    }
}
