package router

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/update"
	"github.com/impossibledb/idb/txn/hlc"
)

// An update by ID is in one of two languages. Package update has the operators that Apply evaluates; they
// are frozen. Package query has MongoDB's whole language, which is evaluated before the log
// (api.WriteItem.FullLanguage).

// checkUpdate rejects an update that is invalid for every document. It sets FullLanguage if only that
// language has the update's operators.
func checkUpdate(it *api.WriteItem, s Subject, lim doc.Limits) *api.Error {
	// An update that is much larger than a document cannot make one that may be stored.
	if most := lim.MaxBytes + 64<<10; len(it.Body)+len(it.ArrayFilters) > most {
		return api.Refuse(api.CodeDocumentTooLarge, "%s: the update has %d bytes, at most %d are allowed", s, len(it.Body)+len(it.ArrayFilters), most)
	}
	var frozenErr error
	if !it.FullLanguage && len(it.ArrayFilters) == 0 {
		if _, frozenErr = update.Parse(it.Body, lim.Form); frozenErr == nil {
			return nil
		}
	}
	_, err := parseUpdate(it, nil, time.Now())
	if err == nil {
		it.FullLanguage = true
		return nil
	}
	if frozenErr != nil && !namesFullLanguage(it.Body) {
		err = frozenErr
	}
	code := api.CodeBadUpdate
	if invalid, ok := errors.AsType[*update.Error](err); ok {
		code = invalid.Code
	}
	return api.Refuse(code, "%s: %v", s, err)
}

// namesFullLanguage guesses which parser has the more helpful error for an invalid update.
func namesFullLanguage(body doc.Raw) bool {
	return body.Kind() == doc.KindArray ||
		bytes.Contains(body, []byte(".$[")) || bytes.Contains(body, []byte("$bit")) || bytes.Contains(body, []byte("$pullAll"))
}

func parseUpdate(it *api.WriteItem, filter *query.Filter, now time.Time) (*query.Update, error) {
	for _, raw := range [][]byte{it.Body, it.ArrayFilters} {
		if len(raw) > 0 {
			if err := doc.Check(raw, doc.Limits{MaxBytes: len(raw), MaxDepth: 2 * doc.Form2.MaxDepth(), Form: doc.Form2}); err != nil {
				return nil, err
			}
		}
	}
	u, err := query.ParseUpdate(query.UpdateSpec{Update: it.Body, ArrayFilters: it.ArrayFilters}, filter, query.Options{Now: now})
	if err == nil && u.Replaces() {
		return nil, errors.New(`an update has operators, such as {"$set": {"name": "Ada"}}, or is a pipeline (put replaces a document)`)
	}
	return u, err
}

// Evaluate returns the body that a write gives a document; nil is a delete. old.Body is nil if the document
// does not exist. A rejection is final and its message has no subject. err is the end of ctx.
func Evaluate(ctx context.Context, it *api.WriteItem, old *api.Document, now hlc.Timestamp, lim doc.Limits) (body doc.Raw, rejection *fsm.RejectedWrite, err error) {
	if !it.FullLanguage {
		body, rejection = fsm.Evaluate(it, old.Body != nil, old.Version, old.Body, now, lim)
		return body, rejection, nil
	}
	if rejection = fsm.CheckConditions(it, old.Body != nil, old.Version); rejection != nil {
		return nil, rejection, nil
	}
	body, err = applyUpdate(ctx, it, old, now.Time())
	if ctx.Err() != nil {
		return nil, nil, ctx.Err()
	}
	var failed *query.Error
	switch {
	case errors.As(err, &failed) && (failed.Code == api.CodeDocumentTooLarge || failed.Code == api.CodeTooDeep):
		return nil, &fsm.RejectedWrite{Code: failed.Code, Detail: err.Error()}, nil
	case err != nil:
		return nil, &fsm.RejectedWrite{Code: api.CodeUpdateFailed, Detail: err.Error()}, nil
	}
	if e := CheckBody(it.ID, body, lim); e != nil {
		return nil, &fsm.RejectedWrite{Code: e.Code, Detail: e.Message}, nil
	}
	return body, nil, nil
}

func applyUpdate(ctx context.Context, it *api.WriteItem, old *api.Document, now time.Time) (doc.Raw, error) {
	if old.Body != nil {
		u, err := parseUpdate(it, nil, now)
		if err != nil {
			return nil, err
		}
		meta := doc.Meta{ID: it.ID, Version: old.Version, Created: hlc.Timestamp(old.CreatedAt), Updated: hlc.Timestamp(old.UpdatedAt)}
		body, _, err := u.ApplyContext(ctx, old.Body, meta)
		return body, err
	}
	// An upsert starts from the filter {_id: {$eq: ID}}.
	id, err := doc.IDValue(it.ID)
	if err != nil {
		return nil, err
	}
	equals := doc.AppendString(doc.AppendMapHead(doc.AppendString(doc.AppendMapHead(nil, 1), "_id"), 1), "$eq")
	filter, err := query.ParseFilter(append(equals, id...), query.Options{})
	if err != nil {
		return nil, err
	}
	u, err := parseUpdate(it, filter, now)
	if err != nil {
		return nil, err
	}
	_, body, err := u.InsertContext(ctx)
	return body, err
}
