package sink

import (
	"bytes"
	"encoding/json"
	"strconv"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/router/feature/cdc"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	formatCloudEvents = "cloudevents"
	formatDebezium    = "debezium"
	formatJSONLines   = "jsonl"
	formatParquet     = "parquet"

	cloudEventsType = "application/cloudevents+json"
)

// operation has the names of a kind of change in CloudEvents and in Debezium.
type operation struct{ eventType, debezium string }

func operationOf(c *cdc.SinkConfig, e *cdc.SinkEvent) operation {
	switch {
	case e.Snapshot:
		return operation{"idb.document.snapshot", "r"}
	case e.Doc.Deleted:
		return operation{"idb.document.deleted", "d"}
	case e.Inserts(c.Before):
		return operation{"idb.document.inserted", "c"}
	}
	return operation{"idb.document.updated", "u"}
}

func commitTime(e *cdc.SinkEvent) time.Time { return hlc.Timestamp(e.Time).Time().UTC() }

// withFields returns a document with its system fields. A deleted one has only those.
func withFields(d *api.Document) doc.Raw {
	if len(d.Body) == 0 {
		return doc.Form2.AppendDocument(nil, scan.MetaOf(d), doc.EmptyMap())
	}
	return doc.Form2.AppendDocument(nil, scan.MetaOf(d), d.Body)
}

func documentJSON(d *api.Document) json.RawMessage { return doc.Form2.AppendJSON(nil, withFields(d)) }

// beforeJSON returns the previous version, or nil.
func beforeJSON(e *cdc.SinkEvent) json.RawMessage {
	if len(e.Was.Body) == 0 {
		return nil
	}
	return documentJSON(&e.Was)
}

// marshal is json.Marshal without the escapes for HTML, which take six bytes for each <, > and &.
func marshal(v any) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return bytes.TrimSuffix(text.Bytes(), []byte("\n")), err
}

// cloudEvent returns an event in the JSON format of CloudEvents 1.0.
func cloudEvent(c *cdc.SinkConfig, e *cdc.SinkEvent) ([]byte, error) {
	type data struct {
		Collection string          `json:"collection"`
		Document   json.RawMessage `json:"document"`
		Before     json.RawMessage `json:"before,omitempty"`
		Cut        bool            `json:"cut,omitempty"`
	}
	return marshal(struct {
		SpecVersion string    `json:"specversion"`
		ID          string    `json:"id"`
		Source      string    `json:"source"`
		Type        string    `json:"type"`
		Subject     string    `json:"subject"`
		Time        time.Time `json:"time"`
		ContentType string    `json:"datacontenttype"`
		Data        data      `json:"data"`
	}{
		"1.0", e.ID, "/idb/" + c.Cluster, operationOf(c, e).eventType, doc.FormatID(e.Doc.ID), commitTime(e), "application/json",
		data{e.Collection, documentJSON(&e.Doc), beforeJSON(e), e.Cut},
	})
}

// debeziumEvent returns an event in Debezium's envelope, as its JSON converter writes it without schemas.
func debeziumEvent(c *cdc.SinkConfig, e *cdc.SinkEvent) ([]byte, error) {
	before, after := beforeJSON(e), documentJSON(&e.Doc)
	if e.Doc.Deleted {
		if before == nil {
			before = after // consumers take the key of a delete from there
		}
		after = nil
	}
	envelope := map[string]any{
		"before": before, "after": after, "op": operationOf(c, e).debezium, "ts_ms": time.Now().UnixMilli(),
		"source": map[string]any{
			"connector": "idb", "name": c.Name, "db": api.DatabaseOf(e.Collection), "collection": e.Collection,
			"ts_ms": commitTime(e).UnixMilli(), "snapshot": strconv.FormatBool(e.Snapshot), "event_id": e.ID,
		},
	}
	if e.Cut {
		envelope["cut"] = true
	}
	return marshal(envelope)
}

// debeziumKey returns a key as Debezium's MongoDB connector writes it: its field id has the ID's JSON as a string.
func debeziumKey(id string) ([]byte, error) {
	value, err := doc.IDValue(id)
	if err != nil {
		return nil, err
	}
	return marshal(map[string]string{"id": string(doc.Form2.AppendJSON(nil, value))})
}

// parquetRow returns the fields of a CloudEvent that vary, as a document whose values keep their types.
func parquetRow(c *cdc.SinkConfig, e *cdc.SinkEvent) doc.Raw {
	fields := 7
	if e.Cut {
		fields++
	}
	row := doc.AppendMapHead(nil, fields)
	for _, text := range []string{"id", e.ID, "type", operationOf(c, e).eventType, "collection", e.Collection, "subject", doc.FormatID(e.Doc.ID)} {
		row = doc.AppendString(row, text)
	}
	row = doc.AppendTime(doc.AppendString(row, "time"), commitTime(e))
	row = append(doc.AppendString(row, "document"), withFields(&e.Doc)...)
	if row = doc.AppendString(row, "before"); len(e.Was.Body) > 0 {
		return append(row, withFields(&e.Was)...)
	}
	if row = doc.AppendNull(row); e.Cut {
		row = doc.AppendBool(doc.AppendString(row, "cut"), true)
	}
	return row
}
