package session

import (
	"context"
	"strings"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Append adds events to the end of a stream, and returns the stream's new version. The commit depends on
// the stream's last event still being the last.
func (tx *Tx) Append(ctx context.Context, name string, a *api.StreamAppend) (version uint64, err error) {
	op := Op{Name: "append", Collection: name, ID: a.Stream}
	if e := checkAppend(a); e != nil {
		return 0, reject(tx.backend, e.Code, op, "%s", e.Message)
	}
	if err := tx.checkStreams(ctx, op); err != nil {
		return 0, err
	}
	last := api.ScanRequest{Collection: name, Prefix: a.Stream + api.StreamSeparator, Reverse: true, Limit: 1, NoBody: true}
	for d, err := range tx.Scan(ctx, last, 1) {
		if err != nil {
			return 0, err
		}
		_, version, _ = api.ParseEventID(d.ID)
	}
	expected := a.AnyVersion || version == a.Expected
	if !expected && a.Expected != 0 && a.Expected < version {
		if expected, err = tx.hidesAfter(ctx, last, a.Expected); err != nil {
			return 0, err
		}
	}
	if !expected {
		return 0, tx.wrongVersion(ctx, op, last, version, a.Expected)
	}
	items := make([]api.WriteItem, len(a.Events))
	for i := range a.Events {
		version++
		items[i] = api.WriteItem{Op: api.OpInsert, ID: api.EventID(a.Stream, version), Body: a.Events[i].Body(a.Stream, version)}
	}
	// The collection's hook accepts an event only if the commit has read or written its predecessor.
	if before := version - uint64(len(items)); before > 0 {
		if _, err := tx.Get(ctx, name, api.EventID(a.Stream, before)); err != nil {
			return 0, err
		}
	}
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if n, err := tx.writeLocked(ctx, tx.collectionLocked(name), op.Name, items); err != nil {
		if n > 0 { // an append is all or none
			tx.failed = err
		}
		return 0, err
	}
	return version, nil
}

// hidesAfter reports whether an access policy hides all events of a stream after a version. Their reader cannot know
// of them, so they are no conflict. Only a scan without bodies gets the ID of a hidden last event.
func (tx *Tx) hidesAfter(ctx context.Context, last api.ScanRequest, version uint64) (bool, error) {
	last.NoBody = false
	for d, err := range tx.Scan(ctx, last, 1) {
		if err != nil {
			return false, err
		}
		_, visible, _ := api.ParseEventID(d.ID)
		return visible <= version, nil
	}
	return false, nil
}

// CheckStreamName returns an error if no stream can have a name.
func CheckStreamName(name string) *api.Error {
	if name == "" || len(name) > api.MaxStreamNameBytes || !utf8.ValidString(name) || strings.Contains(name, api.StreamSeparator) {
		return api.Refuse(api.CodeBadID, "the name of a stream must have 1 to %d bytes of UTF-8, without %s", api.MaxStreamNameBytes, api.StreamSeparator)
	}
	return nil
}

// CheckEvent returns an error if an event cannot be appended.
func CheckEvent(e *api.NewEvent) *api.Error {
	if e.Type == "" || len(e.Type) > api.MaxEventTypeBytes || !utf8.ValidString(e.Type) {
		return api.Refuse(api.CodeBadDocument, "the type of an event must have 1 to %d bytes of UTF-8", api.MaxEventTypeBytes)
	}
	for _, part := range []doc.Raw{e.Data, e.Metadata} {
		if len(part) > 0 && part.Kind() != doc.KindMap {
			return api.Refuse(api.CodeBadDocument, "the data and the metadata of an event must be objects")
		}
	}
	return nil
}

func checkAppend(a *api.StreamAppend) *api.Error {
	switch {
	case len(a.Events) == 0:
		return api.Refuse(api.CodeBadRequest, "an append needs at least one event")
	case len(a.Events) > api.MaxAppendEvents:
		return api.Refuse(api.CodeTooManyItems, "the append has %d events, and the limit is %d (split it)", len(a.Events), api.MaxAppendEvents)
	case a.AnyVersion && a.Expected != 0:
		return api.Refuse(api.CodeBadRequest, "an append to any version has no expected version")
	}
	for i := range a.Events {
		if e := CheckEvent(&a.Events[i]); e != nil {
			return api.Refuse(e.Code, "event %d: %s", i+1, e.Message)
		}
	}
	return CheckStreamName(a.Stream)
}

// checkStreams keeps an append from creating a collection, or from writing to an ordinary one.
func (tx *Tx) checkStreams(ctx context.Context, op Op) error {
	if cached := tx.backend.CachedCollection(op.Collection); cached != nil && cached.Options.Separator == api.StreamSeparator {
		return nil
	}
	info, err := tx.backend.Collection(ctx, op.Collection)
	switch {
	case codeOf(tx.backend, err) == api.CodeCollectionNotFound:
		return reject(tx.backend, api.CodeCollectionNotFound, op, "the stream collection does not exist (create it with idb stream create)")
	case err != nil:
		return tx.backend.Error(op, nil, err)
	case info.Options.Separator != api.StreamSeparator:
		return reject(tx.backend, api.CodeBadCollection, op, "%s is not a stream collection", op.Collection)
	}
	return nil
}

// wrongVersion returns the error of an append that has seen another version than it expected. The read
// timestamp may be before acknowledged appends, so a version conflict needs a strict read.
func (tx *Tx) wrongVersion(ctx context.Context, op Op, last api.ScanRequest, version, expected uint64) error {
	for d, err := range tx.backend.Scan(ctx, last) {
		if err != nil {
			return tx.backend.Error(op, nil, err)
		}
		_, latest, _ := api.ParseEventID(d.ID)
		if version < latest && latest <= expected {
			tx.backend.Clock().Observe(d.UpdatedAt)
			return reject(tx.backend, api.CodeTxnConflict, op, "the stream has changed since the transaction began (run it again)")
		}
		version = max(version, latest)
		break
	}
	conflict := api.Refuse(api.CodeVersionConflict, "%s: the stream is at version %d, the append expected %d (read the new events and retry)", op, version, expected)
	conflict.Version = version
	return tx.backend.Error(op, conflict, nil)
}
