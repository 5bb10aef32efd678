package placement

import (
	"fmt"
	"math/rand/v2"

	"github.com/impossibledb/idb/client/api"
)

// randomChange returns a command about one of a few collections, for the cluster of indexed.
// Confirmations mostly name what the catalog waits for.
func randomChange(rng *rand.Rand, v *View, n uint64) Command {
	name, id := fmt.Sprint("c", rng.IntN(6)), asked(n+10)
	group := []GroupID{1, 2, 5}[rng.IntN(3)]
	spec := byField(string(rune('a' + rng.IntN(3))))
	spec.Unique, spec.Global = rng.IntN(3) == 0, rng.IntN(3) == 0
	c, x := &Collection{}, IndexID(0)
	if live, ok := v.Collection(name); ok {
		c = live
	} else if dropped, ok := v.Dropped(name); ok {
		return Command{FinishDrop: &FinishDrop{Collection: dropped.ID, Group: group, Time: n}}
	}
	if len(c.Indexes) > 0 {
		x = c.Indexes[rng.IntN(len(c.Indexes))].ID
	}
	switch rng.IntN(60) {
	case 0:
		return Command{DropCollection: &DropCollection{Request: id, Name: name}}
	case 1, 2, 3:
		return Command{CreateCollection: &CreateCollection{Request: id, Name: name, Time: n}}
	case 4, 5, 6:
		return Command{CreateIndex: &CreateIndex{Request: id, Collection: name, Spec: spec, Time: n}}
	case 7:
		return Command{CreateIndex: &CreateIndex{Request: id, Collection: name, Spec: spec, Time: n, Definition: []byte{0x80}, Unbuilt: rng.IntN(2) == 0}}
	case 8, 9:
		return Command{DropIndex: &DropIndex{Request: id, Collection: name, Name: spec.Name}}
	case 10:
		return Command{HideIndex: &HideIndex{Request: id, Collection: name, Name: spec.Name, Hidden: rng.IntN(2) == 0}}
	case 11:
		return Command{ExpireIndex: &ExpireIndex{Request: id, Collection: name, Name: spec.Name, After: n}}
	case 12:
		return Command{IndexFailed: &IndexFailed{Collection: c.ID, Index: x, Reason: "duplicate"}}
	case 13:
		return Command{SetAudit: &SetAudit{Request: id, Collection: name, Audit: api.Audited(rng.IntN(4))}}
	case 14:
		return Command{SetOptions: &SetOptions{Request: id, Collection: name, Options: api.CollectionOptions{RetentionSeconds: n}, Retention: true}}
	case 15:
		return Command{CloseJournal: &CloseJournal{To: n}}
	}
	if rng.IntN(2) == 0 {
		return Command{IndexBuilt: &IndexBuilt{Collection: c.ID, Index: x, Group: group}}
	}
	return Command{IndexHeard: &IndexHeard{Collection: c.ID, Index: x * IndexID(rng.IntN(2)), Group: group, At: c.IndexesAt}}
}
