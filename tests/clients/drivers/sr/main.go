// Tests franz-go's registry client. `sr URL administer SUBJECT` runs a subject's lifecycle and exits at the first
// unexpected result.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"reflect"
	"slices"

	"github.com/twmb/franz-go/pkg/sr"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func same(what string, found, wanted any) {
	if !reflect.DeepEqual(found, wanted) {
		log.Fatalf("%s: %v, not %v", what, found, wanted)
	}
}

// code returns the registry's error code, or 0.
func code[T any](_ T, err error) int {
	if refusal := (*sr.ResponseError)(nil); errors.As(err, &refusal) {
		return refusal.ErrorCode
	}
	return 0
}

func main() {
	ctx, subject := context.Background(), os.Args[3]
	client := must(sr.NewClient(sr.URLs(os.Args[1])))
	same("types", len(must(client.SupportedTypes(ctx))), 3)

	proto := func(body string, references ...sr.SchemaReference) sr.Schema {
		return sr.Schema{Type: sr.TypeProtobuf, Schema: `syntax = "proto3"; package franz; ` + body, References: references}
	}
	money := must(client.CreateSchema(ctx, subject+"/money.proto", proto("message Money { int32 cents = 1; }")))
	order := func(fields string) sr.Schema {
		uses := sr.SchemaReference{Name: "money.proto", Subject: money.Subject, Version: money.Version}
		return proto(`import "money.proto"; message Order { Money total = 1; `+fields+" }", uses)
	}
	first := must(client.CreateSchema(ctx, subject, order("")))
	second := must(client.CreateSchema(ctx, subject, order("string id = 2;")))
	same("versions", must(client.SubjectVersions(ctx, subject)), []int{1, 2})
	same("lookup", must(client.LookupSchema(ctx, subject, order(""))).ID, first.ID)
	same("latest", must(client.SchemaByVersion(ctx, subject, -1)).ID, second.ID)
	same("by id", must(client.SchemaByID(ctx, first.ID)).References, order("").References)
	same("text", must(client.SchemaTextByVersion(ctx, subject, 1)), first.Schema.Schema)
	same("subjects", must(client.SubjectsByID(ctx, first.ID)), []string{subject})
	same("users", len(must(client.SchemaReferences(ctx, money.Subject, 1))), 2)
	same("by prefix", len(must(client.AllSchemas(sr.WithParams(ctx, sr.SubjectPrefix(subject))))), 3)

	verdict := must(client.CheckCompatibility(sr.WithParams(ctx, sr.Verbose), subject, -1, order("int64 id = 2;")))
	same("a refusal has reasons", !verdict.Is && len(verdict.Messages) > 0, true)
	same("set level", client.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatFull}, subject)[0].Err, nil)
	same("level", client.Compatibility(ctx, subject)[0].Level, sr.CompatFull)
	same("reset level", client.ResetCompatibility(ctx, subject)[0].Err, nil)
	same("default level", client.Compatibility(sr.WithParams(ctx, sr.DefaultToGlobal), subject)[0].Level, sr.CompatBackward)

	imported := ":.franz:" + subject
	same("set mode", client.SetMode(ctx, sr.ModeImport, imported)[0].Err, nil)
	same("imported id", must(client.RegisterSchema(ctx, imported, sr.Schema{Schema: `"bytes"`}, 7000, 5)), 7000)
	same("imported version", must(client.SubjectVersions(ctx, imported)), []int{5})
	same("contexts", slices.Contains(must(client.Contexts(ctx)), ".franz"), true)

	same("in use", code(client.DeleteSubject(ctx, money.Subject, sr.SoftDelete)), 42206)
	same("soft", must(client.DeleteSubject(ctx, subject, sr.SoftDelete)), []int{1, 2})
	same("hidden", code(client.SubjectVersions(ctx, subject)), 40401)
	same("shown", must(client.SubjectVersions(sr.WithParams(ctx, sr.ShowDeleted), subject)), []int{1, 2})
	must(client.DeleteSubject(ctx, subject, sr.HardDelete))
	same("gone", code(client.SchemaByID(ctx, first.ID)), 40403)
	fmt.Println(`"done"`)
}
