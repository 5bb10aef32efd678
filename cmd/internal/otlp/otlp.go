// Package otlp sends spans to a collector of OpenTelemetry: as OTLP over HTTP, in JSON.
//
// The format is small and fixed (https://opentelemetry.io/docs/specs/otlp), and package client/trace
// has the spans already. The SDK with its exporter would add several megabytes to the program, most
// of it gRPC.
package otlp

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/trace"
)

// Exporter sends what a tracer gathers.
type Exporter struct {
	// URL is the collector's, such as http://127.0.0.1:4318; /v1/traces is added where it has no path.
	URL string
	// Resource says who sends: service.name and so on.
	Resource []trace.Attribute
	// Failed is told why spans were lost, and how many. nil: nobody is.
	Failed func(err error, spans int)

	patience time.Duration // 0: patience
}

const (
	// every is how long spans are gathered.
	every = time.Second
	// patience is how long the collector may take; spans of that time are lost.
	patience = 5 * time.Second
	// maxBatch is how many spans are sent at once.
	maxBatch = 2000
	// firstRetry is the pause before the first retry. It doubles.
	firstRetry = 100 * time.Millisecond

	tracesPath = "/v1/traces"
)

// Check says what is wrong with a collector's URL.
func Check(address string) error {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		return fmt.Errorf("%q is not the URL of a collector (for example http://127.0.0.1:4318)", Redact(address))
	}
	return nil
}

// Redact returns a collector's URL without the parts that may hold a key, for logs and reports.
func Redact(address string) string {
	const hidden = "xxxxx"
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		if strings.ContainsAny(address, "@/?#") {
			return hidden
		}
		return address
	}
	shown := url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}
	if _, ok := u.User.Password(); ok {
		shown.User = url.UserPassword(u.User.Username(), hidden)
	} else if u.User != nil {
		shown.User = url.User(hidden)
	}
	if strings.Trim(u.Path, "/") != "" && u.Path != tracesPath {
		shown.Path = "/" + hidden
	}
	if u.RawQuery != "" {
		shown.RawQuery = hidden
	}
	return shown.String()
}

// Run sends spans until ctx ends, and then what is left.
func (e *Exporter) Run(ctx context.Context, t *trace.Tracer) {
	address := e.URL
	if u, err := url.Parse(e.URL); err == nil && strings.Trim(u.Path, "/") == "" {
		u.Path = tracesPath
		address = u.String()
	}
	limit := cmp.Or(e.patience, patience)
	// Who ends this waits for it, however many batches are left.
	sending, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(limit, cancel) })()
	tick := time.NewTicker(every)
	defer tick.Stop()
	for ended := false; !ended; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			ended = true
		}
		spans, lost := t.Take()
		if lost > 0 && e.Failed != nil {
			e.Failed(errors.New("they came too fast"), int(lost))
		}
		for batch := range slices.Chunk(spans, maxBatch) {
			if err := e.send(sending, limit, address, batch); err != nil && e.Failed != nil {
				e.Failed(err, len(batch))
			}
		}
	}
}

// send posts a batch. It retries the responses that the specification calls retryable, within the limit.
func (e *Exporter) send(ctx context.Context, limit time.Duration, address string, spans []trace.Finished) error {
	body, err := json.Marshal(e.request(spans))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for backoff := firstRetry; ; backoff *= 2 {
		resp, err := post(ctx, address, body)
		if err != nil {
			var named *url.Error // it repeats the URL
			if errors.As(err, &named) {
				err = named.Err
			}
			return fmt.Errorf("%s: %w", Redact(address), err)
		}
		if resp.StatusCode/100 == 2 {
			return nil
		}
		// The response's body may repeat the request.
		err = fmt.Errorf("%s: the collector responds with %d %s", Redact(address), resp.StatusCode, http.StatusText(resp.StatusCode))
		if !slices.Contains(retryable, resp.StatusCode) {
			return err
		}
		seconds, _ := strconv.ParseInt(resp.Header.Get("Retry-After"), 10, 32) // 0 if there is none
		select {
		case <-time.After(max(backoff, time.Duration(seconds)*time.Second)):
		case <-ctx.Done():
			return err
		}
	}
}

var retryable = []int{http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout}

// post returns a response whose body is closed.
func post(ctx context.Context, address string, body []byte) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	_, _ = io.CopyN(io.Discard, resp.Body, 4<<10) // so that the connection is reused
	_ = resp.Body.Close()
	return resp, nil
}

// The JSON of an ExportTraceServiceRequest. IDs are hexadecimal, and 64-bit numbers are strings.
type (
	request struct {
		ResourceSpans []resourceSpans `json:"resourceSpans"`
	}
	resourceSpans struct {
		Resource   resource     `json:"resource"`
		ScopeSpans []scopeSpans `json:"scopeSpans"`
	}
	resource struct {
		Attributes []attribute `json:"attributes"`
	}
	scopeSpans struct {
		Scope struct {
			Name string `json:"name"`
		} `json:"scope"`
		Spans []span `json:"spans"`
	}
	span struct {
		TraceID    string      `json:"traceId"`
		SpanID     string      `json:"spanId"`
		Parent     string      `json:"parentSpanId,omitempty"`
		Name       string      `json:"name"`
		Kind       int         `json:"kind"`
		Start      string      `json:"startTimeUnixNano"`
		End        string      `json:"endTimeUnixNano"`
		Attributes []attribute `json:"attributes,omitempty"`
		Status     *status     `json:"status,omitempty"`
	}
	status struct {
		Message string `json:"message"`
		Code    int    `json:"code"` // 2: an error
	}
	attribute struct {
		Key   string `json:"key"`
		Value value  `json:"value"`
	}
	value struct {
		String *string `json:"stringValue,omitempty"`
		Int    string  `json:"intValue,omitempty"`
	}
)

func (e *Exporter) request(spans []trace.Finished) request {
	all := scopeSpans{Spans: make([]span, len(spans))}
	all.Scope.Name = "github.com/impossibledb/idb"
	for i := range spans {
		f := &spans[i]
		s := span{
			TraceID: hex.EncodeToString(f.Trace[:]), SpanID: hex.EncodeToString(f.Span[:]), Name: f.Name, Kind: int(f.Kind),
			Start: strconv.FormatInt(f.Start.UnixNano(), 10), End: strconv.FormatInt(f.End.UnixNano(), 10), Attributes: attributes(f.Attributes),
		}
		if f.Parent != [8]byte{} {
			s.Parent = hex.EncodeToString(f.Parent[:])
		}
		if f.Failed != "" {
			s.Status = &status{f.Failed, 2}
		}
		all.Spans[i] = s
	}
	return request{[]resourceSpans{{resource{attributes(e.Resource)}, []scopeSpans{all}}}}
}

func attributes(all []trace.Attribute) []attribute {
	out := make([]attribute, len(all))
	for i, a := range all {
		out[i].Key = a.Name
		switch v := a.Value.(type) {
		case int64:
			out[i].Value.Int = strconv.FormatInt(v, 10)
		default:
			text := fmt.Sprint(v)
			out[i].Value.String = &text
		}
	}
	return out
}
