// Registers, checks and deletes a schema with franz-go, through two registry addresses.
package main

import (
	"context"
	"errors"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/sr"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func expect(what string, holds bool) {
	if !holds {
		log.Fatal("expected ", what)
	}
}

func hasCode(err error, code int) bool {
	var response *sr.ResponseError
	return errors.As(err, &response) && response.ErrorCode == code
}

func main() {
	if os.Args[1] == "echo" {
		echo(os.Args[2])
		return
	}
	const subject = "go/letters-value"
	ctx := context.Background()
	writer := must(sr.NewClient(sr.URLs(os.Args[1])))
	reader := must(sr.NewClient(sr.URLs(os.Args[2])))
	first := sr.Schema{Type: sr.TypeProtobuf, Schema: `syntax = "proto3"; message Card { string to = 1; }`}
	second := sr.Schema{Type: sr.TypeProtobuf, Schema: `syntax = "proto3"; message Card { int32 to = 1; }`}
	created := must(writer.CreateSchema(ctx, subject, first))
	expect("the type", must(reader.SchemaByID(ctx, created.ID)).Type == sr.TypeProtobuf)
	expect("the same id", must(reader.LookupSchema(ctx, subject, first)).ID == created.ID)
	expect("an incompatibility", !must(reader.CheckCompatibility(ctx, subject, -1, second)).Is)
	_, err := writer.CreateSchema(ctx, subject, second)
	expect("a conflict", hasCode(err, 409))
	expect("a new level", writer.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatNone}, subject)[0].Err == nil)
	expect("version 2", must(reader.CreateSchema(ctx, subject, second)).Version == 2)
	must(writer.DeleteSubject(ctx, subject, sr.SoftDelete))
	must(writer.DeleteSubject(ctx, subject, sr.HardDelete))
	_, err = reader.Schemas(ctx, subject)
	expect("no subject", hasCode(err, 40401))
}
