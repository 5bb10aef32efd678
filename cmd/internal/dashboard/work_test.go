package dashboard

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// TestNotAborted: who aborts a transaction hears if it was committed instead.
func TestNotAborted(t *testing.T) {
	for state, want := range map[api.TxnState]api.Code{
		api.TxnAborted: api.CodeOK, api.TxnOpen: api.CodeOK, api.TxnExpired: api.CodeOK,
		api.TxnCommitted: api.CodeTxnConflict, api.TxnUnknown: api.CodeNotFound,
	} {
		if got := api.CodeOf(notAborted(&client.AbortReply{State: state})); got != want {
			t.Errorf("%s: %s, want %s", state, got, want)
		}
	}
}

// TestImportTime: a file of the largest size that pages send takes a cluster longer than a minute. What
// is not written then would be called refused, and imported twice by whoever tries again.
func TestImportTime(t *testing.T) {
	var left time.Duration
	d := New(Options{
		Who: func(r *http.Request) (context.Context, string, error) { return r.Context(), "ada", nil },
		Connect: func(ctx context.Context) (*client.DB, error) {
			end, _ := ctx.Deadline()
			left = time.Until(end)
			return nil, errors.New("that is all")
		},
	})
	for operation, least := range map[string]time.Duration{"query": 50 * time.Second, "import": 4 * time.Minute} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/ui/api/"+operation, strings.NewReader("{}"))
		r.Header.Set("Content-Type", "application/json")
		d.ServeHTTP(httptest.NewRecorder(), r)
		if left < least {
			t.Errorf("%s may take %v", operation, left)
		}
	}
}

func TestWritesOutliveTheBrowser(t *testing.T) {
	var canceled bool
	d := New(Options{
		Who: func(r *http.Request) (context.Context, string, error) { return r.Context(), "ada", nil },
		Connect: func(ctx context.Context) (*client.DB, error) {
			canceled = ctx.Err() != nil
			return nil, errors.New("that is all")
		},
	})
	gone, leave := context.WithCancel(t.Context())
	leave()
	for operation, want := range map[string]bool{"query": true, "ask": true, "import": false, "runMigrations": false} {
		r := httptest.NewRequestWithContext(gone, http.MethodPost, "/ui/api/"+operation, strings.NewReader("{}"))
		r.Header.Set("Content-Type", "application/json")
		d.ServeHTTP(httptest.NewRecorder(), r)
		if canceled != want {
			t.Errorf("%s is canceled: %v, want %v", operation, canceled, want)
		}
	}
	for _, name := range writes {
		if operations[name] == nil {
			t.Errorf("there is no operation %s", name)
		}
	}
}
