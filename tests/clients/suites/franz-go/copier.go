package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// copyUntilKilled copies a topic, committing each poll and its offsets in one transaction.
func copyUntilKilled(from, to string) {
	for {
		fmt.Fprintln(os.Stderr, "restarting after error:", copyUntilError(context.Background(), from, to))
		time.Sleep(100 * time.Millisecond)
	}
}

// copyUntilError starts at the committed offsets. They are unavailable while a transaction with newer offsets is open. A killed
// copier's transaction stays open until it times out: its successor's first transaction would abort it, but only begins after
// the offsets have been fetched.
func copyUntilError(ctx context.Context, from, to string) error {
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(strings.Split(os.Getenv("BROKERS"), ",")...),
		kgo.TransactionalID(to), kgo.ConsumerGroup(to), kgo.ConsumeTopics(from), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.TransactionTimeout(3*time.Second), kgo.SessionTimeout(3*time.Second), kgo.HeartbeatInterval(500*time.Millisecond))
	if err != nil {
		return err
	}
	defer session.Close()
	for {
		fetches := session.PollRecords(ctx, 100)
		if fetches.NumRecords() == 0 {
			continue
		}
		if err := session.Begin(); err != nil {
			return err
		}
		promise := kgo.AbortingFirstErrPromise(session.Client())
		fetches.EachRecord(func(record *kgo.Record) {
			copied := &kgo.Record{Topic: to, Partition: record.Partition, Key: record.Key, Value: record.Value}
			session.Produce(ctx, copied, promise.Promise())
		})
		// The records of an aborted transaction are consumed again.
		if _, err := session.End(ctx, promise.Err() == nil); err != nil {
			return err
		}
	}
}
