//! The transactional methods of [`Producer`], which write records and offsets atomically. They
//! require `transactional.id` and are named as in Java.
//!
//! `commit_transaction` succeeds only after the coordinator has durably decided to commit.

use std::sync::MutexGuard;

use super::actor::{Command, Task};
use super::queue::Identity;
use super::transactions::coordinator::{Ending, TwoPhases};
use super::transactions::{PreparedTxnState, Protocol, Transaction, Transactions};
use super::{Producer, lock};
use crate::cluster::Cluster;
use crate::{ClientError, ConsumerGroupMetadata, OffsetAndMetadata};
use milena_wire::model::TopicPartition;

impl Producer {
    /// Fences earlier producers with the same `transactional.id` and aborts their open transaction.
    /// Must be called before any other method.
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
    /// Fails if the coordinator rejects the request or is not reached within `max.block.ms`. The
    /// call can be retried.
    pub async fn init_transactions(&self) -> Result<(), ClientError> {
        self.initialise(false).await
    }

    /// Like [`init_transactions`](Producer::init_transactions), but keeps an open transaction for
    /// [`complete_transaction`](Producer::complete_transaction), which must be called next.
    /// Requires `transaction.two.phase.commit.enable`.
    ///
    /// # Errors
    /// The same as for [`init_transactions`](Producer::init_transactions).
    pub async fn init_transactions_keeping_prepared(&self) -> Result<(), ClientError> {
        self.in_two_phases()?;
        self.initialise(true).await
    }

    async fn initialise(&self, keeps: bool) -> Result<(), ClientError> {
        let transactions = self.transactions()?;
        transaction(transactions).may_initialise()?;
        let coordinator = transactions.coordinator.clone();
        let phases = transactions.is_in_two_phases.then_some(TwoPhases { keeps });
        let begun = self
            .run(async move |cluster| {
                coordinator
                    .initialise(&cluster, Identity::NONE, phases)
                    .await
            })
            .await?;
        self.begin_epoch(begun.identity, begun.protocol).await?;
        let mut state = transaction(transactions);
        let kept = begun.kept.map(PreparedTxnState);
        state.initialised(begun.identity, begun.protocol, kept);
        self.refuse(&state);
        Ok(())
    }

    /// Begins a transaction, which includes all records sent until it is committed or aborted.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if a transaction is already open or the producer is not
    /// initialized.
    pub fn begin_transaction(&self) -> Result<(), ClientError> {
        let mut state = transaction(self.transactions()?);
        state.begin()?;
        // Earlier failures do not belong to this transaction.
        drop(self.0.accumulator.take_lost());
        self.refuse(&state);
        Ok(())
    }

    /// Commits the offsets of consumed records as part of the transaction. `group` comes from
    /// [`Consumer::group_metadata`](crate::Consumer::group_metadata), or from
    /// `ConsumerGroupMetadata::new` for a non-member.
    ///
    /// # Errors
    /// Returns [`ClientError::MustAbort`] if the partitions have been reassigned to another member.
    /// Any other non-retriable error also requires an abort.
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
        let coordinator = transactions.coordinator.clone();
        let group = group.clone();
        let committed = self
            .run(async move |cluster| {
                coordinator
                    .commit_offsets(&cluster, producer, offsets, group)
                    .await
            })
            .await;
        self.note(transactions, committed)
    }

    /// Flushes the transaction's records and commits it.
    ///
    /// # Errors
    /// Returns [`ClientError::MustAbort`] if a record failed or the transaction exceeded
    /// `transaction.timeout.ms`. After [`ClientError::Undecided`] or a
    /// [retriable](ClientError::is_retriable) error, call this method again until it returns a
    /// definite result.
    pub async fn commit_transaction(&self) -> Result<(), ClientError> {
        self.end(true).await
    }

    /// Aborts the transaction, discarding its records and offsets.
    ///
    /// # Errors
    /// Fails if the coordinator is not reached within `max.block.ms`. The call can be retried.
    pub async fn abort_transaction(&self) -> Result<(), ClientError> {
        self.end(false).await
    }

    async fn end(&self, committed: bool) -> Result<(), ClientError> {
        let transactions = self.transactions()?;
        self.finish_records(transactions, committed).await?;
        let (is_sent, ending) = {
            let mut state = transaction(transactions);
            let ending = Ending {
                producer: state.identity,
                protocol: state.protocol,
                // An empty transaction can only be aborted.
                committed: committed && state.is_known,
                is_repeated: state.is_end_txn_sent(),
            };
            (state.begin_end_txn()?, ending)
        };
        let next = if is_sent {
            let coordinator = transactions.coordinator.clone();
            self.run(async move |cluster| coordinator.end(&cluster, ending).await)
                .await
        } else {
            Ok(ending.producer)
        };
        let next = self.note(transactions, next)?;
        self.begin_epoch(next, ending.protocol).await?;
        // Records discarded by an abort must not fail the next flush.
        drop(self.0.accumulator.take_failure());
        let mut state = transaction(transactions);
        state.ended(next);
        self.refuse(&state);
        Ok(())
    }

    /// Stops accepting records and waits until all accepted ones have an outcome.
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
            return self.execute(Command::Abandon).await;
        }
        self.execute(Command::Flush).await?;
        if let Some(error) = self.0.accumulator.take_lost() {
            let mut state = transaction(transactions);
            state.lost(&error);
            self.refuse(&state);
        }
        Ok(())
    }

    /// Passes a failure to the state machine, which may then require an abort.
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

    /// Makes the accumulator accept records only while a transaction is open.
    fn refuse(&self, state: &Transaction) {
        self.0.accumulator.refuse(state.refusal());
    }

    /// Sets the identity for subsequent batches.
    async fn begin_epoch(&self, identity: Identity, protocol: Protocol) -> Result<(), ClientError> {
        self.execute(|reply| Command::SetIdentity(identity, protocol, reply))
            .await
    }

    /// Runs an operation with the producer's connections, on the client thread.
    async fn run<T, F>(
        &self,
        begin: impl FnOnce(Cluster) -> F + Send + 'static,
    ) -> Result<T, ClientError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + 'static,
    {
        let task = |reply: tokio::sync::oneshot::Sender<_>| {
            let task: Task = Box::new(move |cluster| {
                Box::pin(async move {
                    // A caller that stopped waiting repeats the call.
                    let _ = reply.send(begin(cluster).await);
                })
            });
            Command::Run(task)
        };
        self.execute(task).await?
    }
}

/// Two-phase commit, in which the application's own database decides the outcome.
impl Producer {
    /// Flushes the transaction's records and stops accepting more. From then on, only the
    /// application ends the transaction.
    ///
    /// Store the returned state in your database, atomically with the related data, and then call
    /// [`commit_transaction`](Producer::commit_transaction). After a crash, recover with
    /// [`init_transactions_keeping_prepared`](Producer::init_transactions_keeping_prepared) and
    /// [`complete_transaction`](Producer::complete_transaction). Requires
    /// `transaction.two.phase.commit.enable` on both the producer and the brokers.
    ///
    /// # Errors
    /// The same as for [`commit_transaction`](Producer::commit_transaction).
    pub async fn prepare_transaction(&self) -> Result<PreparedTxnState, ClientError> {
        let transactions = self.in_two_phases()?;
        self.finish_records(transactions, true).await?;
        let mut state = transaction(transactions);
        let prepared = state.prepare()?;
        self.refuse(&state);
        Ok(prepared)
    }

    /// Completes a transaction that an earlier producer prepared: commits it if `stored` identifies
    /// it, and aborts it otherwise. Does nothing if there is no prepared transaction.
    ///
    /// # Errors
    /// The same as for [`commit_transaction`](Producer::commit_transaction).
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
        let needed = "two-phase commit requires transaction.two.phase.commit.enable=true";
        if transactions.is_in_two_phases {
            Ok(transactions)
        } else {
            Err(ClientError::Invalid(needed.to_owned()))
        }
    }
}

fn transaction(transactions: &Transactions) -> MutexGuard<'_, Transaction> {
    lock(&transactions.state)
}
