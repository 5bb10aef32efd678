package infer

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

func TestForgetValues(t *testing.T) {
	var s Schema
	for i := range 40 {
		raw, err := doc.Form2.FromJSON(fmt.Appendf(nil, `{"status":"secret","pay":[7777],"address":{"line1":"secret","höhe":7777},
			"votes":{"secret%c":{"up":7777}},"secret@example.com":1,"days":{"secret 2024-01-31":1,"total":"secret"}}`, 'a'+i%3))
		if err != nil {
			t.Fatal(err)
		}
		s.Add(raw)
	}
	if before := s.JSONSchema().String(); !strings.Contains(before, `"enum":["secret"]`) || !strings.Contains(before, `"secreta"`) {
		t.Fatalf("the schema has no values to forget: %s", before)
	}
	s.ForgetValues()
	after := s.JSONSchema().String()
	if strings.Contains(after, "secret") || strings.Contains(after, "7777") {
		t.Errorf("a value remains: %s", after)
	}
	for _, name := range []string{"status", "pay", "line1", "höhe", "votes", "up", "total"} {
		if !strings.Contains(after, `"`+name+`":{`) {
			t.Errorf("the field %s is gone: %s", name, after)
		}
	}
}
