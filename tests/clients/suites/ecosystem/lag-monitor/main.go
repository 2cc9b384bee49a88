// A stand-in for Burrow. Like Burrow, it uses sarama at protocol level 2.8.0, decodes __consumer_offsets itself, and exits if
// that topic is missing. It prints the groups as one line of JSON twice a second.
package main

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

const offsetsTopic = "__consumer_offsets"

type groupPartition struct {
	group, topic string
	partition    int32
}

type monitor struct {
	offsets map[groupPartition]int64
	// The client id of the member that owns each partition, by group. Only classic groups store it in a form that Burrow reads.
	owners map[string]map[groupPartition]string
}

// decoder reads the primitive types of Kafka's protocol. A record that it cannot decode ends the program.
type decoder struct {
	*bytes.Buffer
	flexible bool
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func (d decoder) int16() int16  { return int16(binary.BigEndian.Uint16(d.Next(2))) }
func (d decoder) int32() int32  { return int32(binary.BigEndian.Uint32(d.Next(4))) }
func (d decoder) int64() int64  { return int64(binary.BigEndian.Uint64(d.Next(8))) }
func (d decoder) bytes() []byte { return d.Next(max(int(d.int32()), 0)) }

func (d decoder) string() string {
	if d.flexible {
		return string(d.Next(max(int(must(binary.ReadUvarint(d)))-1, 0)))
	}
	return string(d.Next(max(int(d.int16()), 0)))
}

// apply decodes offset commits (key versions 0 and 1) and classic groups (2). Other keys belong to newer group types.
func (m *monitor) apply(message *sarama.ConsumerMessage) {
	key := decoder{Buffer: bytes.NewBuffer(message.Key)}
	value := decoder{Buffer: bytes.NewBuffer(message.Value)}
	switch key.int16() {
	case 0, 1:
		partition := groupPartition{key.string(), key.string(), key.int32()}
		if message.Value == nil {
			delete(m.offsets, partition)
		} else {
			m.offsets[partition] = decodeOffset(value)
		}
	case 2:
		group := key.string()
		if message.Value == nil {
			delete(m.owners, group)
		} else {
			m.owners[group] = decodeOwners(group, value)
		}
	}
}

func decodeOffset(value decoder) int64 {
	version := value.int16()
	if version < 0 || version == 2 || version > 4 {
		log.Fatalf("Burrow cannot read an offset value of version %d", version)
	}
	value.flexible = version == 4
	offset := value.int64()
	if version >= 3 {
		value.int32() // leader epoch
	}
	value.string() // metadata
	if age := time.Since(time.UnixMilli(value.int64())); age.Abs() > time.Hour {
		log.Fatalf("the commit timestamp is %v old", age)
	}
	return offset
}

func decodeOwners(group string, value decoder) map[groupPartition]string {
	version := value.int16()
	if version < 0 || version > 3 {
		log.Fatalf("Burrow cannot read a group value of version %d", version)
	}
	value.string() // protocol type
	value.int32()  // generation
	value.string() // protocol
	value.string() // leader
	if version >= 2 {
		value.int64() // state timestamp
	}
	owners := map[groupPartition]string{}
	for range value.int32() {
		value.string() // member id
		if version >= 3 {
			value.string() // instance id
		}
		clientID := value.string()
		value.string() // client host
		if version >= 1 {
			value.int32() // rebalance timeout
		}
		value.int32() // session timeout
		value.bytes() // subscription
		assignment := decoder{Buffer: bytes.NewBuffer(value.bytes())}
		if assignment.Len() == 0 {
			continue
		}
		assignment.int16() // version
		for range assignment.int32() {
			topic := assignment.string()
			for range assignment.int32() {
				owners[groupPartition{group, topic, assignment.int32()}] = clientID
			}
		}
	}
	return owners
}

// report prints the offset, lag and owner of each group's partitions. It prints nothing while a leader is unavailable.
func (m *monitor) report(client sarama.Client) {
	rows := map[string][]any{}
	for key, offset := range m.offsets {
		end, err := client.GetOffset(key.topic, key.partition, sarama.OffsetNewest)
		if err != nil {
			return
		}
		rows[fmt.Sprintf("%s %s-%d", key.group, key.topic, key.partition)] = []any{offset, end - offset, m.owners[key.group][key]}
	}
	fmt.Println(string(must(json.Marshal(rows))))
}

func main() {
	config := sarama.NewConfig()
	config.Version = sarama.V2_8_0_0
	client := must(sarama.NewClient(strings.Split(os.Getenv("BROKERS"), ","), config))
	consumer := must(sarama.NewConsumerFromClient(client))
	messages := make(chan *sarama.ConsumerMessage)
	for _, partition := range must(client.Partitions(offsetsTopic)) {
		stream := must(consumer.ConsumePartition(offsetsTopic, partition, sarama.OffsetOldest))
		go func() {
			for message := range stream.Messages() {
				messages <- message
			}
			log.Fatalf("the consumer of partition %d has stopped", partition)
		}()
	}
	state := monitor{map[groupPartition]int64{}, map[string]map[groupPartition]string{}}
	reports := time.Tick(500 * time.Millisecond)
	for {
		select {
		case message := <-messages:
			state.apply(message)
		case <-reports:
			state.report(client)
		}
	}
}
