package sink

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	kscram "github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/parquet"
	"github.com/impossibledb/idb/router/feature/cdc"
)

// signingSecret is that of the test vector of Standard Webhooks.
const signingSecret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"

func config(spec api.SinkSpec) cdc.SinkConfig {
	return cdc.SinkConfig{SinkSpec: spec, Name: "s", Cluster: "c", Start: time.Unix(0, 0)}
}

func bucketEnv(endpoint string) func(string) string {
	env := map[string]string{"AWS_ENDPOINT_URL": endpoint, "AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "hush", "AWS_REGION": "us-east-1"}
	return func(name string) string { return env[name] }
}

func mustOpen(t *testing.T, spec api.SinkSpec, endpoint string) cdc.Destination {
	t.Helper()
	d, err := Open(config(spec), bucketEnv(endpoint))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Close)
	return d
}

// change returns a version of a document. An empty body deletes it.
func change(t *testing.T, id string, version uint64, body string) *cdc.SinkEvent {
	t.Helper()
	at := version * 1000 << 16
	e := &cdc.SinkEvent{ID: fmt.Sprint(id, "-", version), Sequence: version}
	e.Time, e.Collection = at, "shop.orders"
	e.Doc = api.Document{ID: id, Version: version, CreatedAt: 1000 << 16, UpdatedAt: at, Deleted: body == ""}
	if body != "" {
		var err error
		if e.Doc.Body, err = doc.Form2.FromJSON([]byte(body)); err != nil {
			t.Fatal(err)
		}
	}
	return e
}

// The tests of the guard make no connection: they call the dialer's check, or inject a dialer that fails.
func TestLinkLocalCheck(t *testing.T) {
	check := newDialer(false).Control
	for address, allowed := range map[string]bool{
		"169.254.169.254:80": false, "169.254.0.1:9092": false, "[::ffff:169.254.169.254]:80": false, "[fe80::1%eth0]:80": false,
		"[64:ff9b::a9fe:a9fe]:80": false, "[fd00:ec2::254]:80": false, "100.100.100.200:80": false, "unresolved:80": false,
		"127.0.0.1:80": true, "10.0.0.1:443": true, "[2001:db8::1]:443": true, "169.253.255.255:80": true,
	} {
		if err := check("tcp", address, nil); (err == nil) != allowed {
			t.Errorf("%s: %v", address, err)
		}
	}
	if newDialer(true).Control != nil {
		t.Error("AllowLinkLocal keeps the check")
	}
}

func TestEveryDestinationUsesTheDialer(t *testing.T) {
	own := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request bypassed the dialer") }))
	defer own.Close()
	for _, spec := range []api.SinkSpec{
		{Destination: own.URL, Secret: signingSecret},
		{Destination: "kafka://" + own.Listener.Addr().String() + "/topic"},
		{Destination: "s3://bucket/folder"},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		var dialed atomic.Bool
		d, err := open(config(spec), bucketEnv(own.URL), func(context.Context, string, string) (net.Conn, error) {
			dialed.Store(true)
			cancel()
			return nil, errors.New("rejected")
		})
		if err != nil {
			t.Fatal(err)
		}
		e := change(t, "a", 1, `{}`)
		if err := d.Deliver(ctx, []*cdc.SinkEvent{e}); err == nil || !dialed.Load() || e.Delivered || e.Rejected != "" {
			t.Errorf("%s: %v; dialed: %v, event: %+v", spec.Destination, err, dialed.Load(), e)
		}
		d.Close()
		cancel()
	}
}

func noDial(context.Context, string, string) (net.Conn, error) { return nil, errors.ErrUnsupported }

func TestInvalidDefinitions(t *testing.T) {
	for want, spec := range map[string]api.SinkSpec{
		"absolute path":             {Destination: "ftp://ada:hush@host"},
		"URL of the webhook":        {Destination: "https://ada:hush@host:port/hush", Secret: signingSecret},
		"signing secret":            {Destination: "https://host", Secret: "hush"},
		"header 1":                  {Destination: "https://host", Secret: signingSecret, Headers: []string{"A: hush\r\nB: c"}},
		"sets the header":           {Destination: "https://host", Secret: signingSecret, Headers: []string{"Webhook-Id: hush"}},
		"no certificate":            {Destination: "https://host", Secret: signingSecret, CA: "hush"},
		"must be cloudevents,":      {Destination: "https://host", Secret: signingSecret, Format: "parquet"},
		"169.254.0.1 is a link":     {Destination: "http://169.254.0.1/hush", Secret: signingSecret},
		"fe80::1 is a link":         {Destination: "kafka://[fe80::1]:9092/topic"},
		"TOPIC, without":            {Destination: "kafka://hush@host:9092/topic"},
		"a Kafka destination":       {Destination: "kafka://host:9092/topic?password=hush"},
		"key=json or":               {Destination: "kafka://host:9092/topic?key=hush"},
		"retry-for":                 {Destination: "https://host#retry-for=hush", Secret: signingSecret},
		"SASL needs":                {Destination: "kafka://host:9092/topic", Secret: "hush"},
		"flush option":              {Destination: "kafka://host:9092/topic", FlushSeconds: 1},
		"FOLDER, without":           {Destination: "s3://id:hush/x@bucket/folder"},
		"secret option does not ap": {Destination: "/folder", Secret: "hush"},
	} {
		_, err := open(config(spec), bucketEnv("http://host"), noDial)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%+v: %v, want %q", spec, err, want)
		}
	}
}

func FuzzDestination(f *testing.F) {
	for _, seed := range []string{
		"https://a:b@host:1/c?d", "https://host#retry-for=1m", "kafka://a:1,b:2/topic", "kafka://a:1/t?key=json",
		"s3://bucket/folder", "/folder",
	} {
		f.Add(seed, true)
		f.Add(seed, false)
	}
	f.Fuzz(func(t *testing.T, destination string, signed bool) {
		spec := api.SinkSpec{Destination: destination}
		if signed {
			spec.Secret = signingSecret
		}
		if d, err := open(config(spec), bucketEnv("http://host"), noDial); err == nil {
			if address := d.Describe().Address; address == "" || address[0] != '/' && strings.Contains(address, "@") {
				t.Errorf("%q is listed as %q", destination, address)
			}
		}
	})
}

func TestSignatureVector(t *testing.T) {
	key, _ := base64.StdEncoding.DecodeString(strings.TrimPrefix(signingSecret, "whsec_"))
	if got := sign(key, "msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", []byte(`{"test": 2432232314}`)); got != "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=" {
		t.Error(got)
	}
}

func certificatePEM(s *httptest.Server) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
}

func TestWebhook(t *testing.T) {
	var mu sync.Mutex
	var bodies []string
	var status atomic.Int64
	key, _ := base64.StdEncoding.DecodeString(strings.TrimPrefix(signingSecret, "whsec_"))
	receiver := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, password, _ := r.BasicAuth()
		signature := sign(key, r.Header.Get("webhook-id"), r.Header.Get("webhook-timestamp"), body)
		if r.URL.String() != "/hush?hush" || password != "hush" || r.Header.Get("X-Key") != "hush" || r.Header.Get("webhook-signature") != signature {
			t.Errorf("a request to %s with %v", r.URL, r.Header)
		}
		mu.Lock()
		bodies = append(bodies, string(body))
		mu.Unlock()
		if status.Load() == 0 { // it echoes the request
			conn, _, _ := w.(http.Hijacker).Hijack()
			fmt.Fprintf(conn, "POST %s HTTP/1.1\r\n\r\n", r.URL)
			conn.Close()
			return
		}
		w.Header().Set("Location", "/elsewhere")
		http.Error(w, "hush", int(status.Load()))
	}))
	defer receiver.Close()
	url := strings.Replace(receiver.URL, "://", "://ada:hush@", 1) + "/hush?hush"
	d := mustOpen(t, api.SinkSpec{Destination: url, Secret: signingSecret, Headers: []string{"X-Key: hush"}, CA: certificatePEM(receiver)}, "")
	if got := d.Describe().Address; got != receiver.URL {
		t.Errorf("it is listed as %s", got)
	}
	for code, want := range map[int64]string{200: "delivered", 400: "rejected", 422: "rejected", 0: "outage", 307: "outage", 401: "outage", 404: "outage", 429: "outage", 503: "outage"} {
		status.Store(code)
		bodies = nil
		events := []*cdc.SinkEvent{change(t, "a", 1, `{"n":1}`), change(t, "a", 2, "")}
		err := d.Deliver(t.Context(), events)
		mu.Lock()
		outcome, requests := "outage", 1 // the second change waits for the first
		switch {
		case err == nil && events[0].Delivered && events[1].Delivered:
			outcome, requests = "delivered", 2
		case err == nil && events[0].Rejected != "" && events[1].Rejected != "":
			outcome, requests = "rejected", 2
		}
		if outcome != want || len(bodies) != requests || strings.Contains(fmt.Sprint(err, events[0].Rejected), "hush") {
			t.Errorf("status %d: %s after %d requests: %v", code, outcome, len(bodies), err)
		}
		const first = `{"specversion":"1.0","id":"a-1","source":"/idb/c","type":"idb.document.inserted","subject":"a","time":"1970-01-01T00:00:01Z",` +
			`"datacontenttype":"application/json","data":{"collection":"shop.orders","document":{"_id":"a","_version":1,`
		if !strings.HasPrefix(bodies[0], first) || !strings.HasSuffix(bodies[0], `"n":1}}}`) {
			t.Errorf("the event is %s", bodies[0])
		}
		mu.Unlock()
	}
}

func TestWebhookRetriesAnEventForALimitedTime(t *testing.T) {
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.Header.Get("Webhook-Id") {
		case "a-1":
			w.WriteHeader(http.StatusInternalServerError)
		case "a-2":
			panic(http.ErrAbortHandler)
		}
	}))
	defer receiver.Close()
	// attempt returns the outcomes of three changes of a document after some attempts.
	attempt := func(d cdc.Destination) (outcomes []string) {
		events := []*cdc.SinkEvent{change(t, "a", 1, `{}`), change(t, "a", 2, `{}`), change(t, "a", 3, `{}`)}
		for range 4 {
			left := slices.DeleteFunc(slices.Clone(events), func(e *cdc.SinkEvent) bool { return e.Delivered || e.Rejected != "" })
			_ = d.Deliver(t.Context(), left) // the events have the outcome
		}
		for _, e := range events {
			outcomes = append(outcomes, fmt.Sprint(e.Delivered, " ", e.Rejected))
		}
		return outcomes
	}
	waiting := []string{"false ", "false ", "false "}
	for _, fragment := range []string{"", "#other", "#retry-for=1h"} {
		d := mustOpen(t, api.SinkSpec{Destination: receiver.URL + fragment, Secret: signingSecret}, "")
		if got := attempt(d); !slices.Equal(got, waiting) {
			t.Errorf("%q: %q", fragment, got)
		}
	}
	spec := api.SinkSpec{Destination: receiver.URL + "#retry-for=1ns", Secret: signingSecret}
	got := attempt(mustOpen(t, spec, ""))
	if !strings.Contains(got[0], "500") || !strings.Contains(got[1], "closed the connection") || got[2] != "true " {
		t.Errorf("with a limit: %q", got)
	}
	unreachable, err := open(config(spec), nil, noDial)
	if err != nil {
		t.Fatal(err)
	}
	if got := attempt(unreachable); !slices.Equal(got, waiting) {
		t.Errorf("without a connection: %q", got)
	}
}

func TestKafka(t *testing.T) {
	certificates := httptest.NewTLSServer(nil)
	certificates.Close()
	broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"), kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-256", "ada", "hush"),
		kfake.TLS(&tls.Config{Certificates: certificates.TLS.Certificates}), kfake.BrokerConfigs(map[string]string{"message.max.bytes": "5000"}))
	if err != nil {
		t.Fatal(err)
	}
	defer broker.Close()
	spec := api.SinkSpec{
		Destination: "kafka://" + broker.ListenAddrs()[0] + "/orders", Format: "debezium", CA: certificatePEM(certificates),
		SASL: "scram-sha-256", User: "ada", Secret: "hush",
	}
	noise := make([]byte, 10_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	events := []*cdc.SinkEvent{
		change(t, "a", 1, `{"n":1}`), change(t, "b", 1, fmt.Sprintf(`{"text":"%x"}`, noise)), change(t, "a", 2, `{"n":2}`),
		change(t, "c", 1, fmt.Sprintf(`{"text":"%s"}`, strings.Repeat("x", 2<<20))), change(t, "a", 3, ""),
	}
	events[2].Was = events[0].Doc

	wrong := spec
	wrong.CA, wrong.TLS = "", true
	if err := mustOpen(t, wrong, "").Deliver(t.Context(), events); err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("with an unknown CA: %v", err)
	}
	if err := mustOpen(t, spec, "").Deliver(t.Context(), events); err != nil {
		t.Fatal(err)
	}
	for _, e := range events {
		if large := e.Doc.ID != "a"; e.Delivered == large || (e.Rejected != "") != large {
			t.Errorf("%s: delivered: %v, rejected: %q", e.ID, e.Delivered, e.Rejected)
		}
	}

	secure, _ := tlsConfig(spec.CA)
	reader, err := kgo.NewClient(kgo.SeedBrokers(broker.ListenAddrs()...), kgo.ConsumeTopics("orders"), kgo.DialTLSConfig(secure),
		kgo.SASL(kscram.Auth{User: "ada", Pass: "hush"}.AsSha256Mechanism()))
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var got []string
	for len(got) < 4 && ctx.Err() == nil {
		for r := range reader.PollFetches(ctx).RecordsAll() {
			var value struct {
				Op            string
				Before, After map[string]any
			}
			_ = json.Unmarshal(r.Value, &value) // a tombstone has none
			got = append(got, fmt.Sprintf("%s %s %s %v>%v", r.Key, r.Headers[0].Value, value.Op, value.Before["_version"], value.After["n"]))
		}
	}
	if want := "[a a-1 c <nil>>1 a a-2 u 1>2 a a-3 d 3><nil> a a-3  <nil>><nil>]"; fmt.Sprint(got) != want {
		t.Errorf("the topic has %v, want %v", got, want)
	}
}

func TestFiles(t *testing.T) {
	events := []*cdc.SinkEvent{change(t, "a", 1, `{"n":1}`), change(t, "a", 2, "")}
	const name = "s-19700101T000000.000Z-000000000001-000000000002"

	objects := s3mem.New()
	server := httptest.NewServer(gofakes3.New(objects, gofakes3.WithLogger(gofakes3.DiscardLog())).Server())
	defer server.Close()
	if err := errors.Join(objects.CreateBucket("bucket"), mustOpen(t, api.SinkSpec{Destination: "s3://bucket/folder"}, server.URL).Deliver(t.Context(), events)); err != nil {
		t.Fatal(err)
	}
	object, err := objects.GetObject("bucket", "folder/"+name+".jsonl", nil)
	if err != nil {
		t.Fatal(err)
	}
	text, _ := io.ReadAll(object.Contents)
	if lines := strings.Split(string(text), "\n"); len(lines) != 3 || !json.Valid([]byte(lines[0])) || !strings.Contains(lines[1], "idb.document.deleted") {
		t.Errorf("the object has %s", text)
	}

	dir := t.TempDir()
	if err := mustOpen(t, api.SinkSpec{Destination: dir, Format: "parquet"}, "").Deliver(t.Context(), events); err != nil || !events[1].Delivered {
		t.Fatal(err)
	}
	content, err := os.ReadFile(filepath.Join(dir, name+".parquet"))
	if err != nil {
		t.Fatal(err)
	}
	rows, err := parquet.NewReader(strings.NewReader(string(content)), int64(len(content)))
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	for _, want := range []string{`"n":1}`, `"type":"idb.document.deleted"`} {
		if row, err := rows.Next(); err != nil || !strings.Contains(string(doc.Form2.AppendJSON(nil, row)), want) {
			t.Errorf("the row %s lacks %s: %v", doc.Form2.AppendJSON(nil, row), want, err)
		}
	}
}
