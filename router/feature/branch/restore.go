package branch

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router/engine"
)

// maxCycle bounds the documents that one transaction restores because they need each other.
const maxCycle = 20_000

// restore undoes the changes of a batch, after those that they need. It lists the blocked ones.
func (r *reversion) restore(ctx context.Context, b *engine.Batch, changes []change) error {
	if len(changes) == 0 {
		return nil
	}
	g, err := r.newGraph(ctx)
	if err != nil {
		return err
	}
	own, err := g.load(ctx, b, changes)
	if err != nil {
		return err
	}
	order := components(own)
	r.remember(g)
	if r.Job == "" && slices.ContainsFunc(own, (*node).outlastsExpansion) {
		b.Note(b.Collection, "the earlier versions are from an expansion that has ended, so they have both shapes and the field "+
			api.ExpansionMarker+" (remove the extra fields with an update)")
	}
	if len(g.nodes) > len(own) { // reading them may have outlasted the transaction
		if err := b.Commit(ctx); err != nil {
			return err
		}
	}
	if !r.DryRun {
		if err := r.writeInOrder(ctx, b, order); err != nil {
			return err
		}
	}
	for _, n := range own {
		if err := r.report(ctx, b, n); err != nil {
			return err
		}
	}
	return nil
}

// components returns the cycles and the single nodes that can be restored, each after those that it needs, and
// marks the others as blocked. It is Tarjan's algorithm.
func components(roots []*node) (all [][]*node) {
	var stack []*node
	visited := 0
	var visit func(n *node)
	visit = func(n *node) {
		visited++
		n.order, n.lowest = visited, visited
		first := len(stack)
		stack = append(stack, n)
		for _, other := range n.needs {
			if other.order == 0 {
				visit(other.node)
			}
			if !other.placed {
				n.lowest = min(n.lowest, other.lowest)
			}
		}
		if n.lowest < n.order {
			return
		}
		component := slices.Clone(stack[first:])
		stack = stack[:first]
		if place(component) {
			all = append(all, component)
		}
	}
	for _, n := range roots {
		if n.order == 0 {
			visit(n)
		}
	}
	return all
}

// place reports whether a component can be restored. Otherwise each of its nodes gets the cause that blocks it.
func place(component []*node) bool {
	restorable := true
	for _, n := range component {
		n.placed = true
		for _, other := range n.needs {
			if n.blocked == nil && (!other.pending || other.blocked != nil || other.met != nil && !other.met(other.node)) {
				n.blocked = other.cause
			}
		}
		restorable = restorable && n.pending && n.blocked == nil
	}
	for _, n := range component {
		if !restorable && n.blocked == nil && len(n.needs) > 0 {
			n.blocked = n.needs[0].cause
		}
	}
	return restorable
}

// remember keeps the outcomes that the next graphs could not see in the stored documents.
func (r *reversion) remember(g *graph) {
	if len(r.decided) > maxGraph {
		clear(r.decided)
	}
	for key, n := range g.nodes {
		if len(n.needs) > 0 && (n.blocked != nil || r.DryRun) {
			r.decided[key] = n.blocked
		}
	}
}

// writeInOrder commits components in transactions of about a batch. It leaves the last one in b.Tx.
func (r *reversion) writeInOrder(ctx context.Context, b *engine.Batch, order [][]*node) error {
	var nodes []*node
	size := 0
	for _, component := range order {
		if len(component) > maxCycle {
			return api.Refuse(api.CodeTooManyItems, "%s: more than %d documents reference each other or have exchanged unique values "+
				"(drop the reference or the unique index, run idb job resume, and create it again)", component[0].in.Name, maxCycle)
		}
		if len(nodes) >= engine.VisitDocs || size >= engine.VisitBytes {
			if err := r.write(ctx, b, nodes); err != nil {
				return err
			}
			if err := b.Commit(ctx); err != nil {
				return err
			}
			r.j.Run.Yield(ctx)
			nodes, size = nil, 0
		}
		nodes = append(nodes, component...)
		for _, n := range component {
			size += n.size
		}
	}
	return r.write(ctx, b, nodes)
}

// write buffers the writes of nodes. It fails with a conflict if one has changed since the graph was read.
func (r *reversion) write(ctx context.Context, b *engine.Batch, all []*node) error {
	byCollection := map[*member][]*node{}
	for _, n := range all {
		byCollection[n.in] = append(byCollection[n.in], n)
		if n.evicted {
			changes, err := r.changesOf(ctx, n.in.argument, []string{n.id})
			if err != nil {
				return err
			}
			n.change = changes[0]
		}
	}
	for m, nodes := range byCollection {
		current, err := b.Tx.GetMany(ctx, m.Name, idsOf(nodes))
		if err != nil {
			return err
		}
		for i, n := range nodes {
			if !r.isUnchanged(current[i], n.after) {
				return api.Refuse(api.CodeTxnConflict, "%s: was written during the revert", n.subject())
			}
			if _, err := b.Tx.Write(ctx, m.Name, n.item()); err != nil {
				return err
			}
			b.Add(n.counter(), 1)
			n.before, n.after = nil, nil
		}
	}
	return nil
}

// item returns the write that undoes a change.
func (n *node) item() api.WriteItem {
	if n.before == nil {
		return api.WriteItem{Op: api.OpDelete, ID: n.id}
	}
	item := api.WriteItem{Op: api.OpPut, ID: n.id, Body: n.before.Body, BypassValidation: n.bypass}
	if (n.after == nil || n.after.CreatedAt != n.before.CreatedAt) && !mutant.On(mutant.RevertMovesToEnd) {
		item.RestoreVersion, item.RestoreCreatedAt = 1, n.before.CreatedAt // it gets its next version
	}
	return item
}

// outlastsExpansion reports whether a change restores a version that was written under an expansion, which has ended.
func (n *node) outlastsExpansion() bool {
	if !n.pending || n.blocked != nil || n.before == nil || n.in.Policy(api.PolicyExpansion) != nil {
		return false
	}
	_, marked := doc.Field(n.before.Body, api.ExpansionMarker)
	return marked
}

// counter returns the value of the job that counts a change.
func (n *node) counter() string {
	switch {
	case !n.exists:
		return "deleted"
	case !n.present:
		return "reinserted"
	}
	return "restored"
}

// report lists a document of the batch that is blocked. A dry run counts the others here, because it meets a
// document that another one needs more than once.
func (r *reversion) report(ctx context.Context, b *engine.Batch, n *node) error {
	switch {
	case !n.pending:
	case n.blocked == nil && r.DryRun:
		b.Add(n.counter(), 1)
	case n.blocked == nil:
	case n.blocked != errWritten && r.Job != "": // if it were skipped, the migration would count as undone
		return n.blocked
	default:
		b.Skip(n.id, n.blocked.Message)
		if n.present {
			return r.recordKept(ctx, b, n.id)
		}
	}
	return nil
}
