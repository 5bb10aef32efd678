package sink

import (
	"errors"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/feature/cdc"
)

func TestEveryFormatMarksAMissingPreviousVersion(t *testing.T) {
	c := config(api.SinkSpec{})
	for _, cut := range []bool{false, true} {
		e := &cdc.SinkEvent{FeedEvent: api.FeedEvent{Doc: api.Document{ID: "a", Body: doc.EmptyMap()}, Cut: cut}}
		cloud, cloudErr := cloudEvent(&c, e)
		debezium, debeziumErr := debeziumEvent(&c, e)
		if err := errors.Join(cloudErr, debeziumErr); err != nil {
			t.Fatal(err)
		}
		for _, text := range []string{string(cloud), string(debezium), parquetRow(&c, e).String()} {
			if strings.Contains(text, `"cut":true`) != cut {
				t.Errorf("cut is %t in %s", cut, text)
			}
		}
	}
}

func TestEventsDoNotEscapeHTML(t *testing.T) {
	c := config(api.SinkSpec{})
	e := change(t, "<a>", 1, `{"html":"<p>&</p>"}`)
	for _, encode := range []func(*cdc.SinkConfig, *cdc.SinkEvent) ([]byte, error){cloudEvent, debeziumEvent} {
		text, err := encode(&c, e)
		if err != nil || !strings.Contains(string(text), `"<p>&</p>"`) || strings.ContainsAny(string(text), "\\\n") {
			t.Errorf("%s, %v", text, err)
		}
	}
}
