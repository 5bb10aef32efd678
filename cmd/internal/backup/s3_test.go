package backup

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/minio/minio-go/v7"
)

func s3Error(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%[1]s</Message></Error>", code)
}

// bucketKinds are what servers do with a PUT. false: the server has sent an error.
var bucketKinds = map[string]func(http.ResponseWriter, *http.Request) bool{
	"plain": func(http.ResponseWriter, *http.Request) bool { return true },
	"object lock": func(w http.ResponseWriter, r *http.Request) bool {
		if r.Header.Get("Content-MD5") == "" {
			s3Error(w, http.StatusBadRequest, "InvalidRequest")
			return false
		}
		return true
	},
	"rejects conditions": rejects("If-Match", "If-None-Match"),
	"rejects If-Match":   rejects("If-Match"),
	"ignores conditions": func(_ http.ResponseWriter, r *http.Request) bool {
		r.Header.Del("If-Match")
		r.Header.Del("If-None-Match")
		return true
	},
}

func rejects(headers ...string) func(http.ResponseWriter, *http.Request) bool {
	return func(w http.ResponseWriter, r *http.Request) bool {
		if slices.ContainsFunc(headers, func(h string) bool { return r.Header.Get(h) != "" }) {
			s3Error(w, http.StatusNotImplemented, "NotImplemented")
			return false
		}
		return true
	}
}

// Backups work, and the lock excludes, whatever a server does with checksums and conditions.
func TestBucketKinds(t *testing.T) {
	for name, put := range bucketKinds {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			b := openBucketVia(t, func(h http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if r.Method != http.MethodPut || put(w, r) {
						h.ServeHTTP(w, r)
					}
				})
			})
			b.beat *= 10 // a holder that is slow to renew would lose the lock
			var holders, most atomic.Int32
			var attempts sync.WaitGroup
			var unlocks [4]func() error
			for i := range unlocks {
				attempts.Go(func() {
					_, unlock, err := b.Lock(ctx)
					if err == nil {
						unlocks[i] = unlock
						most.Store(holders.Add(1))
					} else if !errors.Is(err, ErrInUse) {
						t.Error(err)
					}
				})
			}
			attempts.Wait()
			for _, unlock := range unlocks {
				if unlock != nil {
					if err := unlock(); err != nil {
						t.Error(err)
					}
				}
			}
			if most.Load() > 1 {
				t.Errorf("%d processes held the lock at once", most.Load())
			}

			b.beat /= 10
			for _, stale := range []string{lockName, claims + "/" + strings.Repeat("A", 26)} {
				if err := writeAll(ctx, b, stale, []byte(strings.Repeat("A", 52))); err != nil {
					t.Fatal(err)
				}
			}
			w := newWorld(t)
			w.write(w.create("users"), "ada", 1)
			if _, err := Create(ctx, w, b, CreateOptions{}); err != nil {
				t.Fatal(err)
			}
			if got, err := restoredAt(t, b, RestoreOptions{}); err != nil || len(got["users"]) != 1 {
				t.Errorf("%v, %v", got, err)
			}
		})
	}
}

func TestBucketRegion(t *testing.T) {
	for _, c := range []struct {
		env      map[string]string
		location string // empty: the server cannot tell
		want     string
	}{
		{nil, "eu-central-1", "eu-central-1"},
		{nil, "", "us-east-1"},
		{map[string]string{"AWS_DEFAULT_REGION": "garage"}, "", "garage"},
		{map[string]string{"AWS_DEFAULT_REGION": "eu-west-3"}, "eu-central-1", "eu-central-1"},
		{map[string]string{"AWS_REGION": "auto"}, "eu-central-1", "auto"},
	} {
		content := s3mem.New()
		if err := content.CreateBucket("backups"); err != nil {
			t.Fatal(err)
		}
		fake := gofakes3.New(content, gofakes3.WithLogger(gofakes3.DiscardLog())).Server()
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Query().Has("location") && c.location == "":
				s3Error(w, http.StatusNotImplemented, "NotImplemented")
			case r.URL.Query().Has("location"):
				fmt.Fprintf(w, "<LocationConstraint>%s</LocationConstraint>", c.location)
			case !strings.Contains(r.Header.Get("Authorization"), "/"+c.want+"/s3/"):
				s3Error(w, http.StatusBadRequest, "AuthorizationHeaderMalformed")
			default:
				fake.ServeHTTP(w, r)
			}
		}))
		s, err := Open("s3://backups", func(name string) string {
			return c.env[name] + map[string]string{"AWS_ENDPOINT_URL": server.URL, "AWS_ACCESS_KEY_ID": "k", "AWS_SECRET_ACCESS_KEY": "s"}[name]
		})
		if err == nil {
			err = writeAll(t.Context(), s, "x", []byte("x"))
		}
		if err != nil {
			t.Errorf("%+v: %v", c, err)
		}
		server.Close()
	}
}

// No upload has parts, and the parts that earlier releases left are aborted. Other programs' uploads stay.
func TestBucketMultipart(t *testing.T) {
	var started atomic.Int32
	b := openBucketVia(t, func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost && r.URL.Query().Has("uploads") {
				started.Add(1)
			}
			h.ServeHTTP(w, r)
		})
	})
	ctx := t.Context()
	if err := writeAll(ctx, b, "large", make([]byte, 17<<20)); err != nil || started.Load() != 0 {
		t.Errorf("%d multipart uploads, %v", started.Load(), err)
	}
	core := minio.Core{Client: b.api(ctx)}
	const foreign = "shop/data/video.mp4"
	for _, key := range []string{"shop/data/20260101T000000.000Z/000001", foreign} {
		if _, err := core.NewMultipartUpload(ctx, b.bucket, key, minio.PutObjectOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := Create(ctx, newWorld(t), b, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	var open []string
	for u := range core.ListIncompleteUploads(ctx, b.bucket, "", true) {
		open = append(open, u.Key)
	}
	if !slices.Equal(open, []string{foreign}) {
		t.Errorf("open uploads: %q", open)
	}
}
