//! `--list` of the group commands, and the other uses of ListGroups.

use clap::Args;
use serde_json::json;

use super::{GroupCommand, Kind, words};
use crate::session::{Done, Failure};
use crate::table::Table;
use milena_client::{ClientError, GroupFilter, GroupListing};
use milena_wire::model::{ErrorCode, shown};

/// The options of `--list` that only `milena groups` has.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "List options (with --list)")]
pub(super) struct ListArguments {
    /// Add a type column and optionally filter by these types
    #[arg(long = "type", alias = "group-type", value_name = "TYPES", num_args = 0..=1, default_missing_value = "", value_delimiter = ',', value_parser = crate::typed_values::list_entry::<String>)]
    types: Option<Vec<String>>,
    /// Show only groups with this protocol type, such as connect
    #[arg(long, group = "kind")]
    protocol: Option<String>,
    /// Show only consumer groups
    #[arg(long, group = "kind")]
    consumer: bool,
    /// Show only share groups
    #[arg(long, group = "kind")]
    share: bool,
    /// Show only streams groups
    #[arg(long, group = "kind")]
    streams: bool,
    /// List groups of all types, with their type and protocol, like kafka-groups.sh
    #[arg(long, hide = true)]
    every_kind: bool,
}

impl GroupCommand<'_> {
    /// Lists the groups of all brokers, and reports each broker that fails to respond. An old broker
    /// ignores the types.
    pub(super) async fn listed(
        &self,
        states: Vec<String>,
        mut types: Vec<String>,
    ) -> Result<Vec<GroupListing>, Failure> {
        if self.kind != Kind::Consumer {
            types.push(self.kind.name().to_owned());
        }
        let mut groups = Vec::new();
        for (broker, found) in self
            .session
            .admin
            .list_groups(GroupFilter { states, types })
            .await?
        {
            match found {
                Ok(found) => groups.extend(found),
                Err(error) => self
                    .session
                    .failed(format!("groups of broker {broker}"), &error),
            }
        }
        groups.sort();
        Ok(groups)
    }

    /// Prints the groups that match the filters.
    pub(super) async fn list(&self) -> Done {
        let GroupCommand {
            session, listing, ..
        } = self;
        let types = words(listing.types.as_deref());
        let names_other_type = types
            .iter()
            .any(|name| ["share", "streams"].contains(&&*name.to_ascii_lowercase()));
        let mut groups = self.listed(self.states()?, types).await?;
        groups.retain(|group| match &listing.protocol {
            Some(protocol) => group.protocol_type == *protocol,
            None if listing.consumer => Kind::Consumer.includes(group),
            None if listing.share => Kind::Share.includes(group),
            None if listing.streams => Kind::Streams.includes(group),
            None => names_other_type || listing.every_kind || self.kind.includes(group),
        });
        if session.is_json() {
            let groups = groups.iter().map(|group| {
                json!({
                    "group": group.group_id,
                    "type": group.group_type,
                    "state": group.state,
                    "protocol": group.protocol_type,
                })
            });
            session.print_json(&groups.collect());
        } else if listing.types.is_some() || listing.every_kind || self.arguments.state.is_some() {
            session.print_table(&self.list_table(groups));
        } else {
            let ids = groups.iter().map(|group| match self.kind {
                Kind::Share => format!("{}\n", shown(&group.group_id)),
                _ => format!("{}\n", group.group_id),
            });
            session.print(&ids.collect::<String>());
        }
        Ok(())
    }

    /// Returns the values of `--state`.
    fn states(&self) -> Result<Vec<String>, Failure> {
        let states = words(self.arguments.state.as_deref());
        let known = match self.kind {
            Kind::Consumer => return Ok(states),
            Kind::Share => "Stable, Empty, Dead",
            Kind::Streams => "Stable, Empty, Dead, Assigning, Reconciling, NotReady",
        };
        let is_known = |word: &str| known.split(", ").any(|it| it.eq_ignore_ascii_case(word));
        if let Some(word) = states.iter().find(|word| !is_known(word)) {
            let kind = self.kind.name();
            return Err(
                format!("--state {word} is not a state of {kind} groups; use {known}").into(),
            );
        }
        Ok(states)
    }

    fn list_table(&self, groups: Vec<GroupListing>) -> Table {
        let listing = self.listing;
        let width = if self.kind == Kind::Consumer { 25 } else { 15 };
        let mut table = Table::new(&[
            ("GROUP", width),
            ("TYPE", 20),
            ("PROTOCOL", 20),
            ("STATE", 20),
        ]);
        for group in groups {
            let kind = capitalized(&group.group_type);
            table.row([group.group_id, kind, group.protocol_type, group.state]);
        }
        for (is_shown, name) in [
            (listing.types.is_some() || listing.every_kind, "TYPE"),
            (listing.every_kind, "PROTOCOL"),
            (self.arguments.state.is_some(), "STATE"),
        ] {
            if !is_shown {
                table.hide(name);
            }
        }
        table
    }

    /// Replaces the broker's message for a share or streams group with the command that describes it.
    pub(super) async fn with_type_hint(&self, id: &str, error: ClientError) -> ClientError {
        let (Kind::Consumer, Some(code @ ErrorCode::GroupIdNotFound)) = (self.kind, error.code())
        else {
            return error;
        };
        let filter = GroupFilter {
            types: vec!["share".to_owned(), "streams".to_owned()],
            ..GroupFilter::default()
        };
        let by_broker = self
            .session
            .admin
            .list_groups(filter)
            .await
            .unwrap_or_default();
        let mut groups = by_broker.into_values().flatten().flatten();
        match groups.find(|group| group.group_id == id && !group.is_consumer_group()) {
            Some(group) => {
                let kind = group.group_type.to_ascii_lowercase();
                let message = Some(format!("it is a {kind} group; use milena {kind}-groups"));
                ClientError::Refused { code, message }
            }
            None => error,
        }
    }
}

/// Capitalizes a group type, as Kafka's tools do.
fn capitalized(text: &str) -> String {
    let mut characters = text.chars();
    characters
        .next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .chain(characters.clone())
        .collect()
}
