package plugins

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/session"
)

const (
	maxFoundBytes = 8 << 20
	maxHTTPBytes  = 1 << 20 // of a response's body
	maxRedirects  = 5
	httpTimeout   = 10 * time.Second
)

// host serves the requests of a procedure or a trigger within its transaction. It checks the plugin's grant; the
// transaction checks the permissions of its user.
type host struct {
	*handler
	tx *session.Tx
}

// arguments are those of all database requests.
type arguments struct {
	Collection string  `json:"collection"`
	ID         doc.Raw `json:"id"`
	Document   doc.Raw `json:"document"`
	Update     doc.Raw `json:"update"`
	Upsert     bool    `json:"upsert"`
	Filter     doc.Raw `json:"filter"`
	Sort       doc.Raw `json:"sort"`
	Limit      uint64  `json:"limit"`
}

var rightOf = map[string]api.Rights{
	"get": api.RightRead, "find": api.RightRead, "insert": api.RightWrite, "put": api.RightWrite, "update": api.RightWrite, "delete": api.RightWrite,
}

func (h *host) serve(ctx context.Context, op string, args doc.Raw) (doc.Raw, error) {
	if op == "http" {
		return h.http(ctx, args)
	}
	var a arguments
	switch err := args.Decode(&a); {
	case rightOf[op] == 0:
		return nil, h.fail("it made the unknown request %.40q", op)
	case err != nil:
		return nil, h.fail("its request %s is invalid: %v", op, err)
	case !h.Current.Grant.Allows(rightOf[op], a.Collection):
		return nil, h.fail("it was not granted %s on %.100q", rightOf[op], a.Collection)
	case op == "find":
		return h.find(ctx, &a)
	case op == "insert":
		if a.ID, _ = doc.Field(a.Document, doc.FieldID); isMissing(a.ID) {
			a.ID = text(session.NewDocumentID())
		}
	}
	id, err := doc.IDOf(a.ID)
	if err != nil || isMissing(a.ID) || doc.CheckID(id) != nil {
		return nil, h.fail("its request %s has no valid ID", op)
	}
	switch op {
	case "insert":
		return a.ID, h.store(ctx, &a, api.OpInsert, id)
	case "put":
		return nil, h.store(ctx, &a, api.OpPut, id)
	}
	if op == "update" && a.Upsert {
		return doc.AppendBool(nil, true), h.write(ctx, &a, api.WriteItem{Op: api.OpUpsert, ID: id, Body: a.Update})
	}
	d, err := h.tx.Get(ctx, a.Collection, id)
	if router.CodeOf(err) == api.CodeCollectionNotFound {
		err = h.tx.CreateWritten(ctx, a.Collection)
	}
	switch {
	case err != nil:
		return nil, err
	case d == nil && op == "update":
		return doc.AppendBool(nil, false), nil
	case d == nil:
		return nil, nil
	case op == "update":
		return doc.AppendBool(nil, true), h.write(ctx, &a, api.WriteItem{Op: api.OpUpdate, ID: id, Body: a.Update})
	case op == "delete":
		return nil, h.write(ctx, &a, api.WriteItem{Op: api.OpDelete, ID: id})
	}
	return doc.AppendForeign(nil, id, d.Body), nil
}

func isMissing(v doc.Raw) bool { return len(v) == 0 || v.Kind() == doc.KindNull }

func (h *host) store(ctx context.Context, a *arguments, op api.WriteOp, id string) error {
	body, err := h.bodyOf(id, a.Document)
	if err != nil {
		return err
	}
	return h.write(ctx, a, api.WriteItem{Op: op, ID: id, Body: body})
}

func (h *host) write(ctx context.Context, a *arguments, item api.WriteItem) error {
	item.RequestID = h.tx.ID()
	if e := cmp.Or(router.CheckName(a.Collection), h.s.e.CheckItem(ctx, h.s.view(), a.Collection, &item)); e != nil {
		return h.fail("its write is invalid: %s", e.Message)
	}
	_, err := h.tx.Write(ctx, a.Collection, item)
	return err
}

func (h *host) find(ctx context.Context, a *arguments) (doc.Raw, error) {
	req := api.FindRequest{Collection: a.Collection, Limit: a.Limit, Foreign: true}
	if !isMissing(a.Filter) {
		req.Filter = a.Filter
	}
	if !isMissing(a.Sort) {
		req.Sort = a.Sort
	}
	// Both a view and $plugin would reach beyond the grant.
	if _, err := query.ParseFilter(req.Filter, query.Options{Foreign: true, Now: time.Now(), Text: true}); err != nil {
		return nil, h.fail("its filter is invalid: %v", err)
	}
	if _, exists := h.s.view().Collection(a.Collection); !exists {
		if view, err := h.s.node.IsView(ctx, a.Collection); err != nil {
			return nil, err
		} else if view {
			return nil, h.fail("%s is a view, which plugins cannot read", a.Collection)
		}
	}
	cursor, err := h.tx.Find(ctx, req)
	if e, ok := errors.AsType[*api.Error](err); ok && e.Mongo == api.MongoIsView {
		return nil, h.fail("%s is a view, which plugins cannot read", a.Collection)
	} else if router.CodeOf(err) == api.CodeCollectionNotFound {
		return doc.AppendArrayHead(nil, 0), h.tx.CreateWritten(ctx, a.Collection)
	} else if err != nil {
		return nil, err
	}
	defer cursor.Close()
	var found []byte
	for n := 0; len(found) <= maxFoundBytes; n++ {
		d, err := cursor.Next(ctx)
		if d == nil || err != nil {
			return append(doc.AppendArrayHead(nil, n), found...), err
		}
		found = doc.AppendForeign(found, d.ID, d.Body)
	}
	return nil, h.fail("its query of %s found more than %d MiB (add a limit)", a.Collection, maxFoundBytes>>20)
}

// allowHost checks a URL against the grant.
func (h *host) allowHost(u *url.URL) error {
	name, hosts := strings.ToLower(u.Hostname()), h.Current.Grant.Hosts
	port := cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme])
	address := net.JoinHostPort(name, port)
	switch {
	case u.Scheme != "http" && u.Scheme != "https":
		return errors.New("the URL must begin with http:// or https://")
	case slices.Contains(hosts, address), u.Scheme == "https" && port == "443" && slices.Contains(hosts, strings.TrimSuffix(address, ":443")):
		return nil
	}
	return fmt.Errorf("the plugin was not granted the host %.300q", address)
}

// http sends a request of a trigger. Its errors omit the URL, which may have a secret.
func (h *host) http(ctx context.Context, args doc.Raw) (doc.Raw, error) {
	if h.call.Kind != api.PluginTrigger {
		return nil, h.fail("only triggers can make HTTP requests")
	}
	var a struct {
		Method  string            `json:"method"`
		URL     string            `json:"url"`
		Headers map[string]string `json:"headers"`
		Body    doc.Raw           `json:"body"`
	}
	if err := args.Decode(&a); err != nil {
		return nil, h.fail("its request http is invalid: %v", err)
	}
	body, ok := a.Body.Bytes()
	if !ok {
		if body, ok = a.Body.Text(); !ok && !isMissing(a.Body) {
			return nil, h.fail("the body of its HTTP request is neither bytes nor a string")
		}
	}
	limited, cancel := context.WithTimeout(ctx, httpTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(limited, a.Method, a.URL, bytes.NewReader(body))
	if err != nil {
		return nil, h.fail("the method or the URL of its HTTP request is invalid")
	}
	for name, value := range a.Headers {
		req.Header.Set(name, value)
	}
	reply, err := h.roundTrip(req)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err
	}
	if err == nil || ctx.Err() != nil {
		return reply, ctx.Err()
	}
	return nil, h.fail("HTTP request: %v", err)
}

func (h *host) roundTrip(req *http.Request) (doc.Raw, error) {
	if err := h.allowHost(req.URL); err != nil {
		return nil, err
	}
	client := http.Client{Transport: h.s.transport, CheckRedirect: func(next *http.Request, via []*http.Request) error {
		if len(via) > maxRedirects {
			return fmt.Errorf("more than %d redirects", maxRedirects)
		}
		return h.allowHost(next.URL)
	}}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxHTTPBytes+1))
	if err != nil {
		return nil, err
	}
	if len(body) > maxHTTPBytes {
		return nil, fmt.Errorf("the response has more than %d MiB", maxHTTPBytes>>20)
	}
	headers := doc.D{}
	for name, values := range resp.Header {
		headers[strings.ToLower(name)] = strings.ToValidUTF8(strings.Join(values, ", "), "\uFFFD")
	}
	return object(field{"status", doc.AppendInt(nil, int64(resp.StatusCode))}, field{"headers", encode(headers)}, field{"body", doc.AppendBytes(nil, body)}), nil
}
