//! Transactions: records in several partitions and a group's offsets, all or nothing.
//!
//! The methods of [`Producer`] that need `transactional.id`, with Java's names. [`state`] decides what may
//! follow what, [`coordinator`] asks the brokers. Invariant: `commit_transaction` says it worked only when
//! the coordinator has decided so for good.

mod coordinator;
mod state;

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, Mutex, MutexGuard};

use self::coordinator::{Coordinator, Ending, TwoPhases};
pub(super) use self::state::{Protocol, Transaction};
use super::actor::{Order, ProducerActor, Task};
use super::queue::Identity;
use super::settings::ProducerSettings;
use super::{Producer, lock};
use crate::cluster::Cluster;
use crate::{ClientError, ConsumerGroupMetadata, OffsetAndMetadata};
use milena_wire::model::{ProducerEpoch, ProducerId, TopicPartition};

/// What a transactional producer has besides the others.
pub(super) struct Transactions {
    pub(super) state: Mutex<Transaction>,
    coordinator: Coordinator,
    is_in_two_phases: bool,
}

impl Transactions {
    pub(super) fn new(settings: &ProducerSettings) -> Option<Transactions> {
        let id = Arc::clone(settings.transactional_id.as_ref()?);
        Some(Transactions {
            state: Mutex::new(Transaction::new()),
            coordinator: Coordinator {
                id,
                timeout_ms: settings.transaction_timeout_ms,
                max_block: settings.max_block,
                known: Arc::default(),
            },
            is_in_two_phases: settings.is_in_two_phases,
        })
    }
}

/// By which a transaction is known that was prepared, as text for the program's own store (KIP-939).
///
/// ```
/// use milena::client::PreparedTxnState;
///
/// let prepared: PreparedTxnState = "4000:7".parse().expect("as it was written");
/// assert_eq!(prepared.to_string(), "4000:7");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PreparedTxnState(Identity);

impl fmt::Display for PreparedTxnState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.0.id, self.0.epoch.0)
    }
}

impl FromStr for PreparedTxnState {
    type Err = ClientError;

    fn from_str(text: &str) -> Result<PreparedTxnState, ClientError> {
        let parts = text.split_once(':');
        let parsed = parts.and_then(|(id, epoch)| {
            let (id, epoch) = (
                ProducerId(id.parse().ok()?),
                ProducerEpoch(epoch.parse().ok()?),
            );
            Some(PreparedTxnState(Identity { id, epoch }))
        });
        let wrong = || ClientError::Invalid(format!("`{text}` is no prepared transaction"));
        parsed.ok_or_else(wrong)
    }
}

impl Producer {
    /// Takes the `transactional.id` over: whoever had it is fenced, and what it left open is aborted. Comes
    /// before everything else.
    ///
    /// ```
    /// # use milena::broker::{Broker, Environment};
    /// # use milena::config::ServerConfig;
    /// use milena::client::{ConsumerGroupMetadata, OffsetAndMetadata};
    /// use milena::model::{Offset, TopicPartition};
    ///
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
    /// # broker.create_topic("letters", 1, &[]).await?;
    /// let producer = broker.client(&[])?.producer(&[("transactional.id", "post-office")])?;
    /// producer.init_transactions().await?;
    ///
    /// producer.begin_transaction()?;
    /// drop(producer.send("answers", "dear F."));
    /// drop(producer.send("copies", "dear F."));
    /// let read = (TopicPartition::new("letters", 0), OffsetAndMetadata::from(Offset(1)));
    /// let group = ConsumerGroupMetadata::new("readers");
    /// producer.send_offsets_to_transaction([read], &group).await?;
    /// producer.commit_transaction().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When no coordinator can be reached in `max.block.ms`, or it refuses. It may be called again.
    pub async fn init_transactions(&self) -> Result<(), ClientError> {
        self.initialise(false).await
    }

    /// As [`init_transactions`](Producer::init_transactions), but what was left open is kept for
    /// [`complete_transaction`](Producer::complete_transaction), which comes next. Needs
    /// `transaction.two.phase.commit.enable`.
    ///
    /// # Errors
    /// As [`init_transactions`](Producer::init_transactions).
    pub async fn init_transactions_keeping_prepared(&self) -> Result<(), ClientError> {
        self.in_two_phases()?;
        self.initialise(true).await
    }

    async fn initialise(&self, keeps: bool) -> Result<(), ClientError> {
        let transactions = self.transactions()?;
        transaction(transactions).may_initialise()?;
        let coordinator = transactions.coordinator.clone();
        let phases = transactions.is_in_two_phases.then_some(TwoPhases { keeps });
        let begun = self.run(async move |cluster| {
            coordinator
                .initialise(&cluster, Identity::NONE, phases)
                .await
        });
        let begun = begun.await?;
        self.go_on_as(begun.identity, begun.protocol).await?;
        let mut state = transaction(transactions);
        let kept = begun.kept.map(PreparedTxnState);
        state.initialised(begun.identity, begun.protocol, kept);
        self.refuse(&state);
        Ok(())
    }

    /// Begins a transaction: all records from now on belong to it.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if another is open or the producer is not initialised.
    pub fn begin_transaction(&self) -> Result<(), ClientError> {
        let mut state = transaction(self.transactions()?);
        state.begin()?;
        // What failed before belongs to no transaction any more.
        drop(self.0.accumulator.take_lost());
        self.refuse(&state);
        Ok(())
    }

    /// Commits a group's offsets with the transaction: those of the records it was made from. `group` is
    /// [`Consumer::group_metadata`](crate::Consumer::group_metadata), or `ConsumerGroupMetadata::new` for who is no member.
    ///
    /// # Errors
    /// [`ClientError::MustAbort`] if the group has another member for them by now, and for everything that
    /// does not pass by itself.
    pub async fn send_offsets_to_transaction(
        &self,
        offsets: impl IntoIterator<Item = (TopicPartition, OffsetAndMetadata)>,
        group: &ConsumerGroupMetadata,
    ) -> Result<(), ClientError> {
        let transactions = self.transactions()?;
        let offsets: Vec<_> = offsets.into_iter().collect();
        let producer = {
            let mut state = transaction(transactions);
            state.is_open()?;
            if offsets.is_empty() {
                return Ok(());
            }
            state.is_known = true;
            (state.identity, state.protocol)
        };
        let (coordinator, group) = (transactions.coordinator.clone(), group.clone());
        let committed = self.run(async move |cluster| {
            coordinator
                .commit_offsets(&cluster, producer, offsets, group)
                .await
        });
        let committed = committed.await;
        self.note(transactions, committed)
    }

    /// Waits until all records are stored and commits them, with the offsets.
    ///
    /// # Errors
    /// [`ClientError::MustAbort`] if a record failed or the transaction took longer than
    /// `transaction.timeout.ms`. After [`ClientError::Undecided`] and errors that are
    /// [retriable](ClientError::is_retriable) it is to be called again until it says how it was.
    pub async fn commit_transaction(&self) -> Result<(), ClientError> {
        self.end(true).await
    }

    /// Gives up the records of the transaction, and its offsets.
    ///
    /// # Errors
    /// When the coordinator cannot be reached in `max.block.ms`. It may be called again.
    pub async fn abort_transaction(&self) -> Result<(), ClientError> {
        self.end(false).await
    }

    async fn end(&self, committed: bool) -> Result<(), ClientError> {
        let transactions = self.transactions()?;
        self.finish_records(transactions, committed).await?;
        let (is_asked, ending) = {
            let mut state = transaction(transactions);
            let ending = Ending {
                producer: state.identity,
                protocol: state.protocol,
                // Nothing can only be aborted.
                committed: committed && state.is_known,
                is_repeated: state.is_end_asked(),
            };
            (state.ask_end()?, ending)
        };
        let next = match is_asked {
            false => Ok(ending.producer),
            true => {
                let coordinator = transactions.coordinator.clone();
                let ended = self.run(async move |cluster| coordinator.end(&cluster, ending).await);
                ended.await
            }
        };
        let next = self.note(transactions, next)?;
        self.go_on_as(next, ending.protocol).await?;
        // What was given up was meant to be.
        drop(self.0.accumulator.take_failure());
        let mut state = transaction(transactions);
        state.ended(next);
        self.refuse(&state);
        Ok(())
    }

    /// Takes no more records, and waits until those that came have an outcome.
    async fn finish_records(
        &self,
        transactions: &Transactions,
        committed: bool,
    ) -> Result<(), ClientError> {
        {
            let mut state = transaction(transactions);
            state.end(committed)?;
            self.refuse(&state);
        }
        if !committed {
            return self.ask(Order::Abandon).await;
        }
        self.ask(Order::Flush).await?;
        if let Some(error) = self.0.accumulator.take_lost() {
            let mut state = transaction(transactions);
            state.lost(&error);
            self.refuse(&state);
        }
        Ok(())
    }

    /// Notes a failure, which may mean that the transaction has to be aborted.
    fn note<T>(
        &self,
        transactions: &Transactions,
        result: Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        result.inspect_err(|error| {
            let mut state = transaction(transactions);
            state.failed(error);
            self.refuse(&state);
        })
    }

    fn transactions(&self) -> Result<&Transactions, ClientError> {
        let missing = || ClientError::Invalid("the producer has no transactional.id".to_owned());
        self.0.transactions.as_deref().ok_or_else(missing)
    }

    /// Records are taken while a transaction is open.
    fn refuse(&self, state: &Transaction) {
        self.0.accumulator.refuse(state.refusal());
    }

    /// From now on batches are those of this producer.
    async fn go_on_as(&self, identity: Identity, protocol: Protocol) -> Result<(), ClientError> {
        self.ask(|told| Order::GoOnAs(identity, protocol, told))
            .await
    }

    /// Does something with the producer's connections, on their thread.
    async fn run<T, F>(
        &self,
        begin: impl FnOnce(Cluster) -> F + Send + 'static,
    ) -> Result<T, ClientError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + 'static,
    {
        let task = |tell: tokio::sync::oneshot::Sender<_>| {
            let task: Task = Box::new(move |cluster| {
                Box::pin(async move {
                    // Who does not wait any more asks again.
                    let _ = tell.send(begin(cluster).await);
                })
            });
            Order::Run(task)
        };
        self.ask(task).await?
    }
}

/// Two phases: the program's own store decides.
impl Producer {
    /// Waits until all records are stored, and takes no more. Nothing but the program ends the transaction
    /// from now on: it writes what this gives into its own store, together with what belongs to the records,
    /// and then calls [`commit_transaction`](Producer::commit_transaction). After a crash
    /// [`init_transactions_keeping_prepared`](Producer::init_transactions_keeping_prepared) and
    /// [`complete_transaction`](Producer::complete_transaction) bring both together again. Needs
    /// `transaction.two.phase.commit.enable`, here and at the brokers.
    ///
    /// # Errors
    /// As [`commit_transaction`](Producer::commit_transaction).
    pub async fn prepare_transaction(&self) -> Result<PreparedTxnState, ClientError> {
        let transactions = self.in_two_phases()?;
        self.finish_records(transactions, true).await?;
        let mut state = transaction(transactions);
        let prepared = state.prepare()?;
        self.refuse(&state);
        Ok(prepared)
    }

    /// Ends what an earlier producer has left prepared: commits it if the program's store has it, aborts it
    /// if the store has another one or none. Does nothing if nothing was left.
    ///
    /// # Errors
    /// As [`commit_transaction`](Producer::commit_transaction).
    pub async fn complete_transaction(
        &self,
        stored: Option<PreparedTxnState>,
    ) -> Result<(), ClientError> {
        let prepared = transaction(self.in_two_phases()?).prepared();
        match prepared {
            None => Ok(()),
            Some(prepared) => self.end(stored == Some(prepared)).await,
        }
    }

    fn in_two_phases(&self) -> Result<&Transactions, ClientError> {
        let transactions = self.transactions()?;
        let needed = "it needs transaction.two.phase.commit.enable=true";
        match transactions.is_in_two_phases {
            true => Ok(transactions),
            false => Err(ClientError::Invalid(needed.to_owned())),
        }
    }
}

fn transaction(transactions: &Transactions) -> MutexGuard<'_, Transaction> {
    lock(&transactions.state)
}

/// What the actor does for transactions.
impl ProducerActor {
    /// Names partitions to the coordinator, as the older rules want it; once at a time.
    pub(super) fn add_partitions(
        &mut self,
        partitions: Vec<Arc<super::topic::Partition>>,
        ctx: &mut actix::Context<Self>,
    ) {
        use actix::prelude::*;
        let Some(transactions) = self.transactions.clone() else {
            return;
        };
        if partitions.is_empty() || std::mem::replace(&mut self.is_adding_partitions, true) {
            return;
        }
        let identity = {
            let mut state = transaction(&transactions);
            state.is_known = true;
            state.identity
        };
        let (coordinator, cluster) = (transactions.coordinator.clone(), self.cluster.clone());
        let names = partitions.iter();
        let names: Vec<_> = names.map(|it| (Arc::clone(&it.topic), it.index)).collect();
        let added = async move { coordinator.add_partitions(&cluster, identity, names).await };
        ctx.spawn(added.into_actor(self).map(move |added, actor, ctx| {
            actor.is_adding_partitions = false;
            match added {
                Ok(()) => actor.sender.added(&partitions),
                Err(error) => actor.sender.abandon(&error),
            }
            actor.run(ctx);
        }));
    }

    /// A record of a transaction has failed, and the transaction with it.
    pub(super) fn note_failure(&self, error: &ClientError) {
        self.accumulator.note_failure(error);
        if let Some(transactions) = &self.transactions {
            let mut state = transaction(transactions);
            state.failed(error);
            self.accumulator.refuse(state.refusal());
        }
    }
}
