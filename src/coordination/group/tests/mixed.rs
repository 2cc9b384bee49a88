//! Randomized test with members of both protocols. No partition of a consumer group may have two
//! owners, the state must equal a replay of the log, and the group must eventually become stable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;

use super::harness::Harness;
use super::migration::{
    assigned, heartbeat_request, identity, join_heartbeat, joining, world_with,
};
use crate::Ticket;
use crate::config::MigrationPolicy;
use crate::messages::{ConsumerHeartbeat, GroupError, LeavingMember, Reply, Request, Sync};
use milena_wire::model::{TopicId, Uuid};
use milena_wire::protocol::consumer_offsets::Assignment;
use milena_wire::protocol::consumer_protocol::MemberAssignment;

const CLIENTS: usize = 4;

#[derive(Debug, Clone)]
enum Event {
    /// A client takes its next protocol step.
    Act {
        client: usize,
        is_refused: bool,
    },
    Leave {
        client: usize,
    },
    /// A client crashes and restarts, possibly with the other protocol.
    Restart {
        client: usize,
        is_classic: bool,
    },
    Pass {
        seconds: u64,
    },
    Reload,
}

fn any_event() -> impl Strategy<Value = Event> {
    let client = 0..CLIENTS;
    prop_oneof![
        16 => (client.clone(), prop::bool::weighted(0.05))
            .prop_map(|(client, is_refused)| Event::Act { client, is_refused }),
        1 => client.clone().prop_map(|client| Event::Leave { client }),
        2 => (client, any::<bool>())
            .prop_map(|(client, is_classic)| Event::Restart { client, is_classic }),
        2 => prop_oneof![Just(1u64), Just(4), Just(20)].prop_map(|seconds| Event::Pass { seconds }),
        1 => Just(Event::Reload),
    ]
}

/// The protocol state of a classic client.
#[derive(Debug, Clone, PartialEq)]
enum Phase {
    Starting,
    Joining(Ticket),
    Syncing(Ticket),
    Working,
}

#[derive(Debug)]
struct Client {
    number: u8,
    starts: u8,
    is_classic: bool,
    id: Arc<str>,
    /// Epoch or generation.
    epoch: i32,
    holds: Vec<i32>,
    phase: Phase,
}

impl Client {
    fn start(&mut self, is_classic: bool) {
        self.starts += 1;
        self.is_classic = is_classic;
        self.forget();
    }

    fn forget(&mut self) {
        self.id = if self.is_classic {
            Arc::from("")
        } else {
            Arc::from(format!("consumer-{}-{}", self.number, self.starts))
        };
        self.epoch = 0;
        self.holds.clear();
        self.phase = Phase::Starting;
    }

    fn instance(&self) -> Option<Arc<str>> {
        (self.number == 0).then(|| Arc::from("zero"))
    }
}

struct Simulation {
    world: Harness,
    clients: Vec<Client>,
    fresh: u8,
}

impl Simulation {
    fn new(policy: MigrationPolicy) -> Simulation {
        let client = |number| Client {
            number,
            starts: 0,
            is_classic: number % 2 == 0,
            id: Arc::from(""),
            epoch: 0,
            holds: Vec::new(),
            phase: Phase::Starting,
        };
        let mut simulation = Simulation {
            world: world_with(policy),
            clients: (0u8..).map(client).take(CLIENTS).collect(),
            fresh: 0,
        };
        simulation.clients.iter_mut().for_each(Client::forget);
        simulation
    }

    fn apply(&mut self, event: &Event) {
        match event {
            Event::Act { client, is_refused } if self.clients[*client].is_classic => {
                self.act_classic(*client, *is_refused);
            }
            Event::Act { client, is_refused } => self.beat(*client, *is_refused),
            Event::Leave { client } => self.leave(*client),
            Event::Restart { client, is_classic } => self.clients[*client].start(*is_classic),
            Event::Pass { seconds } => self.world.pass(Duration::from_secs(*seconds)),
            Event::Reload => self.world.reload(),
        }
        self.check_owners();
    }

    fn beat(&mut self, number: usize, is_refused: bool) {
        let client = &self.clients[number];
        let holds = Assignment::from([(Uuid([1; 16]), client.holds.clone())]);
        let request = ConsumerHeartbeat {
            instance_id: client.instance(),
            ..match client.epoch {
                0 => join_heartbeat(&client.id),
                epoch => ConsumerHeartbeat {
                    owned: Some(holds),
                    ..heartbeat_request(&client.id, epoch)
                },
            }
        };
        if is_refused {
            let ticket = self
                .world
                .send_with_failed_append(Request::ConsumerHeartbeat(request));
            self.world.replies.remove(&ticket);
            return;
        }
        let reply = self.world.call(Request::ConsumerHeartbeat(request));
        let client = &mut self.clients[number];
        match reply {
            Reply::ConsumerHeartbeat(Ok(reply)) => {
                client.epoch = reply.member_epoch;
                if let Some(assignment) = reply.assignment {
                    client.holds = assignment.into_values().flatten().collect();
                }
            }
            Reply::ConsumerHeartbeat(Err(GroupError::UnreleasedInstanceId)) => {}
            Reply::ConsumerHeartbeat(Err(_)) => {
                let is_classic = client.is_classic;
                client.start(is_classic);
            }
            other => panic!("{other:?}"),
        }
    }

    fn act_classic(&mut self, number: usize, is_refused: bool) {
        match self.clients[number].phase.clone() {
            Phase::Starting => self.join(number, is_refused),
            Phase::Joining(ticket) => self.handle_join_reply(number, ticket),
            Phase::Syncing(ticket) => self.handle_sync_reply(number, ticket),
            Phase::Working => self.beat_classic(number),
        }
    }

    fn join(&mut self, number: usize, is_refused: bool) {
        self.fresh = self.fresh.wrapping_add(1);
        let client = &mut self.clients[number];
        let mut join = joining(&client.id, &client.holds);
        join.instance_id = client.instance();
        join.fresh = Uuid([self.fresh; 16]);
        let ticket = if is_refused {
            self.world.send_with_failed_append(Request::Join(join))
        } else {
            self.world.send(Request::Join(join))
        };
        client.phase = Phase::Joining(ticket);
    }

    fn handle_join_reply(&mut self, number: usize, ticket: Ticket) {
        let Some(reply) = self.world.replies.remove(&ticket) else {
            return;
        };
        let client = &mut self.clients[number];
        let joined = match reply {
            Reply::Join(Ok(joined)) => joined,
            Reply::Join(Err(refused)) => {
                if refused.error != GroupError::RebalanceInProgress {
                    client.forget();
                }
                client.phase = Phase::Starting;
                return;
            }
            Reply::Failed(_) => return client.phase = Phase::Starting,
            other => panic!("{other:?}"),
        };
        client.id = Arc::clone(&joined.member_id);
        client.epoch = joined.generation;
        let mut identity = identity(&client.id, client.epoch);
        identity.instance_id = client.instance();
        // A classic leader distributes all partitions at once; this test needs no cooperative
        // rebalancing.
        let assignments = joined.members.iter().enumerate().map(|(place, member)| {
            let count = joined.members.len();
            let share: Vec<i32> = (0i32..4)
                .filter(|partition| usize::try_from(*partition).unwrap() % count == place)
                .collect();
            (Arc::clone(&member.member_id), assigned(&share))
        });
        let sync = Sync {
            identity,
            protocol_type: Some(Arc::from("consumer")),
            protocol_name: Some(Arc::from("range")),
            assignments: assignments.collect(),
        };
        let ticket = self.world.send(Request::Sync(sync));
        self.clients[number].phase = Phase::Syncing(ticket);
    }

    fn handle_sync_reply(&mut self, number: usize, ticket: Ticket) {
        let Some(reply) = self.world.replies.remove(&ticket) else {
            return;
        };
        let client = &mut self.clients[number];
        client.phase = match reply {
            Reply::Sync(Ok(synced)) => {
                let partitions = if synced.assignment.is_empty() {
                    Vec::new()
                } else {
                    MemberAssignment::parse(&synced.assignment)
                        .unwrap()
                        .partitions
                };
                client.holds = partitions.into_iter().flat_map(|(_, p)| p).collect();
                Phase::Working
            }
            Reply::Sync(Err(GroupError::RebalanceInProgress)) | Reply::Failed(_) => Phase::Starting,
            Reply::Sync(Err(_)) => {
                client.forget();
                Phase::Starting
            }
            other => panic!("{other:?}"),
        };
    }

    fn beat_classic(&mut self, number: usize) {
        let client = &self.clients[number];
        let mut identity = identity(&client.id, client.epoch);
        identity.instance_id = client.instance();
        let reply = self.world.call(Request::Heartbeat(identity));
        let client = &mut self.clients[number];
        match reply {
            Reply::Heartbeat(Ok(())) => {}
            Reply::Heartbeat(Err(GroupError::RebalanceInProgress)) => {
                client.phase = Phase::Starting;
            }
            Reply::Heartbeat(Err(_)) => client.forget(),
            other => panic!("{other:?}"),
        }
    }

    fn leave(&mut self, number: usize) {
        let client = &mut self.clients[number];
        let leaving = LeavingMember {
            member_id: Arc::clone(&client.id),
            instance_id: client.instance(),
            reason: None,
        };
        let is_classic = client.is_classic;
        client.start(is_classic);
        self.world.send(Request::Leave(vec![leaving]));
    }

    fn check_owners(&mut self) {
        let Reply::DescribeConsumer(Ok(description)) = self.world.call(Request::DescribeConsumer)
        else {
            return;
        };
        let mut seen: BTreeMap<(TopicId, i32), Arc<str>> = BTreeMap::new();
        for member in description.members {
            for (topic, partitions) in member.assigned {
                for partition in partitions {
                    let id = Arc::clone(&member.member_id);
                    let other = seen.insert((topic, partition), id);
                    assert!(other.is_none(), "{} and {other:?}", member.member_id);
                }
            }
        }
    }

    fn settle(&mut self) {
        for _ in 0..40 {
            for client in 0..CLIENTS {
                for _ in 0..3 {
                    self.apply(&Event::Act {
                        client,
                        is_refused: false,
                    });
                }
            }
            self.apply(&Event::Pass { seconds: 2 });
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn group_with_members_of_both_protocols_converges(
        events in prop::collection::vec(any_event(), 1..60),
        policy in prop_oneof![
            Just(MigrationPolicy::Bidirectional),
            Just(MigrationPolicy::Upgrade)
        ],
    ) {
        let mut simulation = Simulation::new(policy);
        for event in &events {
            simulation.apply(event);
            simulation.world.assert_state_matches_log();
        }
        simulation.settle();
        simulation.world.assert_state_matches_log();
        let Reply::Summarize(Some(summary)) = simulation.world.call(Request::Summarize) else {
            panic!("no group");
        };
        prop_assert_eq!(summary.state, "Stable");
        let mut held: Vec<i32> = simulation.clients.iter().flat_map(|c| c.holds.clone()).collect();
        held.sort_unstable();
        prop_assert_eq!(held, vec![0, 1, 2, 3]);
    }
}
