package conformance

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// scenario and step are the files of testdata/conformance.
type scenario struct {
	Name    string
	Catches string // the planted bug that must fail it
	TCPOnly bool   // it uses files that a browser does not have
	Steps   []step

	file string
}

type step struct {
	Client, Reference json.RawMessage
	Result, Error     json.RawMessage
	Until, MayFail    bool
	Save              string
	Message           string // a regular expression for the error

	Fault      *fault
	Heal       bool
	Kill       string
	RestartDev bool
}

func loadScenarios(t *testing.T) (all []scenario) {
	paths, _ := filepath.Glob(filepath.Join(root, "testdata/conformance/*.json"))
	for _, path := range paths {
		text, err := os.ReadFile(path)
		must(t, err)
		var scenarios []scenario
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.DisallowUnknownFields()
		if err := decoder.Decode(&scenarios); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		for _, s := range scenarios {
			s.file = strings.TrimSuffix(filepath.Base(path), ".json")
			all = append(all, s)
		}
	}
	if len(all) == 0 {
		t.Fatal("no scenarios")
	}
	return all
}

// run is one scenario with one client.
type run struct {
	*site
	client    *adapter
	variables map[string]string
}

// play runs a scenario in a new collection, and leaves the site healthy.
func (s *site) play(ctx context.Context, client *adapter, sc scenario) (err error) {
	s.collections++
	r := &run{site: s, client: client, variables: maps.Clone(s.variables)}
	r.variables["collection"] = fmt.Sprint("c", s.collections)
	defer func() {
		s.network.inject(nil)
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		err = errors.Join(err, s.cluster.Heal(ctx))
	}()
	connect := step{Client: json.RawMessage(`{"op": "connect", "url": "${url}", "timeoutMs": 30000}`)}
	for i, st := range append([]step{connect}, sc.Steps...) {
		if err := r.step(st); err != nil {
			return fmt.Errorf("step %d: %w", i, err)
		}
	}
	return nil
}

func (r *run) step(st step) error {
	switch {
	case st.Fault != nil:
		r.network.inject(st.Fault)
	case st.RestartDev:
		err := r.dev.restart()
		r.variables["dev"] = r.dev.url()
		return err
	case st.Heal:
		var cancels int
		r.network.locked(func() { cancels = r.network.cancels })
		if cancels > 0 {
			return errors.New("the client gave up a request that was making progress")
		}
		if r.network.inject(nil) == 0 {
			return errors.New("the fault affected no request")
		}
	case st.Kill != "":
		node, ok := r.network.server(st.Kill)
		if !ok {
			return fmt.Errorf("the client has sent no %s request", st.Kill)
		}
		r.cluster.Nodes[node].Kill()
	default:
		return r.call(st)
	}
	return nil
}

// errMismatch is a response that differs from the scenario, as opposed to a broken adapter.
var errMismatch = errors.New("unexpected response")

func (r *run) call(st step) error {
	const mostRepeats = 50
	to, request := r.client, st.Client
	if request == nil {
		to, request = r.reference, st.Reference
	}
	request = r.expand(append([]byte(`{"collection": "${collection}", `), request[1:]...))
	for repeats := 0; ; repeats++ {
		response, err := to.call(request)
		if err != nil {
			return fmt.Errorf("%s: %w", request, err)
		}
		field, want := "result", r.expand(st.Result)
		if st.Error != nil {
			field, want = "error", st.Error
		}
		got, ok := response[field]
		ok = ok && regexp.MustCompile(st.Message).Match(got)
		if st.MayFail || ok && (len(want) == 0 || matches(decode(want), decode(got), field == "error")) {
			r.save(st.Save, decode(got))
			return nil
		}
		if !st.Until || !ok || repeats == mostRepeats {
			text, _ := json.Marshal(response)
			return fmt.Errorf("%w to %.500s\n got %.1000s\nwant the %s %.1000s %s",
				errMismatch, request, text, field, want, st.Message)
		}
	}
}

// save makes the text fields of a result variables, as in ${first.time}.
func (r *run) save(name string, result any) {
	fields, _ := result.(map[string]any)
	for field, value := range fields {
		if text, ok := value.(string); ok && name != "" {
			r.variables[name+"."+field] = text
		}
	}
}

var variable = regexp.MustCompile(`\$\{[\w.]+\}`)

func (r *run) expand(text []byte) []byte {
	return variable.ReplaceAllFunc(text, func(v []byte) []byte { return []byte(r.variables[string(v[2:len(v)-1])]) })
}

func decode(text []byte) (v any) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	_ = decoder.Decode(&v) // it was decoded before
	return v
}

// number returns the exact value of a JSON number or of a $numberLong.
func number(v any) (*big.Rat, bool) {
	text, _ := v.(json.Number)
	if wrapper, ok := v.(map[string]any); ok && len(wrapper) == 1 {
		long, _ := wrapper["$numberLong"].(string)
		text = json.Number(long)
	}
	return new(big.Rat).SetString(string(text))
}

// matches compares a value with a pattern, in which "$any" stands for any value. With partial, the value may
// have further fields.
func matches(pattern, value any, partial bool) bool {
	if want, ok := number(pattern); ok {
		got, ok := number(value)
		return ok && got.Cmp(want) == 0
	}
	switch want := pattern.(type) {
	case []any:
		got, ok := value.([]any)
		return ok && slices.EqualFunc(want, got, func(p, v any) bool { return matches(p, v, false) })
	case map[string]any:
		got, ok := value.(map[string]any)
		for name, p := range want {
			v, present := got[name]
			ok = ok && present && matches(p, v, false)
		}
		return ok && (partial || len(got) == len(want))
	}
	return pattern == "$any" || pattern == value
}
