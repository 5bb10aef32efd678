package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"maps"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/impossibledb/idb/client"
)

// openBucket is a store in a bucket of a server in this process.
func openBucket(t *testing.T) *Bucket {
	t.Helper()
	return openBucketVia(t, func(h http.Handler) http.Handler { return h })
}

// openBucketVia is openBucket whose server is behind another handler.
func openBucketVia(t *testing.T, via func(http.Handler) http.Handler) *Bucket {
	t.Helper()
	content := s3mem.New()
	if err := content.CreateBucket("copies"); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(via(gofakes3.New(content, gofakes3.WithLogger(gofakes3.DiscardLog())).Server()))
	t.Cleanup(server.Close)
	s, err := Open("s3://copies/shop/", func(name string) string {
		return map[string]string{"AWS_ENDPOINT_URL": server.URL, "AWS_ACCESS_KEY_ID": "k", "AWS_SECRET_ACCESS_KEY": "s"}[name]
	})
	if err != nil {
		t.Fatal(err)
	}
	b := s.(*Bucket)
	b.beat = 40 * time.Millisecond
	return b
}

// Both stores do the same.
func TestStores(t *testing.T) {
	bucket := openBucket(t)
	bucket.beat = time.Second // a holder that is slow to renew would lose the lock
	for name, s := range map[string]Store{"folder": OpenDir(t.TempDir()), "bucket": bucket} {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			for _, name := range []string{"data/x/2", "data/x/1", "copies/x.json"} {
				if err := writeAll(ctx, s, name, []byte(name)); err != nil {
					t.Fatal(err)
				}
			}
			failed := errors.New("failed")
			if err := s.Put(ctx, "data/x/3", func(w io.Writer) error { _, _ = w.Write([]byte("half")); return failed }); !errors.Is(err, failed) {
				t.Errorf("a write that fails: %v", err)
			}
			if names, err := s.List(ctx, "data"); err != nil || !slices.Equal(names, []string{"data/x/1", "data/x/2"}) {
				t.Errorf("%v, %v", names, err)
			}
			if b, err := readAll(ctx, s, "data/x/2"); err != nil || string(b) != "data/x/2" {
				t.Errorf("%s, %v", b, err)
			}
			if err := s.Remove(ctx, "data/x/2", "data/x/nobody"); err != nil {
				t.Error(err)
			}
			if _, err := s.Open(ctx, "data/x/2"); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("what was removed: %v", err)
			}
			_, unlock, err := s.Lock(ctx)
			if err != nil {
				t.Fatal(err)
			}
			if _, _, err := s.Lock(ctx); !errors.Is(err, ErrInUse) {
				t.Errorf("locked twice: %v", err)
			}
			if err := unlock(); err != nil {
				t.Fatal(err)
			}
			if _, unlock, err = s.Lock(ctx); err != nil {
				t.Fatal(err)
			}
			if err := unlock(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// A process that ended without unlocking keeps others away for three beats only.
func TestBucketLockOfTheDead(t *testing.T) {
	b := openBucket(t)
	if err := writeAll(t.Context(), b, lockName, []byte(strings.Repeat("A", 52))); err != nil {
		t.Fatal(err)
	}
	_, unlock, err := b.Lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := unlock(); err != nil {
		t.Error(err)
	}
}

// If the answer to a renewal is lost, the lock is held still: what stands there is the holder's own.
func TestBucketLockAnswerLost(t *testing.T) {
	var lost, renewed atomic.Int32
	b := openBucketVia(t, func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodPut || r.Header.Get("If-Match") == "" {
				h.ServeHTTP(w, r)
				return
			}
			answer := httptest.NewRecorder()
			h.ServeHTTP(answer, r)
			if answer.Code == http.StatusOK && lost.CompareAndSwap(0, 1) {
				panic(http.ErrAbortHandler) // it is done, and nobody hears of it
			}
			if answer.Code == http.StatusOK {
				renewed.Add(1)
			}
			maps.Copy(w.Header(), answer.Header())
			w.WriteHeader(answer.Code)
			_, _ = w.Write(answer.Body.Bytes())
		})
	})
	held, unlock, err := b.Lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for held.Err() == nil && renewed.Load() < 2 {
		runtime.Gosched()
	}
	if err := errors.Join(held.Err(), unlock()); err != nil {
		t.Error(err)
	}
}

// stolen is a cluster during whose copy another process takes the lock over.
type stolen struct {
	*world
	take    func()
	stopped bool
}

func (x *stolen) Scan(ctx context.Context, _ string, _ client.Timestamp, _ []byte) iter.Seq2[Page, error] {
	return func(yield func(Page, error) bool) {
		x.take()
		select {
		case <-ctx.Done():
			x.stopped = true
		case <-time.After(time.Minute):
		}
		yield(Page{}, ctx.Err())
	}
}

// A process that has lost the lock stops, whether the other one is at work still or has ended.
func TestBucketLockLost(t *testing.T) {
	for name, take := range map[string]func(*Bucket) error{
		"at work": func(b *Bucket) error { return writeAll(t.Context(), b, lockName, []byte("another's")) },
		"ended":   func(b *Bucket) error { return b.Remove(t.Context(), lockName) },
	} {
		b := openBucket(t)
		w := &stolen{world: newWorld(t), take: func() {
			if err := take(b); err != nil {
				t.Error(err)
			}
		}}
		w.create("users")
		if _, err := Create(t.Context(), w, b, CreateOptions{}); !w.stopped || !errors.Is(err, ErrInUse) {
			t.Errorf("%s: stopped: %v, %v", name, w.stopped, err)
		}
	}
}

func TestCopyInBucket(t *testing.T) {
	w, s := newWorld(t), openBucket(t)
	c := w.create("users")
	for round := range 3 {
		for i := range 20 {
			w.write(c, fmt.Sprint("d", i), i+round)
		}
		if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	got, err := restoredAt(t, s, RestoreOptions{})
	if err != nil || fmt.Sprint(got) != fmt.Sprint(w.as(w.now)) {
		t.Errorf("%v, %v", got, err)
	}
	if _, files, err := Verify(t.Context(), s, nil, new(Progress), func(err error) { t.Error(err) }); err != nil || files != 3 {
		t.Errorf("%d files, %v", files, err)
	}
}

func TestOpenRefuses(t *testing.T) {
	for env, says := range map[string]string{
		"": "AWS_ENDPOINT_URL is missing", "ftp://x": "not the address of a server", "http://x/y": "not the address of a server",
	} {
		_, err := Open("s3://copies", func(name string) string {
			if name == "AWS_ENDPOINT_URL" {
				return env
			}
			return "x"
		})
		if err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%q: %v", env, err)
		}
	}
}

// Servers end connections that are read slowly, and a merge reads many files side by side. Reading goes on where
// it was.
func TestBucketReadsOn(t *testing.T) {
	var cut atomic.Int32
	b := openBucketVia(t, func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodGet {
				h.ServeHTTP(w, r)
				return
			}
			answer := httptest.NewRecorder()
			h.ServeHTTP(answer, r)
			maps.Copy(w.Header(), answer.Header())
			w.WriteHeader(answer.Code)
			const most = 100_000
			if answer.Body.Len() <= most {
				_, _ = w.Write(answer.Body.Bytes())
				return
			}
			_, _ = w.Write(answer.Body.Bytes()[:most])
			cut.Add(1)
			panic(http.ErrAbortHandler)
		})
	})
	content := make([]byte, 1<<20)
	for i := range content {
		content[i] = byte(i * i >> 7)
	}
	if err := writeAll(t.Context(), b, "data/x/1", content); err != nil {
		t.Fatal(err)
	}
	if got, err := readAll(t.Context(), b, "data/x/1"); err != nil || !bytes.Equal(got, content) || cut.Load() < 10 {
		t.Errorf("%d bytes of %d after %d cuts, %v", len(got), len(content), cut.Load(), err)
	}
}

// What a server refuses because of other requests is told from other errors.
func TestBucketIsBusy(t *testing.T) {
	b := openBucketVia(t, func(http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	})
	if _, err := b.Open(t.Context(), "data/x/1"); !errors.Is(err, errBusy) {
		t.Error(err)
	}
}
