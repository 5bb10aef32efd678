package erasure

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/router/feature/cdc"
	"github.com/impossibledb/idb/router/feature/views"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// target says how an erasure treats the documents of one collection.
type target struct {
	*placement.Collection // of index entries: their owner
	// matches reports whether a version has to go. superseded is the timestamp of the next one, or 0.
	matches func(v *fsm.Stored, superseded hlc.Timestamp) bool
	// replace supersedes a current version that matches. If it is nil, that version stays.
	replace func(ctx context.Context, tx *session.Tx, collection string, d *api.Document) error
	// erasesID reports whether the ID of a deleted document goes too. If it is nil, none does.
	erasesID func(id string) bool
}

// maxText is how much of an identifier is looked for in other records. Error texts shorten values.
const maxText = 32

// findDocuments searches the selected collections, once in each attempt.
func (x *erasure) findDocuments(ctx context.Context) (err error) {
	if x.erased != nil {
		return nil
	}
	var e *api.Error
	if x.view, e = x.e.CurrentView(ctx, ""); e != nil {
		return e
	}
	x.targets, x.texts, x.times = map[placement.CollectionID]*target{}, map[string]bool{}, map[hlc.Timestamp]bool{}
	for c := range x.view.Collections.All() {
		if selectors := x.selectorsOf(x.view, c); len(selectors) > 0 {
			x.targets[c.ID] = x.selected(c, selectors)
		}
	}
	// The catalog has forgotten a purged collection, so every selector applies to it.
	purged := x.selected(&placement.Collection{Name: "purged collections", DroppedAt: 1}, x.Selectors)
	if x.hits, err = x.search(ctx, fsm.StoredQuery{Purged: true}, x.targets, purged); err != nil {
		return err
	}
	x.erased = map[documentKey]*hit{}
	for _, h := range x.hits {
		x.erased[documentKey{h.Erasure.Collection, h.ID}] = h
	}
	return nil
}

// selectorsOf returns the selectors of a collection. Those of a name also apply to its branches, and to the
// dropped collections that have had it.
func (x *erasure) selectorsOf(v *placement.View, c *placement.Collection) []api.Selector {
	if engine.IsSystem(c.Name) || c.Policy(api.PolicyMaterialized) != nil {
		return nil
	}
	var origin api.BranchOrigin
	if p := c.Policy(api.PolicyBranch); p != nil {
		_ = doc.Raw(p.Body).Decode(&origin) // validated when it was set
	}
	// Unrelated collections can share a hash name, so it decides only if the branch's source is not known.
	sourceKnown := slices.ContainsFunc(origin.Collections, func(name string) bool {
		if api.InDatabase(origin.Name, name) != c.Name {
			return false
		}
		source, e := engine.CollectionSince(v, name, origin.At)
		return e == nil && source.Policy(api.PolicyBranch) == nil
	})
	return slices.DeleteFunc(slices.Clone(x.Selectors), func(s api.Selector) bool {
		hash := s.Collection
		if source, ok := v.Collection(s.Collection); ok {
			hash = source.Hash()
		}
		related := c.Dropping() && c.Hash() == s.Collection
		if origin.Name != "" {
			related = !sourceKnown && c.Hash() == hash // a restored branch has its own hash name
		}
		related = related || slices.Contains(origin.Collections, s.Collection) && api.InDatabase(origin.Name, s.Collection) == c.Name
		return s.Collection != "" && s.Collection != c.Name && !related
	})
}

func (x *erasure) selected(c *placement.Collection, selectors []api.Selector) *target {
	t := &target{Collection: c, replace: deleteDocument, erasesID: x.erasesID}
	stream := c.Policy(api.PolicyStreams) != nil
	if stream {
		t.replace = emptyEvent
	}
	t.matches = func(v *fsm.Stored, superseded hlc.Timestamp) bool {
		return !(stream && superseded == 0 && isEmptyEvent(api.EventOf(v.ID, v.Body))) && x.isSelected(selectors, v.ID, v.Body)
	}
	return t
}

// isEmptyEvent looks at the data too, because a client may append an event of any type.
func isEmptyEvent(e api.Event) bool {
	return e.Type == api.ErasedEvent && bytes.Equal(e.Data, doc.EmptyMap()) && e.Metadata == nil
}

// isSelected evaluates selectors. The job has only digests, so it learns the identifiers from its matches.
func (x *erasure) isSelected(selectors []api.Selector, id string, body doc.Raw) (selected bool) {
	for _, s := range selectors {
		for _, value := range s.Matches(x.j.ID, id, body) {
			selected = true
			if text, _ := value.Str(); text != "" {
				x.texts[text[:min(len(text), maxText)]] = true
				continue
			}
			// A number alone would be found everywhere, so it is looked for after its field's name.
			name := s.Path[strings.LastIndexByte(s.Path, '.')+1:]
			x.texts[name+string(value)], x.texts[name+`":`+string(doc.Form2.AppendJSON(nil, value))] = true, true
			if strings.HasPrefix(s.Path+".", doc.FieldID+".") {
				x.texts[id] = true
			}
		}
	}
	return selected
}

func (x *erasure) erasesID(id string) bool {
	return x.IDs == api.EraseAllIDs || x.IDs != api.EraseNoIDs && x.containsIdentifier([]byte(id))
}

// affectedView is a materialized view that depends on a collection with erased documents.
type affectedView struct {
	*placement.Collection
	root    placement.CollectionID
	grouped bool // its IDs are not those of the root
}

// affectedViews lists each view after its source.
func (x *erasure) affectedViews() []affectedView {
	var all []affectedView
	for _, h := range x.hits {
		if !slices.ContainsFunc(all, func(root affectedView) bool { return root.Collection == h.target.Collection }) {
			all = append(all, affectedView{Collection: h.target.Collection, root: h.Erasure.Collection})
		}
	}
	roots := len(all)
	for i := 0; i < len(all); i++ {
		for c := range x.view.Collections.All() {
			d := views.DefinitionOf(c)
			if d.Source(x.view) != all[i].Name || slices.ContainsFunc(all, func(seen affectedView) bool { return seen.ID == c.ID }) {
				continue
			}
			stages, err := pipeline.ParseIncremental(d.Pipeline)
			all = append(all, affectedView{c, all[i].root, all[i].grouped || err != nil || stages.Group != nil})
		}
	}
	return all[roots:]
}

// branchesOf returns the copies of a materialized view in branches, with their timestamps. They are ordinary collections.
func (x *erasure) branchesOf(view affectedView) map[*placement.Collection]hlc.Timestamp {
	all := map[*placement.Collection]hlc.Timestamp{}
	for c := range x.view.Collections.All() {
		var origin api.BranchOrigin
		if p := c.Policy(api.PolicyBranch); p != nil && doc.Raw(p.Body).Decode(&origin) == nil &&
			slices.Contains(origin.Collections, view.Name) && api.InDatabase(origin.Name, view.Name) == c.Name {
			all[c] = hlc.Timestamp(origin.At)
		}
	}
	return all
}

// addBranchedRows selects the rows that branches have copied from a view of erased versions. A group's row cannot be
// computed again there.
func (x *erasure) addBranchedRows(view affectedView, targets map[placement.CollectionID]*target) {
	if view.grouped {
		return
	}
	for c, at := range x.branchesOf(view) {
		targets[c.ID] = &target{Collection: c, replace: deleteDocument, erasesID: x.erasesID, matches: func(v *fsm.Stored, _ hlc.Timestamp) bool {
			h := x.erased[documentKey{view.root, v.ID}]
			return h != nil && (h.current || at <= h.Through)
		}}
	}
}

// findCopies searches what the cluster has derived from the erased documents up to a timestamp.
func (x *erasure) findCopies(ctx context.Context, cutoff hlc.Timestamp) ([]*hit, error) {
	targets := map[placement.CollectionID]*target{}
	// derived selects the history of the documents for which of is true. Nothing maintains a dropped
	// collection, so there it selects current versions too.
	derived := func(id placement.CollectionID, c *placement.Collection, erasesID func(string) bool, of func(v *fsm.Stored, obsolete bool) bool) {
		targets[id] = &target{Collection: c, erasesID: erasesID, matches: func(v *fsm.Stored, superseded hlc.Timestamp) bool {
			obsolete := superseded != 0 && superseded <= cutoff || len(v.Body) == 0 && v.Time <= cutoff
			return (obsolete || c.Dropping()) && of(v, obsolete)
		}}
	}
	always := func(string) bool { return true }
	for _, t := range x.targets {
		held := func(v *fsm.Stored, obsolete bool) bool {
			holder, _ := unique.Holder(v.Body)
			h := x.erased[documentKey{t.ID, holder}]
			return h != nil && (obsolete || h.current)
		}
		if len(t.Options.Unique) > 0 {
			derived(unique.Entries(t.ID), t.Collection, always, held)
		}
		for _, index := range t.Indexes {
			if index.Spec.ByValue() || index.Releasing {
				derived(unique.IndexEntries(index.ID), t.Collection, always, held)
			}
		}
	}
	for _, view := range x.affectedViews() {
		// Any earlier result of a group may include the person, and its ID is a value of a document.
		erasesID := func(id string) bool { return x.erasesID(id) || view.grouped && x.IDs != api.EraseNoIDs }
		derived(view.ID, view.Collection, erasesID, func(v *fsm.Stored, _ bool) bool {
			return view.grouped || x.erased[documentKey{view.root, v.ID}] != nil
		})
		if state, ok := x.view.Collection(views.StateName(view.ID)); ok {
			derived(state.ID, state, always, func(*fsm.Stored, bool) bool { return true })
		}
		x.addBranchedRows(view, targets)
	}
	isResult := func(v *fsm.Stored, _ hlc.Timestamp) bool {
		return v.Time == 0 || x.times[v.Time] || x.isMentionedIn(v.Body)
	}
	now := x.e.Opts.Placement.View()
	if c, ok := now.Collection(api.SessionRecords); ok {
		targets[c.ID] = &target{Collection: c, matches: isResult, replace: x.e.StripRecord}
	}
	if c, ok := now.Collection(api.ConsumerRecords); ok {
		targets[c.ID] = &target{Collection: c, matches: x.isConsumerCopy, replace: deleteDocument}
	}
	for _, name := range []string{api.LinkRecords, api.LinkStates} {
		if c, ok := now.Collection(name); ok {
			targets[c.ID] = &target{Collection: c, matches: x.isLinkCopy, replace: x.eraseLinkCopy}
		}
	}
	x.addErrorTexts(now, targets)
	if err := x.checkpointGroups(ctx); err != nil {
		return nil, err
	}
	return x.search(ctx, fsm.StoredQuery{Results: true}, targets, &target{Collection: new(placement.Collection), matches: isResult})
}

// isConsumerCopy matches dead letters, and earlier positions of consumers, which may end in an ID.
func (x *erasure) isConsumerCopy(v *fsm.Stored, superseded hlc.Timestamp) bool {
	letter, err := cdc.DecodeLetter(v.Body)
	if err != nil {
		return superseded != 0 && x.isMentionedIn(v.Body)
	}
	event := &letter.Event
	if h := x.erased[documentKey{placement.CollectionID(event.Number), event.Doc.ID}]; h != nil && event.Time <= uint64(h.Through) {
		return true
	}
	t := x.targets[placement.CollectionID(event.Number)] // a letter outlives the history
	return t != nil && (t.matches(&fsm.Stored{ID: event.Doc.ID, Body: event.Doc.Body}, 0) || t.matches(&fsm.Stored{ID: event.Doc.ID, Body: event.Was.Body}, 0))
}
