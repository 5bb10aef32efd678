package branch

import (
	"bytes"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/hook"
)

const (
	// maxGraph bounds the documents that one batch depends on.
	maxGraph = 1_000_000
	// graphBytes bounds the bodies that a graph keeps. It reads the others again when it writes them.
	graphBytes = 32 << 20
	// searchValues is how many deleted documents one query for their referrers names.
	searchValues = 500
)

// graph has the changes of a batch, and the other changes that must be undone before them or together with them:
//
//   - An earlier version needs the documents that hold its unique values now.
//   - It needs the documents that it references and that do not exist now.
//   - A delete needs the documents that reference it now.
//
// A change is blocked if its document was written since, if a rule rejects it, or if it needs a document that the
// revert leaves as it is. The graph only predicts: the commit enforces every rule. It is read from the present
// state, so an interrupted job continues with what remains. A later batch finds nothing to do for a document that
// an earlier one has restored.
type graph struct {
	r       *reversion
	view    *placement.View
	members map[string]*member // by their present names
	nodes   map[docKey]*node
	unread  []*node
	bytes   int
}

// member is a collection that the revert changes.
type member struct {
	*placement.Collection
	argument string // its name in the job
	hooks    hook.Chain
	checked  []*index.Index // the indexes that reject some documents
	// mayBypass says that the schema is that of the earlier time, so a version that violates it was stored under it.
	mayBypass bool
}

type docKey struct {
	collection placement.CollectionID
	id         string
}

// node is one document of a graph.
type node struct {
	change
	in      *member
	own     bool     // the batch visits it
	pending bool     // it has a change to undo
	exists  bool     // afterwards
	present bool     // now
	bypass  bool     // its earlier version violates the schema
	evicted bool     // its versions have to be read again
	size    int      // of its earlier version
	targets []docKey // that its earlier version references
	needs   []need
	blocked *api.Error

	order, lowest int // see components
	placed        bool
}

// need is an edge of a graph. cause is why the dependent is blocked unless the node is restored.
type need struct {
	*node
	cause *api.Error
	met   func(*node) bool // by the node's earlier version; nil: by any
}

// errWritten blocks a document that was written after the start.
var errWritten = api.Refuse(api.CodeVersionConflict, "it was written or deleted since, and stays as it is")

func (n *node) key() docKey { return docKey{n.in.ID, n.id} }

func (n *node) subject() router.Subject { return router.Subject{Collection: n.in.Name, ID: n.id} }

func (r *reversion) newGraph(ctx context.Context) (*graph, error) {
	e := r.j.Engine()
	g := &graph{r: r, members: map[string]*member{}, nodes: map[docKey]*node{}}
	for _, name := range collectionsOf(&r.RevertArgs) {
		c, err := r.j.Follow(ctx, name)
		if err != nil {
			return nil, err
		}
		g.view = e.Opts.Placement.View()
		m := &member{Collection: c, argument: name, hooks: e.HooksFrom(engine.StageDerive).For(c, hook.Revert)}
		if now := c.Policy(api.PolicySchema); now != nil && r.j.Session.Require(api.RightManage, c.Name) == nil {
			then, _ := c.DefinitionAt(r.To, g.view.Revisions(r.To, false)) // an unknown one has no schema
			was := api.FindPolicy(then.Policies, api.PolicySchema)
			m.mayBypass = was != nil && bytes.Equal(was.Body, now.Body)
		}
		for _, x := range c.Indexes {
			if keys, err := index.New(&x.Spec); err == nil && keys.Checks() && !x.Dropped && x.Failed == "" {
				m.checked = append(m.checked, keys)
			}
		}
		g.members[c.Name] = m
	}
	return g, nil
}

// load adds the changes of a batch and all that they need, and returns the nodes of the former.
func (g *graph) load(ctx context.Context, b *engine.Batch, changes []change) (own []*node, err error) {
	m := g.members[b.Collection]
	if m == nil {
		return nil, api.Refuse(api.CodeTxnConflict, "%s was renamed", b.Collection)
	}
	for _, c := range changes {
		selected, err := g.r.selects(ctx, m.argument, &c)
		if err != nil {
			return nil, err
		}
		if selected {
			n := &node{change: c, in: m, own: true, pending: true}
			own = append(own, n)
			g.nodes[n.key()] = n
		}
	}
	current, err := b.Tx.GetMany(ctx, m.Name, idsOf(own))
	if err == nil {
		err = g.examine(ctx, m, own, current)
	}
	for err == nil && len(g.unread) > 0 {
		g.r.j.Run.Yield(ctx)
		err = g.loadNext(ctx)
	}
	return own, err
}

// loadNext reads and examines a few documents of one collection that others need.
func (g *graph) loadNext(ctx context.Context) error {
	m, count := g.unread[0].in, 1
	for count < min(len(g.unread), engine.GetDocs) && g.unread[count].in == m {
		count++
	}
	nodes := g.unread[:count]
	g.unread = g.unread[count:]
	changes, err := g.r.changesOf(ctx, m.argument, idsOf(nodes))
	if err != nil {
		return err
	}
	for i, n := range nodes {
		n.change = changes[i]
		if n.pending, err = g.r.selects(ctx, m.argument, &n.change); err != nil {
			return err
		}
	}
	current, err := g.r.j.Session.Backend().Get(ctx, m.Name, idsOf(nodes), 0)
	if err != nil {
		return err
	}
	if err := g.examine(ctx, m, nodes, current); err != nil {
		return err
	}
	for _, n := range nodes {
		g.bytes += bodyBytes(n.before) + bodyBytes(n.after)
		if g.bytes > graphBytes {
			n.before, n.after, n.evicted = nil, nil, true
		}
	}
	return nil
}

// examine finds what blocks some documents of a collection, and what they need.
func (g *graph) examine(ctx context.Context, m *member, nodes []*node, current []*api.Document) error {
	var puts, deletes []*node
	for i, n := range nodes {
		n.exists, n.present, n.size = n.before != nil, current[i] != nil, bodyBytes(n.before)
		n.pending = n.pending && !sameDocument(current[i], n.before)
		if !n.pending {
			continue
		}
		g.eachLink(m, n.before, func(target docKey, _ *reference.Reference) { n.targets = append(n.targets, target) })
		blocked, decided := g.r.decided[n.key()]
		switch {
		case !g.r.isUnchanged(current[i], n.after):
			n.blocked = errWritten
			continue
		case decided:
			n.blocked = blocked
			continue
		}
		if err := g.runHooks(ctx, n); err != nil {
			return err
		}
		switch {
		case n.blocked != nil || mutant.On(mutant.RevertUnordered):
		case n.exists:
			puts = append(puts, n)
		default:
			deletes = append(deletes, n)
		}
	}
	if err := g.needHolders(ctx, m, puts); err != nil {
		return err
	}
	if err := g.needTargets(ctx, m, puts); err != nil {
		return err
	}
	for _, from := range g.view.Collections.Referrers(m.Name) {
		for some := range slices.Chunk(deletes, searchValues) {
			if err := g.needReferrers(ctx, from, some); err != nil {
				return err
			}
		}
	}
	return nil
}

// runHooks blocks a change that an index, the schema or the kind of the collection rejects. It runs no code of users.
func (g *graph) runHooks(ctx context.Context, n *node) error {
	for i := 0; n.before != nil && i < len(n.in.checked); i++ {
		if why := n.in.checked[i].Misfit(n.id, n.before.Body); why != "" {
			n.blocked = api.Refuse(api.CodeBadIndex, "%s: %s", n.subject(), why)
			return nil
		}
	}
	for len(n.in.hooks) > 0 {
		c := hook.Change{Writer: hook.Writer{Origin: hook.Revert}, Collection: n.in.Collection, ID: n.id, Bypass: n.bypass}
		if n.after != nil {
			c.Old = n.after.Body
		}
		if n.before != nil {
			c.New = n.before.Body
		}
		rejection, err := n.in.hooks.Run(ctx, &c, g.r.j.Engine().Limits(g.view))
		switch {
		case rejection == nil:
			return err
		case n.bypass || !n.in.mayBypass:
			n.blocked = api.Refuse(rejection.Code, "%s: %s", n.subject(), rejection.Message)
			return nil
		}
		n.bypass = true
	}
	return nil
}

// require adds an edge to a document. It blocks the node if the revert does not change that document's collection.
func (g *graph) require(n *node, collection, id string, edge need) error {
	m := g.members[collection]
	switch {
	case m == nil:
		n.blocked = edge.cause
		return nil
	case len(g.nodes) >= maxGraph:
		return api.Refuse(api.CodeTooManyItems, "%s: its revert depends on more than %d documents (drop the reference or the unique index, "+
			"run idb job resume, and create it again)", n.subject(), maxGraph)
	}
	edge.node = g.nodes[docKey{m.ID, id}]
	if edge.node == nil {
		edge.node = &node{change: change{id: id}, in: m}
		g.nodes[edge.key()] = edge.node
		g.unread = append(g.unread, edge.node)
	}
	n.needs = append(n.needs, edge)
	return nil
}

// needHolders adds the documents that hold the unique values of earlier versions.
func (g *graph) needHolders(ctx context.Context, m *member, puts []*node) error {
	if len(puts) == 0 || unique.SetOf(m.Collection) == nil {
		return nil
	}
	req := &api.UniqueValuesRequest{Collection: m.Name}
	for _, n := range puts {
		req.Docs = append(req.Docs, api.Document{ID: n.id, Body: n.before.Body})
	}
	// As the node, because a dry run lacks the write permission. The submitter may read every holder.
	reply, err := g.r.j.Engine().NewSession(nil).Backend().UniqueValues(ctx, req)
	for _, v := range reply.Values {
		if err == nil && v.Error != nil {
			err = g.require(puts[v.Doc], m.Name, v.Holder, need{cause: v.Error})
		}
	}
	return err
}

// eachLink passes the references of a version to visit. d may be nil.
func (g *graph) eachLink(m *member, d *api.Document, visit func(target docKey, ref *reference.Reference)) {
	all := m.References()
	for i := 0; d != nil && i < len(all); i++ {
		to, exists := g.view.Collection(all[i].To)
		for _, value := range all[i].Values(d.Body) {
			if id := reference.Target(value); id != "" && exists {
				visit(docKey{to.ID, id}, &all[i])
			}
		}
	}
}

// needTargets adds the missing documents that earlier versions reference.
func (g *graph) needTargets(ctx context.Context, m *member, puts []*node) error {
	type link struct {
		from *node
		to   string
	}
	added := map[*reference.Reference][]link{}
	for _, n := range puts {
		known := map[docKey]bool{n.key(): true}
		g.eachLink(m, n.after, func(target docKey, _ *reference.Reference) { known[target] = true })
		g.eachLink(m, n.before, func(target docKey, ref *reference.Reference) {
			if !known[target] {
				known[target] = true
				added[ref] = append(added[ref], link{n, target.id})
			}
		})
	}
	reads := g.r.j.Engine().NewSession(nil).Backend() // a write would reveal as much
	for ref, links := range added {
		for some := range slices.Chunk(links, engine.GetDocs) {
			ids := make([]string, len(some))
			for i, l := range some {
				ids[i] = l.to
			}
			found, err := reads.Get(ctx, ref.To, ids, 0)
			for i := 0; err == nil && i < len(found); i++ {
				if l := some[i]; found[i] == nil {
					cause := api.Refuse(api.CodeReferenceViolation, "%s: %s references %s, which does not exist",
						l.from.subject(), ref.Field, router.Subject{Collection: ref.To, ID: l.to})
					err = g.require(l.from, ref.To, l.to, need{cause: cause, met: func(target *node) bool { return target.exists }})
				}
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// needReferrers adds the documents of one collection that reference documents to delete.
func (g *graph) needReferrers(ctx context.Context, from placement.Referrer, deletes []*node) error {
	req := api.FindRequest{Collection: from.Collection.Name, Fields: engine.Object(from.Field, doc.AppendInt(nil, 1)), Collation: collation.Simple}
	if x := from.Collection.ReferenceIndex(from.Field); x != nil && x.Usable() {
		req.Hint = x.Spec.Name
	}
	if g.members[req.Collection] == nil { // one referrer blocks a delete, so the next query can omit it
		req.Limit = 2 * searchValues
	}
	for more := true; more; {
		var values []doc.Raw
		edges := map[string]need{} // by the ID of the delete
		for _, n := range deletes {
			value, _ := doc.IDValue(n.id)
			if n.blocked != nil || reference.Target(value) == "" {
				continue
			}
			cause := api.Refuse(api.CodeReferenceViolation, "%s: is referenced by %s of %s", n.subject(), from.Field, req.Collection)
			values = append(values, value)
			edges[n.id] = need{n, cause, func(referrer *node) bool { return !slices.Contains(referrer.targets, n.key()) }}
		}
		if len(values) == 0 {
			return nil
		}
		req.Filter = reference.In(from.Field, values)
		found := uint64(0)
		for d, err := range g.r.j.Engine().NewSession(nil).Documents(ctx, req) {
			if err != nil {
				return err
			}
			for _, value := range from.Values(d.Body) {
				if edge, ok := edges[reference.Target(value)]; ok {
					found++
					if err := g.require(edge.node, req.Collection, d.ID, edge); err != nil {
						return err
					}
				}
			}
		}
		more = req.Limit > 0 && found >= req.Limit
	}
	return nil
}

func idsOf(nodes []*node) []string {
	ids := make([]string, len(nodes))
	for i, n := range nodes {
		ids[i] = n.id
	}
	return ids
}
