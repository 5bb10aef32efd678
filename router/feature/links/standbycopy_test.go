package links

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// The snapshot of a first copy or a reseed can have the timestamp at which the primary created a collection.
func TestCopyFromTheCreationOfACollection(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, w *world, c ...*cluster) {
		main, spare := c[0], c[1]
		copies := 0
		w.onReply = func(req *api.PullRequest, reply *api.PullReply) {
			switch req.Action {
			case api.PullBegin:
				copies++
				main.write(fmt.Sprintf(`items/a {"copy":%d}`, copies))
				main.must(main.alter(api.AlterRequest{Name: fmt.Sprint("new", copies), Action: api.AlterCreate}))
				changes := main.view().Journal.Changes
				reply.Position.Time = changes[len(changes)-1].Time
			case api.PullCopy:
				if early, exists := spare.view().Collection(fmt.Sprint("new", copies)); exists {
					t.Errorf("%s is visible before the other collections", early.Name)
				}
			}
		}
		spare.pullFrom(main, everything)
		spare.catchUp(main)
		spare.has("items", `a {"copy":1}`)

		spare.do(api.LinksRequest{Action: api.LinksReseed, Name: main.name})
		spare.catchUp(main)
		spare.has("items", `a {"copy":2}`)
		spare.number("new1")
		spare.number("new2")
	})
}
