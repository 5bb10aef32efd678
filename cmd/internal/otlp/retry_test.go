package otlp

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/impossibledb/idb/client/trace"
)

// export sends one span, and returns the error of its loss.
func export(t *testing.T, address string) (lost error) {
	var tracer trace.Tracer
	tracer.Start(trace.Context{}, "get").End("")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	(&Exporter{URL: address, Failed: func(err error, _ int) { lost = err }}).Run(ctx, &tracer)
	return lost
}

// TestRetryableResponses: the specification's retryable codes are retried, and no others.
func TestRetryableResponses(t *testing.T) {
	for code, retried := range map[int]bool{429: true, 502: true, 503: true, 504: true, 400: false, 500: false} {
		var posts atomic.Int32
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.RequestURI() != "/v1/traces?key=k" {
				t.Errorf("posted to %s", r.URL)
			}
			if posts.Add(1) == 1 {
				w.WriteHeader(code)
			}
		}))
		if lost := export(t, s.URL+"?key=k"); (lost == nil) != retried || (posts.Load() == 2) != retried {
			t.Errorf("%d: %d posts, %v", code, posts.Load(), lost)
		}
		s.Close()
	}
}

// TestErrorsHaveNoKeys: a collector's key may be anywhere in its URL.
func TestErrorsHaveNoKeys(t *testing.T) {
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, r.URL.String(), http.StatusForbidden)
	}))
	defer echo.Close()
	closed := httptest.NewServer(nil)
	closed.Close()
	for _, s := range []*httptest.Server{echo, closed} {
		address := "SECRET@" + s.Listener.Addr().String() + "/SECRET/traces?key=SECRET#SECRET"
		for _, err := range []error{export(t, "http://"+address), Check("grpc://" + address), Check(address)} {
			if err == nil || strings.Contains(err.Error(), "SECRET") {
				t.Errorf("%s: %v", address, err)
			}
		}
	}
}
