package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// shareUntilKilled is the franz-go worker of share_support.py, which describes its output.
func shareUntilKilled(group, topic string) {
	// By partition: whether all acknowledgements since the latest poll succeeded.
	var stored sync.Map
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(os.Getenv("BROKERS"), ",")...), kgo.ShareGroup(group),
		kgo.ConsumeTopics(topic), kgo.ShareMaxRecords(20), kgo.ShareMaxRecordsStrict(),
		kgo.FetchMaxWait(200*time.Millisecond), kgo.MetadataMinAge(200*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			for _, result := range results {
				if result.Err != nil {
					stored.Store(result.Partition, false)
				} else {
					stored.LoadOrStore(result.Partition, true)
				}
			}
		}))
	if err != nil {
		panic(err)
	}
	ctx := context.Background()
	for {
		fetches := client.PollFetches(ctx)
		fetches.EachError(func(_ string, _ int32, err error) { fmt.Println("error", err) })
		stored.Clear()
		var accepted []*kgo.Record
		for _, record := range fetches.Records() {
			if acknowledge(ctx, client, record) == kgo.AckAccept {
				accepted = append(accepted, record)
			}
		}
		if client.FlushAcks(ctx) != nil {
			continue
		}
		for _, record := range accepted {
			if isStored, _ := stored.Load(record.Partition); isStored == true {
				reportShared("confirmed", record)
			}
		}
	}
}

func acknowledge(ctx context.Context, client *kgo.Client, record *kgo.Record) kgo.AckStatus {
	event, status := "accept", kgo.AckAccept
	switch value := string(record.Value); {
	case value == "reject":
		event, status = "reject", kgo.AckReject
	case value == "poison" || value == "retry" && record.DeliveryCount() == 1:
		event, status = "release", kgo.AckRelease
	case value == "query":
		if _, err := os.Stat("outage"); err == nil {
			event, status = "release", kgo.AckRelease
		}
	case value == "timed":
		fmt.Println("late", time.Now().UnixMilli()-record.Timestamp.UnixMilli())
	case value == "slow":
		reportShared("renew", record)
		record.Ack(kgo.AckRenew)
		if err := client.FlushAcks(ctx); err != nil {
			fmt.Println("error", err)
		}
	}
	reportShared(event, record)
	record.Ack(status)
	return status
}

func reportShared(event string, record *kgo.Record) {
	fmt.Println(event, record.Partition, record.Offset, record.DeliveryCount())
}
