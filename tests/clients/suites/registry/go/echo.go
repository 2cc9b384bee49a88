package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log"

	"github.com/linkedin/goavro/v2"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	_ "google.golang.org/protobuf/types/known/durationpb"
	_ "google.golang.org/protobuf/types/known/structpb"
	_ "google.golang.org/protobuf/types/known/timestamppb"
	_ "google.golang.org/protobuf/types/known/wrapperspb"
)

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

// Deserializes and serializes the records of generated.py.
func echo(url string) {
	client := must(sr.NewClient(sr.URLs(url)))
	ctx := sr.WithParams(context.Background(), sr.Format("serialized"))
	var header sr.ConfluentHeader
	var format, topic string
	var record []byte
	for {
		if count, _ := fmt.Scanf("%s %s %x\n", &format, &topic, &record); count == 0 {
			return
		}
		id, payload, err := header.DecodeID(record)
		check(err)
		schema := must(client.SchemaByID(ctx, id)).Schema
		var indexes []int
		switch format {
		case "avro":
			codec := must(goavro.NewCodec(schema))
			value, rest, err := codec.NativeFromBinary(payload)
			check(err)
			expect("no further bytes", len(rest) == 0)
			payload = must(codec.BinaryFromNative(nil, value))
		case "json":
			var value any
			check(json.Unmarshal(payload, &value))
			payload = must(json.Marshal(value))
		case "protobuf":
			indexes, payload, err = header.DecodeIndex(payload, 1)
			check(err)
			var file descriptorpb.FileDescriptorProto
			check(proto.Unmarshal(must(base64.StdEncoding.DecodeString(schema)), &file))
			message := dynamicpb.NewMessage(must(protodesc.NewFile(&file, protoregistry.GlobalFiles)).Messages().Get(indexes[0]))
			check(proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(payload, message))
			payload = must(proto.Marshal(message))
		}
		fmt.Printf("%x%x\n", must(header.AppendEncode(nil, id, indexes)), payload)
	}
}
