//! Property test of three replica state machines with in-memory logs and a mock controller.
//! Messages are reordered, delayed and lost.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proptest::prelude::*;

use crate::follower::truncation_offset;
use crate::*;
use milena_wire::model::{BrokerId, LeaderEpoch, Moment, Offset};

const NODES: [BrokerId; 3] = [BrokerId(0), BrokerId(1), BrokerId(2)];
const LAG_MAX: Duration = Duration::from_millis(60);

/// A record: the leader epoch it was written in, and a unique number.
type Record = (LeaderEpoch, u64);

/// A queued operation on a node's log.
enum Task {
    Role(Leadership),
    Append(WaitingWrite, u64),
    Replicate(LeaderEpoch, Vec<Record>),
    Truncate(LeaderEpoch, Offset),
}

struct Node {
    machine: Partition,
    log: Vec<Record>,
    role: Leadership,
    /// The last epoch in which this node was the leader, and the start offset of that epoch.
    led_from: Option<(LeaderEpoch, Offset)>,
    tasks: VecDeque<Task>,
    /// The number of controller decisions that this node has applied.
    applied: usize,
    /// The leadership and the high watermark after the previous step.
    before: (Leadership, Offset),
}

struct Fetch {
    from: BrokerId,
    to: BrokerId,
    epoch: LeaderEpoch,
    offset: Offset,
    last_epoch: Option<LeaderEpoch>,
}

struct Response {
    to: BrokerId,
    epoch: LeaderEpoch,
    diverging: Option<(LeaderEpoch, Offset)>,
    records: Vec<Record>,
    high_watermark: Offset,
}

struct Cluster {
    nodes: Vec<Node>,
    /// The controller's decisions. The last one is in effect.
    decisions: Vec<Assignment>,
    fetches: Vec<Fetch>,
    responses: Vec<Response>,
    isr_requests: Vec<(BrokerId, IsrChange)>,
    now: Moment,
    next: u64,
    /// The `acks=all` writes that have not been acknowledged yet.
    waiting: BTreeMap<Ticket, (Offset, Record)>,
    /// The longest prefix that any node has reported as committed.
    committed: Vec<Record>,
    /// A follower that has stopped fetching.
    paused: Option<BrokerId>,
}

fn place(offset: Offset) -> usize {
    usize::try_from(offset.0).unwrap()
}

fn offset(place: usize) -> Offset {
    Offset(i64::try_from(place).unwrap())
}

impl Node {
    /// Mimics the leader epoch cache: returns the largest epoch up to `epoch`, and its end offset.
    fn end_of(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let mut starts: Vec<(LeaderEpoch, Offset)> = Vec::new();
        for (at, (epoch, _)) in self.log.iter().enumerate() {
            if starts.last().is_none_or(|(last, _)| last != epoch) {
                starts.push((*epoch, offset(at)));
            }
        }
        let led = self
            .led_from
            .filter(|(led, _)| starts.last().is_none_or(|(last, _)| last < led));
        starts.extend(led);
        let above = starts.partition_point(|(known, _)| *known <= epoch);
        let end = match starts.get(above) {
            Some((_, next)) => *next,
            None if starts.last().is_some_and(|(last, _)| *last == epoch) => offset(self.log.len()),
            None => return None,
        };
        Some((above.checked_sub(1).map_or(epoch, |at| starts[at].0), end))
    }
}

impl Cluster {
    fn new(min_insync_replicas: usize) -> Cluster {
        let assignment = Assignment {
            leader: NODES[0],
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            replicas: NODES.to_vec(),
            isr: NODES.to_vec(),
        };
        let config = PartitionConfig {
            min_insync_replicas,
            replica_lag_time_max: LAG_MAX,
        };
        let node = |id: &BrokerId| {
            let ends = (Offset(0), Offset(0));
            let machine = Partition::new(*id, assignment.clone(), config, ends, Moment(0));
            let machine_role = machine.leadership();
            Node {
                role: machine_role,
                machine,
                log: Vec::new(),
                led_from: None,
                tasks: VecDeque::new(),
                applied: 1,
                before: (machine_role, Offset(0)),
            }
        };
        Cluster {
            nodes: NODES.iter().map(node).collect(),
            decisions: vec![assignment],
            fetches: Vec::new(),
            responses: Vec::new(),
            isr_requests: Vec::new(),
            now: Moment(0),
            next: 0,
            waiting: BTreeMap::new(),
            committed: Vec::new(),
            paused: None,
        }
    }

    fn current_assignment(&self) -> &Assignment {
        self.decisions.last().unwrap()
    }

    fn step(&mut self, kind: u8, which: usize) {
        let id = NODES[which % NODES.len()];
        match kind {
            0..=2 => self.produce(id, which),
            3..=8 => self.fetch(id),
            9..=14 => self.serve(which),
            15..=20 => self.follow(which),
            21..=30 => self.run_log_task(id),
            31..=33 => self.apply_decision(id),
            34 => self.elect(id, (which / 3).is_multiple_of(2)),
            35..=36 => self.decide(which),
            37 => drop(pick(&mut self.fetches, which)),
            38 => drop(pick(&mut self.responses, which)),
            39..=52 => self.round(id),
            53 => self.paused = (!which.is_multiple_of(4)).then_some(id),
            _ => self.wait(Duration::from_millis(2 * which as u64), id),
        }
        self.check();
    }

    /// Drains a node's log queue and runs one fetch round trip, without applying new metadata.
    fn round(&mut self, id: BrokerId) {
        while !self.nodes[id.0 as usize].tasks.is_empty() {
            self.run_log_task(id);
        }
        self.fetch(id);
        if let Some(at) = self.fetches.iter().position(|fetch| fetch.from == id) {
            self.serve(at);
        }
        if let Some(at) = self.responses.iter().position(|response| response.to == id) {
            self.follow(at);
            self.run_log_task(id);
        }
    }

    fn produce(&mut self, id: BrokerId, which: usize) {
        let acks = [Acks::All, Acks::Leader][which / 3 % 2];
        let node = &mut self.nodes[id.0 as usize];
        let Ok(epoch) = node.machine.handle_append(acks, None) else {
            return;
        };
        self.next += 1;
        let write = WaitingWrite {
            ticket: Ticket(self.next),
            acks,
            deadline: self.now + Duration::from_secs(1000),
            epoch,
        };
        node.tasks.push_back(Task::Append(write, self.next));
    }

    /// Runs the next queued operation on a node's log.
    fn run_log_task(&mut self, id: BrokerId) {
        let node = &mut self.nodes[id.0 as usize];
        let mut effects = Vec::new();
        let follows = |role: Leadership, epoch| role.role == Role::Follower && role.epoch == epoch;
        match node.tasks.pop_front() {
            Some(Task::Role(role)) => {
                node.role = role;
                if role.role == Role::Leader {
                    let end = offset(node.log.len());
                    node.led_from = Some((role.epoch, end));
                    node.machine
                        .handle_epoch_started(role.epoch, end, self.now, &mut effects);
                }
            }
            Some(Task::Append(write, number)) => {
                assert_eq!(node.role.epoch, write.epoch, "appended in another epoch");
                let start = offset(node.log.len());
                node.log.push((write.epoch, number));
                if write.acks == Acks::All {
                    self.waiting
                        .insert(write.ticket, (start, (write.epoch, number)));
                }
                let machine = &mut node.machine;
                let write = Some(write);
                machine.handle_appended(start, start + 1, false, write, &mut effects);
            }
            Some(Task::Replicate(epoch, records)) if follows(node.role, epoch) => {
                let start = offset(node.log.len());
                node.led_from = None;
                node.log.extend(records);
                let end = offset(node.log.len());
                node.machine
                    .handle_appended(start, end, false, None, &mut effects);
            }
            Some(Task::Truncate(epoch, to)) if follows(node.role, epoch) => {
                node.log.truncate(place(to));
                node.led_from = None;
                node.machine.handle_truncated(to);
            }
            _ => {}
        }
        self.apply_effects(id, effects);
    }

    fn fetch(&mut self, id: BrokerId) {
        let node = &self.nodes[id.0 as usize];
        let Leadership { role, epoch } = node.machine.leadership();
        // Like the real fetcher, keep one request in flight and wait for the log between fetches.
        let busy = !node.tasks.is_empty()
            || self.fetches.iter().any(|fetch| fetch.from == id)
            || self.responses.iter().any(|response| response.to == id);
        if role == Role::Leader || busy || self.paused == Some(id) {
            return;
        }
        self.fetches.push(Fetch {
            from: id,
            to: node.machine.leader(),
            epoch,
            offset: offset(node.log.len()),
            last_epoch: node.log.last().map(|(epoch, _)| *epoch),
        });
    }

    /// Delivers a fetch request to the leader.
    fn serve(&mut self, which: usize) {
        let Some(fetch) = pick(&mut self.fetches, which) else {
            return;
        };
        let node = &mut self.nodes[fetch.to.0 as usize];
        let request = FollowerFetch {
            follower: fetch.from,
            broker_epoch: 1,
            current_epoch: Some(fetch.epoch),
            offset: fetch.offset,
            log_start: Offset(0),
            may_join: true,
        };
        if node.machine.check_follower(&request).is_err() {
            return;
        }
        let known = fetch.last_epoch.map(|epoch| (epoch, node.end_of(epoch)));
        let diverging = match known {
            None => None,
            Some((epoch, Some(found))) => diverging_epoch(epoch, fetch.offset, found),
            Some((_, None)) => return,
        };
        let mut effects = Vec::new();
        let mut records = Vec::new();
        if diverging.is_none() {
            let from = place(fetch.offset);
            let end = place(node.machine.log_end_offset()).min(node.log.len());
            assert!(
                from <= node.log.len(),
                "a follower is ahead and does not diverge"
            );
            records = node.log[from..end.max(from).min(from + 2)].to_vec();
            let machine = &mut node.machine;
            machine.handle_follower_fetched(&request, self.now, &mut effects);
        }
        self.responses.push(Response {
            to: fetch.from,
            epoch: fetch.epoch,
            diverging,
            records,
            high_watermark: node.machine.high_watermark(),
        });
        self.apply_effects(fetch.to, effects);
    }

    /// Delivers a fetch response to the follower.
    fn follow(&mut self, which: usize) {
        let Some(response) = pick(&mut self.responses, which) else {
            return;
        };
        let node = &mut self.nodes[response.to.0 as usize];
        let epoch = response.epoch;
        let mut effects = Vec::new();
        if let Some(leader) = response.diverging {
            let to = truncation_offset(leader, node.end_of(leader.0), offset(node.log.len()));
            node.tasks.push_back(Task::Truncate(epoch, to));
        } else {
            let machine = &mut node.machine;
            let high_watermark = response.high_watermark;
            machine.handle_leader_offsets(epoch, high_watermark, Offset(0), &mut effects);
            node.tasks
                .push_back(Task::Replicate(epoch, response.records));
        }
        self.apply_effects(response.to, effects);
    }

    /// Applies the controller's next decision on a node.
    fn apply_decision(&mut self, id: BrokerId) {
        let node = &mut self.nodes[id.0 as usize];
        let Some(decision) = self.decisions.get(node.applied) else {
            return;
        };
        node.applied += 1;
        let before = node.machine.leadership();
        let mut effects = Vec::new();
        node.machine
            .handle_assignment(decision.clone(), self.now, &mut effects);
        let role = node.machine.leadership();
        if role != before {
            node.tasks.push_back(Task::Role(role));
        }
        self.apply_effects(id, effects);
    }

    /// Elects an ISR member. If the previous leader `failed`, it is removed from the ISR.
    fn elect(&mut self, leader: BrokerId, failed: bool) {
        let mut decision = self.current_assignment().clone();
        if decision.isr.contains(&leader) {
            let before = decision.leader;
            decision
                .isr
                .retain(|replica| !failed || *replica != before || *replica == leader);
            decision.leader = leader;
            decision.leader_epoch.0 += 1;
            decision.partition_epoch += 1;
            self.decisions.push(decision);
        }
    }

    /// Lets the controller accept or reject an ISR change request.
    fn decide(&mut self, which: usize) {
        let Some((id, change)) = pick(&mut self.isr_requests, which) else {
            return;
        };
        let mut decision = self.current_assignment().clone();
        if decision.partition_epoch != change.partition_epoch {
            // The leader will receive the current assignment, which may be this very change.
            return;
        }
        if which.is_multiple_of(5) {
            let mut effects = Vec::new();
            let machine = &mut self.nodes[id.0 as usize].machine;
            machine.handle_isr_refused(change.partition_epoch, self.now, &mut effects);
            return self.apply_effects(id, effects);
        }
        assert_eq!(decision.leader, id);
        decision.partition_epoch += 1;
        decision.isr = change.isr.iter().map(|(id, _)| *id).collect();
        self.decisions.push(decision);
        if which % 5 == 1 {
            // The response is lost, and the leader retries.
            self.isr_requests.push((id, change));
        }
    }

    fn wait(&mut self, time: Duration, id: BrokerId) {
        self.now = self.now + time;
        let mut effects = Vec::new();
        let machine = &mut self.nodes[id.0 as usize].machine;
        if machine.next_timeout().is_some_and(|at| at <= self.now) {
            machine.handle_timeout(self.now, &mut effects);
        }
        self.apply_effects(id, effects);
    }

    fn apply_effects(&mut self, id: BrokerId, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::AlterIsr(change) => self.isr_requests.push((id, *change)),
                Effect::Respond(ticket, outcome) => {
                    let written = self.waiting.remove(&ticket);
                    if let (WriteOutcome::Done, Some((at, record))) = (outcome, written) {
                        self.check_acknowledged(at, record);
                    }
                }
                Effect::Committed(_) | Effect::MoveLogStart(_) => {}
            }
        }
    }

    /// Checks that every ISR member has an acknowledged record.
    fn check_acknowledged(&self, at: Offset, record: Record) {
        for replica in &self.current_assignment().isr {
            let found = self.nodes[replica.0 as usize].log.get(place(at));
            assert_eq!(
                found,
                Some(&record),
                "{replica} lacks the record acknowledged at {at}"
            );
        }
    }

    fn check(&mut self) {
        let mut leaders = BTreeMap::new();
        for (id, node) in NODES.iter().zip(&mut self.nodes) {
            let leadership = node.machine.leadership();
            let committed = node.machine.high_watermark();
            if node.before.0 == leadership {
                assert!(
                    node.before.1 <= committed,
                    "the high watermark of {id} moved back"
                );
            }
            node.before = (leadership, committed);
            let Leadership { role, epoch } = leadership;
            if role == Role::Leader {
                assert_eq!(leaders.insert(epoch, id), None, "two leaders in {epoch:?}");
            }
            let high_watermark = place(committed);
            assert!(
                high_watermark <= node.log.len(),
                "the high watermark of {id} is beyond its log end"
            );
            let both = high_watermark.min(self.committed.len());
            assert_eq!(
                node.log[..both],
                self.committed[..both],
                "the committed records of {id} diverge"
            );
            if high_watermark > both {
                self.committed.extend(&node.log[both..high_watermark]);
            }
        }
        for replica in &self.current_assignment().isr {
            let log = &self.nodes[replica.0 as usize].log;
            let common = log.iter().zip(&self.committed).take_while(|(a, b)| a == b);
            assert_eq!(
                common.count(),
                self.committed.len(),
                "{replica} is in the ISR but lacks committed records"
            );
        }
    }

    /// Runs without faults, then checks that the logs are equal and all replicas are in the ISR.
    fn heal(&mut self) {
        self.paused = None;
        for _ in 0..400 {
            for id in NODES {
                while self.nodes[id.0 as usize].applied < self.decisions.len() {
                    self.apply_decision(id);
                }
                while !self.nodes[id.0 as usize].tasks.is_empty() {
                    self.run_log_task(id);
                }
                self.fetch(id);
                self.wait(Duration::from_millis(10), id);
            }
            while !self.fetches.is_empty() {
                self.serve(0);
            }
            while !self.responses.is_empty() {
                self.follow(0);
            }
            while !self.isr_requests.is_empty() {
                self.decide(1);
            }
            self.check();
        }
        let first = &self.nodes[0];
        for node in &self.nodes {
            assert_eq!(node.log, first.log);
            assert_eq!(place(node.machine.high_watermark()), node.log.len());
        }
        assert_eq!(self.current_assignment().isr.len(), NODES.len());
        assert!(self.waiting.is_empty(), "a write was never acknowledged");
    }
}

fn pick<T>(list: &mut Vec<T>, which: usize) -> Option<T> {
    (!list.is_empty()).then(|| list.swap_remove(which % list.len()))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    /// The high watermark is monotonic and never passes the log end of an ISR member, the logs are
    /// equal up to it, no epoch has two leaders, and every ISR member has each acknowledged record.
    #[test]
    fn committed_records_are_never_lost(
        min_insync_replicas in 1usize..3,
        steps in prop::collection::vec((0u8..57, 0usize..60), 1..500),
    ) {
        let mut cluster = Cluster::new(min_insync_replicas);
        for (kind, which) in steps {
            cluster.step(kind, which);
        }
        cluster.heal();
    }
}
