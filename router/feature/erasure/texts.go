package erasure

import (
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// An error may quote any value of a document. An erasure removes the stored errors that have an identifier, or name an
// erased document: those of jobs and indexes in the catalog, and those of migrations, triggers, sinks and links.

// errorField is the name under which records have an error. keptField has the ID of a document that a migration has skipped.
const errorField, keptField = "error", "id"

// quotes reports whether an error may have erased data. Unless collection is empty, the error is about that one, and
// may name a document by its ID alone.
func (x *erasure) quotes(text, collection string) bool {
	if text == "" || strings.HasSuffix(text, placement.ErasedText) {
		return false
	}
	return x.mentions([]byte(text)) || slices.ContainsFunc(x.hits, func(h *hit) bool {
		id := router.ShowID(h.ID)
		return hasWord([]byte(text), h.Name+"/"+id) || h.Name == collection && hasWord([]byte(" "+text), " "+id)
	})
}

// addErrorTexts adds the records with errors to the targets of a search for copies.
func (x *erasure) addErrorTexts(v *placement.View, targets map[placement.CollectionID]*target) {
	for c := range v.Collections.All() {
		records := slices.Contains([]string{api.PluginRecords, api.ConsumerRecords, api.LinkRecords}, c.Name)
		if c.Dropping() || !records && !strings.HasPrefix(c.Name, api.MigrationRecords) {
			continue
		}
		fields := []string{errorField, keptField}
		if records {
			fields = fields[:1]
		}
		other := targets[c.ID] // it finds other copies there
		isOther := func(v *fsm.Stored, superseded hlc.Timestamp) bool {
			return other != nil && other.matches(v, superseded)
		}
		targets[c.ID] = &target{
			Collection: c,
			matches: func(v *fsm.Stored, superseded hlc.Timestamp) bool {
				return isOther(v, superseded) || !x.withoutErrors(v.Body, fields).Equal(v.Body)
			},
			replace: func(ctx context.Context, tx *session.Tx, collection string, d *api.Document) error {
				if isOther(&fsm.Stored{ID: d.ID, Time: hlc.Timestamp(d.UpdatedAt), Body: d.Body}, 0) {
					return other.replace(ctx, tx, collection, d)
				}
				_, err := tx.Write(ctx, collection, api.WriteItem{Op: api.OpPut, ID: d.ID, Body: x.withoutErrors(d.Body, fields)})
				return err
			},
		}
	}
}

// withoutErrors returns a record in which the texts of some fields are replaced if they may have erased data.
func (x *erasure) withoutErrors(v doc.Raw, fields []string) (out doc.Raw) {
	switch v.Kind() {
	case doc.KindMap:
		out = doc.AppendMapHead(nil, v.Len())
	case doc.KindArray:
		out = doc.AppendArrayHead(nil, v.Len())
	default:
		return v
	}
	for it := v.Iter(); it.Next(); {
		if v.Kind() == doc.KindMap {
			out = doc.AppendText(out, it.Key())
		}
		if text, _ := it.Value().Str(); slices.Contains(fields, string(it.Key())) && x.quotes(text, "") {
			out = doc.AppendString(out, placement.ErasedText)
		} else {
			out = append(out, x.withoutErrors(it.Value(), fields)...)
		}
	}
	return out
}

// noteInCatalog ends the transactions that may have read what is about to be removed, and removes the catalog's errors.
// All deletes are before cutoff.
func (x *erasure) noteInCatalog(ctx context.Context, cutoff hlc.Timestamp, hits []*hit) error {
	v := x.e.Opts.Placement.View()
	if v.Level < placement.Level5 || len(hits) == 0 {
		return nil
	}
	note := &placement.NoteErasure{Time: uint64(cutoff)}
	for _, h := range hits {
		if id := h.target.ID; id != 0 && !engine.IsSystem(h.Name) && !slices.Contains(note.Collections, id) {
			note.Collections = append(note.Collections, id)
		}
	}
	for c := range v.Collections.All() {
		for _, index := range c.Indexes {
			if x.quotes(index.Failed, c.Name) {
				note.Indexes = append(note.Indexes, index.ID)
			}
		}
	}
	for _, j := range v.Jobs {
		if erased, changed := engine.EraseFromJob(j, x.quotes); changed {
			note.Jobs = append(note.Jobs, erased)
		}
	}
	if err := router.Propose(ctx, x.e.Opts.Placement, placement.Command{NoteErasure: note}); err != nil {
		return err
	}
	v, e := x.e.CurrentView(ctx, "")
	if e != nil {
		return e
	}
	_, err := x.e.Opts.Placement.WaitFor(ctx, func(now *placement.View) bool {
		return now.Catalog >= v.Catalog && !slices.ContainsFunc(note.Collections, func(id placement.CollectionID) bool {
			c, _ := now.CollectionByID(id)
			return len(c.Unheard) > 0
		})
	})
	return err
}
