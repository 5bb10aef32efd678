package router

import (
	"context"
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
)

// CheckID rejects an invalid document ID.
func CheckID(collection, id string) *api.Error {
	switch {
	case id == "":
		return api.Refuse(api.CodeBadID, "%s: the document ID is empty", collection)
	case len(id) > api.MaxIDBytes:
		return api.Refuse(api.CodeBadID, "%s: the document ID has %d bytes, at most %d are allowed", Subject{collection, id}, len(id), api.MaxIDBytes)
	case doc.CheckID(id) != nil:
		return api.Refuse(api.CodeBadID, "%s: the document ID is not UTF-8, nor an ID of another kind", Subject{collection, id})
	}
	return nil
}

// OldLevelID rejects an ID that the log of a cluster below level 4 cannot have.
func OldLevelID(s Subject) *api.Error {
	return api.Refuse(api.CodeBadID, "%s: an ID that is empty or longer than %d bytes needs cluster level 4 (idb cluster finalize)", s, placement.Level3.MaxIDBytes())
}

// CheckName rejects a collection name that is invalid at every cluster level; the placement group checks the
// current level. Most names are valid, so callers search the view first.
func CheckName(name string) *api.Error {
	if err := placement.CheckCollectionName(name, placement.LatestLevel); err != nil {
		return api.Refuse(api.CodeBadCollection, "%v", err)
	}
	return nil
}

// CheckItem rejects a write that is invalid regardless of the stored document.
func (r *Router) CheckItem(ctx context.Context, v *placement.View, collection string, it *api.WriteItem) *api.Error {
	e := r.checkItemAt(v, collection, it)
	if e == nil || v.Level >= placement.LatestLevel {
		return e
	}
	// The forwarding node may already have seen a higher cluster level.
	if newer, err := r.Opts.Placement.Refresh(ctx); err == nil && newer.Level > v.Level {
		return r.checkItemAt(newer, collection, it)
	}
	return e
}

func (r *Router) checkItemAt(v *placement.View, collection string, it *api.WriteItem) *api.Error {
	switch s := (Subject{collection, it.ID}); {
	case v.Level < placement.Level4 && (it.ID == doc.EmptyID || len(it.ID) > v.Level.MaxIDBytes() && len(it.ID) <= api.MaxIDBytes):
		return OldLevelID(s)
	case it.RestoreCreatedAt == 0:
	case v.Level < placement.Level4:
		return api.Refuse(api.CodeUnsupported, "%s: restoring a document's version needs cluster level 4 (idb cluster finalize)", s)
	case it.Op != api.OpPut && it.Op != api.OpInsert || it.RestoreVersion == 0 || it.RestoreVersion > api.MaxRestoreVersion:
		return api.Refuse(api.CodeBadRequest, "%s: a restored document is written by a put or an insert, with a version from 1 to %d", s, uint64(api.MaxRestoreVersion))
	}
	e := checkWrite(collection, it, r.Limits(v))
	if e == nil && it.Op == api.OpRestore {
		return RejectVault(v, collection, "restoring versions")
	}
	if e == nil && it.FullLanguage && v.Level < placement.Level4 {
		return api.Refuse(api.CodeBadUpdate, "%s: by ID, this update needs cluster level 4 (update by filter, or run idb cluster finalize)", Subject{collection, it.ID})
	}
	return e
}

func checkWrite(collection string, it *api.WriteItem, lim doc.Limits) *api.Error {
	if e := CheckID(collection, it.ID); e != nil {
		return e
	}
	s := Subject{collection, it.ID}
	if it.RequestID == (api.RequestID{}) {
		return api.Refuse(api.CodeBadRequest, "%s: the write has no request ID", s)
	}
	if it.Cond&^(api.CondAbsent|api.CondPresent) != 0 {
		return api.Refuse(api.CodeBadRequest, "%s: unknown condition bits %#x", s, it.Cond)
	}
	if it.Cond&api.CondAbsent != 0 && (it.Cond&api.CondPresent != 0 || it.IfVersion != 0) {
		return api.Refuse(api.CodeBadRequest, "%s: contradictory conditions: the document cannot be both absent and at a version", s)
	}
	if n := len(it.Paths); n > api.MaxPathsBytes || n > 0 && (it.Op != api.OpPut || it.Paths[n-1] != 0) {
		return api.Refuse(api.CodeBadRequest, "%s: only a put has changed paths: at most %d bytes, and each path ends with a zero byte", s, api.MaxPathsBytes)
	}
	if it.Op != api.OpUpdate && it.Op != api.OpUpsert && (it.FullLanguage || len(it.ArrayFilters) > 0) {
		return api.Refuse(api.CodeBadRequest, "%s: only an update has a language and array filters", s)
	}
	switch it.Op {
	case api.OpPut, api.OpInsert:
		if it.Op == api.OpInsert && (it.Cond&api.CondPresent != 0 || it.IfVersion != 0) {
			return api.Refuse(api.CodeBadRequest, "%s: an insert cannot require that the document exists (use put)", s)
		}
		if len(it.Body) == 0 {
			return api.Refuse(api.CodeBadDocument, "%s: the write has no document", s)
		}
		if e := CheckBody(it.ID, it.Body, lim); e != nil {
			return api.Refuse(e.Code, "%s: %s", s, e.Message)
		}
	case api.OpUpdate, api.OpUpsert:
		if it.Op == api.OpUpdate && it.Cond&api.CondAbsent != 0 {
			return api.Refuse(api.CodeBadRequest, "%s: an update cannot require that the document is absent (use insert or upsert)", s)
		}
		if len(it.Body) == 0 {
			return api.Refuse(api.CodeBadUpdate, "%s: the update has no operators", s)
		}
		return checkUpdate(it, s, lim)
	case api.OpDelete:
		if it.Cond&api.CondAbsent != 0 {
			return api.Refuse(api.CodeBadRequest, "%s: a delete cannot require that the document is absent", s)
		}
		if len(it.Body) != 0 {
			return api.Refuse(api.CodeBadRequest, "%s: a delete carries no document", s)
		}
	case api.OpRestore:
		if it.RestoreVersion == 0 {
			return api.Refuse(api.CodeBadRequest, "%s: a restore names the version to restore, from 1", s)
		}
		if len(it.Body) != 0 {
			return api.Refuse(api.CodeBadRequest, "%s: a restore carries no document", s)
		}
	default:
		return api.Refuse(api.CodeBadRequest, "%s: unknown write operation %d", s, it.Op)
	}
	if it.Op != api.OpRestore && it.RestoreVersion != 0 && it.RestoreCreatedAt == 0 {
		return api.Refuse(api.CodeBadRequest, "%s: only a restore names a version to restore", s)
	}
	return nil
}

// CheckNumber rejects a request that lacks the collection's number.
func CheckNumber(name string, number uint32) *api.Error {
	if number == 0 {
		return api.Refuse(api.CodeBadRequest, "%s: the request does not have the collection's number (ask for the collection by its name, or create it, then send the number with every attempt)", Subject{Collection: name})
	}
	return nil
}

func CheckRequestID(id api.RequestID, s Subject) *api.Error {
	if id == (api.RequestID{}) {
		return api.Refuse(api.CodeBadRequest, "%s: the request has no request ID (make a fresh one for each request, the same for its retries)", s)
	}
	return nil
}

// CheckBody rejects a body that cannot be stored under an ID. The message has no subject.
func CheckBody(id string, body doc.Raw, lim doc.Limits) *api.Error {
	if err := doc.CheckBody(body, lim); err != nil {
		code := api.CodeBadDocument
		switch {
		case errors.Is(err, doc.ErrTooLarge):
			code = api.CodeDocumentTooLarge
		case errors.Is(err, doc.ErrTooDeep):
			code = api.CodeTooDeep
		case errors.Is(err, doc.ErrBadID):
			code = api.CodeBadID
		}
		return api.Refuse(code, "%v", err)
	}
	if own, ok := doc.BodyID(body); ok {
		if have, err := doc.StoredID(own); err != nil || have != id {
			return api.Refuse(api.CodeBadDocument, "the document's _id is %s (leave it out, or write to that ID)", own)
		}
	}
	return nil
}
