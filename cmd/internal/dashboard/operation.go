package dashboard

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/assist"
	"github.com/impossibledb/idb/router/protocol/web"
)

// maxAsk bounds the body of an operation: a document of the largest size, written as JSON.
const maxAsk = 64 << 20

const (
	// operationTime bounds an operation.
	operationTime = time.Minute
	// importTime bounds an import: an array of documents comes whole, and may have maxAsk bytes.
	importTime = 5 * time.Minute
	// installTime bounds the download and the compilation of a plugin.
	installTime = 5 * time.Minute
)

// operation does one thing for a page, through a client with the user's rights.
type operation func(ctx context.Context, db *client.DB, ask []byte) (any, error)

// with makes an operation of a function that takes its request decoded.
func with[Q any](do func(context.Context, *client.DB, Q) (any, error)) operation {
	return func(ctx context.Context, db *client.DB, ask []byte) (any, error) {
		var q Q
		if err := json.Unmarshal(ask, &q); err != nil {
			return nil, api.Refuse(api.CodeBadRequest, "invalid request: %v", err)
		}
		return do(ctx, db, q)
	}
}

// operations are what pages ask for beside the HTTP API. Pages do not use those for collections,
// documents and indexes, which remain for programs written against them.
var operations = map[string]operation{
	"status":      with(status),
	"collections": with(collections),
	"sizes":       with(sizes),
	"query":       with(query),
	"fields":      with(fields),
	"document":    with(document),
	"history":     with(history),
	"write":       with(write),
	"import":      with(importDocuments),
	"create":      with(createCollection),
	"drop":        with(dropCollection),

	"indexes":     with(indexes),
	"createIndex": with(createIndex),
	"changeIndex": with(changeIndex),

	"schema":        with(schema),
	"setSchema":     with(setSchema),
	"removeSchema":  with(removeSchema),
	"inferSchema":   with(inferSchema),
	"checkSchema":   with(checkSchema),
	"schemaTypes":   with(schemaTypes),
	"addReference":  with(addReference),
	"dropReference": with(dropReference),

	"diff":         with(diff),
	"revert":       with(revert),
	"branches":     with(branches),
	"createBranch": with(createBranch),
	"dropBranch":   with(dropBranch),

	"migrations":     with(migrations),
	"planMigrations": with(planMigrations),
	"runMigrations":  with(runMigrations),

	"jobs":      with(listJobs),
	"job":       with(job),
	"resumeJob": with(resumeJob),
	"cancelJob": with(cancelJob),

	"pluginCatalog": with(pluginCatalog),
	"pluginNeeds":   with(pluginNeeds),
	"installPlugin": with(installPlugin),

	"work":        with(work),
	"cancel":      with(cancelQuery),
	"transaction": with(transaction),
	"abort":       with(abort),

	"tokenLogins": with(tokenLogins),
	"revokeKey":   with(revokeKey),
	"policies":    with(policies),

	"access":   with(access),
	"why":      with(why),
	"audit":    with(auditLog),
	"user":     with(changeUser),
	"role":     with(changeRole),
	"settings": with(settings),
	"leaders":  with(leaders),
	"members":  with(members),
	"copies":   with(copies),
}

// writes are the operations that change something. They run to their end if the browser leaves.
var writes = strings.Fields(`write import create drop createIndex changeIndex setSchema removeSchema addReference
	dropReference revert createBranch dropBranch runMigrations resumeJob cancelJob installPlugin cancel abort
	user role revokeKey settings leaders members copies`)

// answer is what every operation answers with.
type answer struct {
	OK    any      `json:"ok,omitempty"`
	Error *failure `json:"error,omitempty"`
}

// failure is an error as pages have it.
type failure struct {
	Code    uint32 `json:"code"`
	Name    string `json:"name"`
	Message string `json:"message"`
	Version uint64 `json:"version,omitempty"` // of the document, after a conflict
}

func (d *Dashboard) operate(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("operation")
	if err := guard(r); err != nil {
		reply(w, nil, err)
		return
	}
	ctx, user, err := d.o.Who(r)
	if err == nil && user == "" {
		err = web.CheckHost(r, d.o.Known)
	}
	if err != nil {
		reply(w, nil, err)
		return
	}
	if name == "hello" {
		reply(w, map[string]any{"user": user, "node": d.o.Node, "version": d.o.Version, "ports": d.o.Ports, "model": d.o.Model.Host()}, nil)
		return
	}
	do, limit := operations[name], operationTime
	switch name {
	case "import":
		limit = importTime
	case "installPlugin":
		limit = installTime
	case "ask":
		do, limit = with(d.askModel), assist.DefaultTimeout
	}
	if do == nil {
		reply(w, nil, api.Refuse(api.CodeBadRequest, "unknown operation %q (reload the page: this node may run another version)", name))
		return
	}
	// A document may come slowly; a client that sends nothing ends with the server's own limit.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(operationTime))
	ask, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxAsk))
	if err != nil {
		reply(w, nil, api.Refuse(api.CodeBadRequest, "incomplete request: %v", err))
		return
	}
	if slices.Contains(writes, name) {
		ctx = context.WithoutCancel(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	db, err := d.o.Connect(ctx)
	if err != nil {
		reply(w, nil, err)
		return
	}
	answer, err := do(ctx, db, ask)
	reply(w, answer, err)
}

// reply writes an answer. A refusal has the status that says best what to do.
func reply(w http.ResponseWriter, ok any, err error) {
	a, status := answer{OK: ok}, http.StatusOK
	if err != nil {
		f := failureOf(err)
		a, status = answer{Error: f}, statusOf(api.Code(f.Code))
	} else if ok == nil {
		a.OK = struct{}{}
	}
	body, err := json.Marshal(a)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write(body) // who does not read it has gone
}

func failureOf(err error) *failure {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return &failure{uint32(e.Code), e.Code.String(), e.Message, e.Version}
	}
	if r, ok := errors.AsType[*api.Error](err); ok {
		return &failure{uint32(r.Code), r.Code.String(), r.Message, r.Version}
	}
	return &failure{uint32(api.CodeUnavailable), api.CodeUnavailable.String(), err.Error(), 0}
}

func statusOf(c api.Code) int {
	switch {
	case c == api.CodeNotLoggedIn:
		return http.StatusUnauthorized
	case c == api.CodeNotAllowed:
		return http.StatusForbidden
	case c < 200:
		return http.StatusBadRequest
	case c < 300:
		return http.StatusNotFound
	case c < 400:
		return http.StatusConflict
	case c == api.CodeInternal:
		return http.StatusInternalServerError
	}
	return http.StatusServiceUnavailable
}
