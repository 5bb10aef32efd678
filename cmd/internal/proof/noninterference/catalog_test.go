package noninterference

import (
	"fmt"
	"math/rand/v2"

	"github.com/impossibledb/idb/client/api"
	. "github.com/impossibledb/idb/router/routertest"
)

// The administrator changes memberships, and puts other data under a protected name. No such operation sets a policy
// again, so one that loses it shows hidden data.

func membership(user, team string) string { return fmt.Sprintf(`{"user": %q, "team": %q}`, user, team) }

// changeMemberships gives the user a team, or takes it. Those of other users differ between the worlds.
func (w *world) changeMemberships(seed uint64) {
	open := dice{rand.New(rand.NewPCG(seed, 4))}
	team := open.pick("red", "green")
	w.write("members", w.put(team, membership(open.pick(user, user, "eve"), team)), w.put(w.secret.hiddenID(), membership("eve", "blue")))
}

// catalogOperations put other data under the name other. next and archive are unused names.
var catalogOperations = []func(w *world, open dice, next, archive string){
	func(w *world, open dice, next, _ string) {
		w.createFilled(next, open)
		w.alter(api.AlterRequest{Name: next, Action: api.AlterRename, To: "other", Rename: api.RenameReplace})
	},
	func(w *world, open dice, next, _ string) {
		w.createFilled(next, open)
		w.alter(api.AlterRequest{Name: next, Action: api.AlterRename, To: "other", Rename: api.RenameSwap})
		w.setPolicy(next, api.PolicyAccess, "") // the past of the name is in this collection
	},
	func(w *world, open dice, _, _ string) {
		w.alter(api.AlterRequest{Name: "other", Action: api.AlterDrop})
		w.createFilled("other", open)
	},
	func(w *world, open dice, _, archive string) {
		w.alter(api.AlterRequest{Name: "other", Action: api.AlterRename, To: archive})
		w.setPolicy(archive, api.PolicyAccess, "")
		w.createFilled("other", open)
	},
	func(w *world, open dice, next, _ string) {
		w.createFilled(next, open)
		w.alter(api.AlterRequest{Name: next, Action: api.AlterDrop})
		w.alter(api.AlterRequest{Name: "other", Action: api.AlterDrop})
		w.alter(api.AlterRequest{Name: next, Action: api.AlterUndrop, To: "other"})
	},
	func(w *world, open dice, next, _ string) {
		w.createFilled(next, open)
		req := &api.AggregateRequest{Collection: next, Pipeline: Value(w.t, `[{"$out": "other"}]`), Job: next}
		result := make(chan *api.Error, 1)
		go func() {
			_, e := w.admin.Aggregate(w.t.Context(), req, func(api.Message) error { return nil })
			result <- e
		}()
		Until(w.t, "$out has built its indexes", func() bool {
			w.ReconcileIndexes(w.t)
			for _, n := range w.Nodes {
				n.Router.BuildUnique(w.t.Context(), w.Places.View())
			}
			return len(result) > 0
		})
		w.must(<-result)
		w.mark()
		w.filled = w.marks[len(w.marks)-1]
	},
}

func (w *world) changeCatalog(seed uint64) {
	open := dice{rand.New(rand.NewPCG(seed, 5))}
	w.renames++
	operation := catalogOperations[open.IntN(len(catalogOperations))]
	operation(w, open, fmt.Sprint("next", w.renames), fmt.Sprint("archive", w.renames))
	w.ReconcileIndexes(w.t)
	w.settle()
}

// createFilled creates a collection like other, with visible and hidden documents.
func (w *world) createFilled(name string, open dice) {
	w.createOther(name)
	secret := w.secret
	if !w.fields {
		secret = open
	}
	for range idsPerSet {
		items := []api.WriteItem{w.put(open.userID(), document(open, secret, true))}
		if w.hidesRows() {
			items = append(items, w.hiddenDocument(w.secret.hiddenID()))
		}
		w.write(name, items...)
	}
}
