// Prints the messages of a topic as a member of the group "kafka-go", and commits each, until it is terminated.
// Arguments: the bootstrap servers and the topic.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/segmentio/kafka-go"
)

func main() {
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: strings.Split(os.Args[1], ","),
		Topic:   os.Args[2],
		GroupID: "kafka-go",
		MaxWait: 200 * time.Millisecond,
		// A rebalance would deliver uncommitted messages again.
		SessionTimeout: 5 * time.Minute,
	})
	for running.Err() == nil {
		message, err := reader.FetchMessage(running)
		if err != nil {
			continue
		}
		for reader.CommitMessages(context.Background(), message) != nil {
			time.Sleep(200 * time.Millisecond)
		}
		fmt.Printf("message %d %d %q\n", message.Partition, message.Offset, message.Value)
	}
	if err := reader.Close(); err != nil {
		log.Fatal(err)
	}
}
