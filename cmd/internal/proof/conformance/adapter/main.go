// Adapter runs the requests of the conformance suite with the Go client. testdata/conformance/README.md
// describes them.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/encryption"
)

// value is a JSON value with the wrappers of other types.
type value doc.Raw

func (v *value) UnmarshalJSON(text []byte) error {
	raw, err := doc.Form2.FromJSON(text)
	*v = value(raw)
	return err
}

func (v value) MarshalJSON() ([]byte, error) {
	if v == nil {
		return []byte("null"), nil
	}
	return doc.Form2.AppendJSON(nil, doc.Raw(v)), nil
}

func (v value) id() string { return client.ID(doc.Raw(v)) }

type request struct {
	Op, Collection, Name, Stream string
	Operator                     string
	User, Password, Kind         string
	URL, Token                   string
	TimeoutMs                    int

	ID                         value
	IDs                        []value
	Document, Update, Filter   json.RawMessage
	Sort, Projection, Pipeline value
	Keys, Settings             value
	Skip, Limit, Size          int
	At                         uint64 `json:",string"`
	IfVersion, ExpectedVersion *uint64
	Unique, Stale              bool
	From                       int64
	Writes, Steps              []request
	Events                     []event

	MasterKeys []string
	Key, Field string
	Fields     encryption.Fields
	Value      value
}

type adapter struct {
	input  *bufio.Scanner
	output *json.Encoder
	db     *client.DB
	failed error // of the last connect
	open   map[string]subscription
}

// subscription is a feed or a live query.
type subscription struct {
	next  func(context.Context) (any, error)
	close func()
}

func main() {
	a := &adapter{input: bufio.NewScanner(os.Stdin), output: json.NewEncoder(os.Stdout), open: map[string]subscription{}}
	for a.input.Buffer(nil, 1<<24); a.input.Scan(); {
		var q request
		var result any
		err := json.Unmarshal(a.input.Bytes(), &q)
		if err == nil {
			result, err = a.run(context.Background(), &q)
		}
		a.respond(result, err)
	}
}

func (a *adapter) respond(result any, err error) {
	response := map[string]any{"result": result}
	if err != nil {
		response = map[string]any{"error": map[string]any{"code": codeOf(err), "unknown": errors.Is(err, client.ErrOutcomeUnknown), "message": err.Error()}}
	}
	if err := a.output.Encode(response); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func codeOf(err error) uint16 {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return uint16(e.Code)
	}
	return 0
}

func (a *adapter) connect(ctx context.Context, q *request) (err error) {
	if a.db != nil {
		_ = a.db.Close()
	}
	timeout := time.Duration(q.TimeoutMs) * time.Millisecond
	opts := []client.Option{client.WithTimeout(timeout), client.WithConnectTimeout(timeout)}
	if q.Token != "" {
		opts = append(opts, q.credentials())
	}
	a.db, err = client.Dial(ctx, q.URL, opts...)
	return err
}

func (q *request) credentials() client.Option {
	if q.User != "" {
		return client.WithUser(q.User, q.Password)
	}
	return client.WithToken(func(context.Context) (string, error) { return q.Token, nil })
}
