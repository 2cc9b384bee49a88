//! Turns the goal of a rebalance into moves: validates it, runs the planner on the image, and
//! describes the result.
//!
//! Invariant: nothing here writes a record, so a preview and a start use the same code.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::loads::Loads;
use crate::balance::{self, DISK_TARGET_PERCENT, Role, Scope};
use crate::controller::Planner;
use crate::controller::requested_elections::validate_preferred_election;
use crate::image::{BrokerImage, Image, PartitionImage, TopicImage};
use crate::records::PlannedMove;
use crate::refusal::Refusal;
use crate::topic_policy::REPLICATION_FACTOR;
use milena_wire::model::operations::{BrokerChange, ClusterRebalancePlan, Goal, ListedMove, Load};
use milena_wire::model::{BrokerId, TopicId};

/// The most moves that a plan lists.
const LISTED_MOVES_MAX: usize = 1000;

/// The moves for a goal, and their description.
#[derive(Debug)]
pub(super) struct Proposal {
    pub(super) moves: Vec<((TopicId, i32), PlannedMove)>,
    pub(super) plan: ClusterRebalancePlan,
}

/// The planner's input. `sources` has the topic and the index of each entry of `partitions`.
struct Input<'a> {
    brokers: Vec<balance::Broker>,
    partitions: Vec<balance::Partition>,
    sources: Vec<(&'a TopicImage, i32)>,
}

impl Input<'_> {
    fn name(&self, partition: usize) -> String {
        let (topic, index) = self.sources[partition];
        format!("{}-{index}", topic.name)
    }

    fn racks(&self, replicas: &[BrokerId]) -> usize {
        let brokers = self.brokers.iter().filter(|it| replicas.contains(&it.id));
        let racks: BTreeSet<_> = brokers.filter_map(|it| it.rack.as_ref()).collect();
        racks.len()
    }
}

fn refuse<T>(message: String) -> Result<T, Refusal> {
    Err(Refusal::InvalidRequest(message))
}

impl Planner<'_, '_> {
    /// Validates a new goal and plans it.
    pub(super) fn propose(
        &mut self,
        goal: &Goal,
        voters: &[BrokerId],
    ) -> Result<Proposal, Refusal> {
        if let Some(running) = self.image().operations.running() {
            return refuse(format!(
                "The cluster is running {running}. Wait for it with `milena balance wait`, or end \
                 it with `milena balance cancel`."
            ));
        }
        let warnings = match goal {
            Goal::Balance | Goal::FreeDisks => Vec::new(),
            Goal::Decommission { brokers, .. } => self.validate_decommission(brokers, voters)?,
            Goal::ReplicationFactor { factor, topics } => {
                self.validate_factor(usize::from(*factor), topics.as_deref())?;
                Vec::new()
            }
        };
        let mut proposal = self.plan_moves(goal)?;
        proposal.plan.warnings.extend(warnings);
        Ok(proposal)
    }

    /// Returns the warnings about a decommission that is allowed.
    fn validate_decommission(
        &self,
        brokers: &[BrokerId],
        voters: &[BrokerId],
    ) -> Result<Vec<String>, Refusal> {
        let mut distinct = BTreeSet::new();
        for broker in brokers {
            self.registered(*broker)?;
            if !distinct.insert(broker) {
                return refuse(format!("Broker {broker} is listed twice."));
            }
        }
        if brokers.is_empty() {
            return refuse("No broker is specified.".to_owned());
        }
        let remaining = self.image().brokers.len() - brokers.len();
        if remaining == 0 {
            return refuse("No broker would remain in the cluster.".to_owned());
        }
        let votes = voters.iter().filter(|id| !brokers.contains(id)).count();
        if votes == 0 && !voters.is_empty() {
            return refuse(
                "No voter would remain in the metadata quorum. Add one first with `milena quorum \
                 add-controller`."
                    .to_owned(),
            );
        }
        let mut warnings = Vec::new();
        if votes < voters.len() && votes < 3 {
            warnings.push(format!(
                "the metadata quorum will have {votes} voter(s) and tolerate no failure; add a voter \
                 with `milena quorum add-controller`"
            ));
        }
        let default = self.config().default_replication_factor;
        if usize::try_from(default).is_ok_and(|default| default > remaining) {
            warnings.push(format!(
                "{remaining} broker(s) will remain, too few for new topics with \
                 default.replication.factor={default}"
            ));
        }
        Ok(warnings)
    }

    fn validate_factor(&self, factor: usize, topics: Option<&[String]>) -> Result<(), Refusal> {
        let registered = self.image().brokers.len();
        if !(1..=registered).contains(&factor) {
            return Err(Refusal::InvalidReplicationFactor(format!(
                "The replication factor must be between 1 and the number of brokers, {registered}."
            )));
        }
        let policy = self.topic_policy();
        let all = self.image().topics.values();
        let listed = topics
            .into_iter()
            .flatten()
            .filter_map(|it| self.image().topic(it));
        for topic in listed.chain(all.filter(|_| topics.is_none())) {
            let before = topic
                .partitions
                .first()
                .map(PartitionImage::replication_factor);
            // Without a list of topics, the factor is only raised.
            if topics.is_some() || before < Some(factor) {
                policy.check_count(&topic.name, REPLICATION_FACTOR, before, factor)?;
            }
        }
        let mut distinct = BTreeSet::new();
        for name in topics.unwrap_or_default() {
            let unknown = || Refusal::UnknownTopicOrPartition(format!("There is no topic {name}."));
            let topic = self.image().topic(name).ok_or_else(unknown)?;
            if !distinct.insert(name) {
                return refuse(format!("The topic {name} is listed twice."));
            }
            let min_isr = self.election_rules(topic).min_isr;
            let is_lowered = |partition: &PartitionImage| partition.replication_factor() > factor;
            if factor < min_isr && topic.partitions.iter().any(is_lowered) {
                return Err(Refusal::InvalidReplicationFactor(format!(
                    "The topic {name} has min.insync.replicas={min_isr}, which {factor} replica(s) \
                     cannot provide. Lower min.insync.replicas first."
                )));
            }
        }
        Ok(())
    }
}

/// The state of the cluster from which moves are planned.
pub(super) struct MovePlanner<'a> {
    pub(super) image: &'a Image,
    pub(super) loads: &'a Loads,
}

impl MovePlanner<'_> {
    /// Plans the moves for a goal.
    pub(super) fn plan(&self, goal: &Goal) -> Result<Proposal, Refusal> {
        let input = self.planner_input(goal)?;
        let scope = match goal {
            Goal::Balance => Scope::Everything,
            Goal::FreeDisks => Scope::FreeDisks,
            Goal::Decommission { .. } | Goal::ReplicationFactor { .. } => Scope::Required,
        };
        let planned = balance::plan(&input.brokers, &input.partitions, scope);
        validate_plan(goal, &input, &planned)?;
        let mut proposal = describe(&input, planned.changes);
        proposal.plan.warnings = self.broker_warnings(&input.brokers);
        if let Some(first) = planned.unplaced.first() {
            proposal.plan.warnings.push(format!(
                "{} partition(s), such as {}, have a replica on an unregistered broker that no \
                 other broker can take",
                planned.unplaced.len(),
                input.name(*first)
            ));
        }
        if *goal == Goal::Balance {
            let image = self.image;
            let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
            let electable = |it: &&_| validate_preferred_election(image, it).is_ok();
            proposal.plan.elections = partitions.filter(electable).count() as u64;
        }
        Ok(proposal)
    }

    fn planner_input(&self, goal: &Goal) -> Result<Input<'_>, Refusal> {
        let image = self.image;
        let mut input = Input {
            brokers: self.planner_brokers(goal),
            partitions: Vec::new(),
            sources: Vec::new(),
        };
        let listed: BTreeSet<&str> = match goal {
            Goal::ReplicationFactor { topics, .. } => {
                topics.iter().flatten().map(String::as_str).collect()
            }
            _ => BTreeSet::new(),
        };
        let topics = image
            .topic_ids
            .values()
            .filter_map(|id| image.topic_by_id(id));
        for (number, topic) in topics.enumerate() {
            let is_listed = listed.contains(&*topic.name);
            for (partition, index) in topic.partitions.iter().zip(0..) {
                let replicas: Vec<BrokerId> = partition.target_replicas().copied().collect();
                let factor = match goal {
                    Goal::ReplicationFactor { factor, .. } if is_listed => usize::from(*factor),
                    Goal::ReplicationFactor {
                        factor,
                        topics: None,
                    } => replicas.len().max(usize::from(*factor)),
                    _ => replicas.len(),
                };
                let is_offline = partition.leader == BrokerId::NONE;
                let is_pinned = is_offline || partition.special().is_reassigning();
                let must_leave = matches!(goal, Goal::Decommission { brokers, .. }
                    if replicas.iter().any(|id| brokers.contains(id)));
                if (is_pinned && factor != replicas.len()) || (is_offline && must_leave) {
                    return refuse(unmovable(topic, index, is_offline));
                }
                input.sources.push((topic, index));
                let out_of_sync = replicas.iter().filter(|id| !partition.isr.contains(id));
                input.partitions.push(balance::Partition {
                    topic: number,
                    out_of_sync: out_of_sync.copied().collect(),
                    replicas,
                    bytes: self.loads.partition_bytes((topic.id, index), partition),
                    factor,
                    is_pinned,
                });
            }
        }
        Ok(input)
    }

    fn planner_brokers(&self, goal: &Goal) -> Vec<balance::Broker> {
        let registered = &self.image.brokers;
        let leaving = match goal {
            Goal::Decommission { brokers, .. } => brokers.as_slice(),
            _ => &[],
        };
        let ids: BTreeSet<&BrokerId> = registered.keys().chain(leaving).collect();
        let broker = |id: &BrokerId| balance::Broker {
            id: *id,
            rack: registered.get(id).and_then(|broker| broker.rack.clone()),
            role: match registered.get(id).filter(|_| !leaving.contains(id)) {
                None => Role::Leaving,
                Some(broker) if self.frozen_reason(broker).is_some() => Role::Frozen,
                Some(_) => Role::Open,
            },
            disk: self.loads.disk(*id),
        };
        ids.into_iter().map(broker).collect()
    }

    /// Returns why a broker cannot receive replicas.
    fn frozen_reason(&self, broker: &BrokerImage) -> Option<&'static str> {
        if broker.fenced {
            Some("is down")
        } else if self.image.operations.is_in_maintenance(broker.id) {
            Some("is in maintenance")
        } else {
            broker.is_cordoned().then_some("is cordoned")
        }
    }

    fn broker_warnings(&self, brokers: &[balance::Broker]) -> Vec<String> {
        let warning = |broker: &balance::Broker| {
            let id = broker.id;
            let percent = broker.disk.map_or(0, |disk| disk.percent_with(0));
            if let Some(reason) = self.frozen_reason(self.image.brokers.get(&id)?) {
                Some(format!("broker {id} {reason}, so it receives no replicas"))
            } else if !self.loads.has_report(id) && brokers.len() > 1 {
                Some(format!(
                    "broker {id} has not reported its sizes to the controller yet, so the plan may \
                     underestimate them"
                ))
            } else {
                (percent > DISK_TARGET_PERCENT)
                    .then(|| format!("the disks of broker {id} are {percent}% full"))
            }
        };
        let staying = brokers.iter().filter(|it| it.role != Role::Leaving);
        staying.filter_map(warning).collect()
    }
}

fn unmovable(topic: &TopicImage, index: i32, is_offline: bool) -> String {
    let name = format!("{}-{index}", topic.name);
    if is_offline {
        format!(
            "The partition {name} is offline, so its records cannot be copied. Run: milena why \
             partition {name}"
        )
    } else {
        format!("The partition {name} is being reassigned. Wait for that, or cancel it.")
    }
}

/// Rejects a plan that misses a replication factor or reduces the racks of a drained partition.
fn validate_plan(goal: &Goal, input: &Input<'_>, planned: &balance::Plan) -> Result<(), Refusal> {
    let open = input.brokers.iter().filter(|it| it.role == Role::Open);
    if let Some(&first) = planned.unplaced.first().filter(|_| *goal != Goal::Balance) {
        return Err(Refusal::InvalidReplicationFactor(format!(
            "Cannot {goal}: {} partition(s) would lack a replica. For example, {} needs {}, and {} \
             broker(s) can receive replicas if they have the disk space. Add or start a broker, or \
             use a lower replication factor.",
            planned.unplaced.len(),
            input.name(first),
            input.partitions[first].factor,
            open.count()
        )));
    }
    if let Goal::Decommission {
        allow_fewer_racks: false,
        ..
    } = goal
    {
        for (partition, to) in &planned.changes {
            let before = input.racks(&input.partitions[*partition].replicas);
            let after = input.racks(to);
            if after < before {
                return refuse(format!(
                    "Cannot {goal}: {} would span {after} rack(s) instead of {before}. Add a broker \
                     to the same rack, or accept this with --allow-fewer-racks.",
                    input.name(*partition)
                ));
            }
        }
    }
    Ok(())
}

/// Sums the loads of the brokers over pairs of a replica list and a partition size.
fn loads<'a>(partitions: impl Iterator<Item = (&'a [BrokerId], u64)>) -> BTreeMap<BrokerId, Load> {
    let mut loads = BTreeMap::<BrokerId, Load>::new();
    for (replicas, bytes) in partitions {
        for (place, broker) in replicas.iter().enumerate() {
            let load = loads.entry(*broker).or_default();
            load.replicas += 1;
            load.leaders += u64::from(place == 0);
            load.bytes = load.bytes.saturating_add(bytes);
        }
    }
    loads
}

fn broker_changes(input: &Input<'_>, changes: &[(usize, Vec<BrokerId>)]) -> Vec<BrokerChange> {
    let mut assignment: Vec<(&[BrokerId], u64)> = input
        .partitions
        .iter()
        .map(|partition| (partition.replicas.as_slice(), partition.bytes))
        .collect();
    let before = loads(assignment.iter().copied());
    for (partition, to) in changes {
        assignment[*partition].0 = to;
    }
    let after = loads(assignment.into_iter());
    let change = |broker: &balance::Broker| BrokerChange {
        id: broker.id,
        rack: broker.rack.clone(),
        before: before.get(&broker.id).copied().unwrap_or_default(),
        after: after.get(&broker.id).copied().unwrap_or_default(),
    };
    input.brokers.iter().map(change).collect()
}

fn describe(input: &Input<'_>, changes: Vec<(usize, Vec<BrokerId>)>) -> Proposal {
    let mut plan = ClusterRebalancePlan {
        brokers: broker_changes(input, &changes),
        moves: changes.len() as u64,
        ..ClusterRebalancePlan::default()
    };
    let mut moves = Vec::with_capacity(changes.len());
    for (index, to) in changes {
        let partition = &input.partitions[index];
        let copies = to
            .iter()
            .filter(|id| !partition.replicas.contains(id))
            .count() as u64;
        let planned = PlannedMove {
            from: partition.replicas.clone(),
            to,
            bytes: partition.bytes.saturating_mul(copies),
            is_started: false,
        };
        plan.copies += copies;
        plan.bytes = plan.bytes.saturating_add(planned.bytes);
        moves.push((input.sources[index], planned));
    }
    moves.sort_by_key(|(_, planned)| Reverse(planned.bytes));
    let listed = moves.iter().take(LISTED_MOVES_MAX);
    plan.largest_moves = listed
        .map(|((topic, index), planned)| ListedMove {
            topic: topic.name.to_string(),
            partition: *index,
            from: planned.from.clone(),
            to: planned.to.clone(),
            bytes: planned.bytes,
        })
        .collect();
    let moves = moves
        .into_iter()
        .map(|((topic, index), planned)| ((topic.id, index), planned))
        .collect();
    Proposal { moves, plan }
}
