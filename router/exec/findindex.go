package exec

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn"
)

// A shard group finds the documents of a query in one of three ways (package fsm/plan):
//
//   - It looks at all of them, in order of their IDs.
//   - An index names candidates. The group looks at these, in order of their IDs too. So
//     one request may go on where another one ended, whichever way either took.
//   - An index has the sort's order. The group looks at documents in this order until it
//     has as many as are wanted. The next request begins behind the last of them.
//
// Some indexes have all that is asked for in their entries; then the group looks up only
// documents of which an entry does not tell enough. The group gives an index up that names
// too many documents: a look at all costs less then.

// allowedIndexes is what a groupFind says of indexes:
//
//	flags u8 | hint | number of indexes, index … | budget, pick uvarint
type allowedIndexes struct {
	numbers []uint32 // that are complete in all groups
	hint    string   // the name of the one to use; empty: any
	must    bool     // a look at all documents is refused
	scan    bool     // use none: it was tried before
	bare    bool     // of a document only what is shown is wanted
	explain bool
	only    bool   // choose the plan, and look at nothing
	budget  uint64 // what it may cost, in microseconds; 0: no limit
	pick    uint64 // Options.AnyPlan
}

const (
	allowMust    = 1 << 0
	allowScan    = 1 << 1
	allowBare    = 1 << 2
	allowExplain = 1 << 3
	allowOnly    = 1 << 4
)

// flagsOf has a bit for each of its arguments, the lowest for the first.
func flagsOf(bits ...bool) (flags byte) {
	for i, on := range bits {
		if on {
			flags |= 1 << i
		}
	}
	return flags
}

func (a *allowedIndexes) append(b []byte) []byte {
	flags := flagsOf(a.must, a.scan, a.bare, a.explain, a.only)
	b = field.AppendBytes(append(b, flags), a.hint)
	b = binary.AppendUvarint(b, uint64(len(a.numbers)))
	for _, n := range a.numbers {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return binary.AppendUvarint(binary.AppendUvarint(b, a.budget), a.pick)
}

func readAllowed(d *txn.Reader) (a allowedIndexes) {
	flags := d.U8()
	a.must, a.scan, a.bare, a.explain, a.only = flags&allowMust != 0, flags&allowScan != 0, flags&allowBare != 0, flags&allowExplain != 0, flags&allowOnly != 0
	a.hint = d.Text(api.MaxIndexNameBytes)
	for range d.Count(1, api.MaxIndexes) {
		a.numbers = append(a.numbers, d.Uvarint32())
	}
	a.budget, a.pick = d.Uvarint(), d.Uvarint()
	return a
}

// noIndex is the hint that a query is to look at all documents. No index has such a name.
const noIndex = "$natural"

// allowed are the indexes that a query may use.
func (f *finding) allowed() (a allowedIndexes, e *api.Error) {
	subj := router.Subject{Collection: f.want.Collection}
	a.hint, a.must, a.explain, a.only = f.want.Hint, f.want.RequireIndex, f.want.Explain, f.want.Explain && f.want.PlanOnly
	if f.want.Bare && f.terms.fields != nil {
		_, a.bare = f.terms.fields.Paths() // others may show version and times
	}
	a.pick = f.r.Opts.AnyPlan
	if a.hint == noIndex {
		if a.must {
			return a, api.Refuse(api.CodeBadRequest, "%s: a query cannot both require an index and force a collection scan (omit the hint %s)", subj, noIndex)
		}
		return allowedIndexes{bare: a.bare, explain: a.explain, only: a.only}, nil
	}
	for i := range f.coll.Indexes {
		if x := &f.coll.Indexes[i]; x.Usable() {
			a.numbers = append(a.numbers, uint32(x.ID))
		}
	}
	if a.hint == "" {
		return a, nil
	}
	switch x, ok := f.coll.Index(a.hint); {
	case !ok:
		return a, api.Refuse(api.CodeIndexNotFound, "%s: there is no index %s (see idb index list %s)", subj, a.hint, subj)
	case x.Spec.Hidden:
		return a, api.Refuse(api.CodeIndexNotFound, "%s: the index %s is hidden (unhide it with idb index hide %s %s --off)", subj, a.hint, subj, a.hint)
	case !x.Usable():
		return a, api.Refuse(api.CodeIndexNotFound, "%s: the index %s is still being built (see idb index status %s)", subj, a.hint, subj)
	}
	return a, nil
}

// found by index, in the answer of a group:
//
//	flags u8 | names, how, details | spent uvarint
type foundBy struct {
	names string // of the indexes; empty: it looked at all documents
	how   string
	// details is an api.IndexUse, if it was asked for.
	details []byte
	// spent is what it has cost, in microseconds by the planner's reckoning.
	spent uint64
	// ordered: the documents that were found are the first ones in the sort's order, and
	// all up to the last of them was looked at. cut: there are others behind.
	ordered, cut bool
	// scan: the index was given up, and nothing was found yet.
	scan bool
}

const (
	foundOrdered = 1 << 0
	foundCut     = 1 << 1
	foundScan    = 1 << 2
)

func (f *foundBy) append(b []byte) []byte {
	b = append(b, flagsOf(f.ordered, f.cut, f.scan))
	return binary.AppendUvarint(router.AppendStrings(b, f.names, f.how, string(f.details)), f.spent)
}

func readFoundBy(d *txn.Reader) (f foundBy) {
	flags := d.U8()
	f.ordered, f.cut, f.scan = flags&foundOrdered != 0, flags&foundCut != 0, flags&foundScan != 0
	f.names, f.how, f.details = d.Text(len(d.B)), d.Text(len(d.B)), d.Bytes(len(d.B))
	f.spent = d.Uvarint()
	return f
}

// progress is how far a lane has come with an index.
type progress struct {
	past place // everything up to it was looked at, in the sort's order
	scan bool
	// inside: of the first partition that is left, documents up to this ID were looked at.
	inside string
}

// ask completes a request to the lane's group.
func (p *progress) ask(q *groupFind) {
	if p.past.id != "" {
		q.past = p.past
	}
	q.allowed.scan, q.inside = p.scan, p.inside
}

// took notes what a group has answered, before it is merged.
func (p *progress) took(f *groupFound, all *gathered) {
	p.scan, p.inside = p.scan || f.by.scan, f.inside
	if f.by.ordered && len(f.found) > 0 {
		p.past = slices.MaxFunc(f.found, func(a, b found) int { return a.compare(b.place) }).place
	}
	all.left = all.left || f.by.cut
}

// use notes how a group has found documents, and tells it if that is wanted.
func (f *finding) use(group uint32, found *groupFound) {
	if group == 0 { // the reader's own documents
		return
	}
	f.spent += found.by.spent
	f.plan = found.by.how
	if found.by.names != "" {
		f.byIndex = true
		f.plan = found.by.names + ": " + f.plan
	}
	if !f.want.Explain {
		return
	}
	i := slices.IndexFunc(f.uses, func(u api.IndexUse) bool { return u.Group == group })
	if i < 0 {
		i = len(f.uses)
		f.uses = append(f.uses, api.IndexUse{Group: group})
	}
	u, before := &f.uses[i], f.uses[i]
	if err := api.Decode(found.by.details, u); err != nil { // of a node that tells none
		*u = api.IndexUse{}
	}
	u.Group, u.Index, u.How = group, found.by.names, found.by.how
	u.Keys = before.Keys + found.keys
	u.Docs = before.Docs + found.looked
	u.Found = before.Found + found.count
	u.Bytes = before.Bytes + found.bytes
	u.Micros += before.Micros
	if before.How == u.How && len(before.Steps) == len(u.Steps) {
		for i := range u.Steps {
			u.Steps[i].Rows += before.Steps[i].Rows
		}
	}
}

// overspent refuses a query whose groups have together cost more than it may.
func (f *finding) overspent() *api.Error {
	if most := f.want.MaxCost; most > 0 && f.spent > most {
		return tooDear(f.want.Collection+": the query has cost", float64(f.spent), most, f.plan)
	}
	return nil
}

func tooDear(what string, cost float64, most uint64, plan string) *api.Error {
	return api.Refuse(api.CodeCostExceeded, "%s %s of server time (%s), and the limit is %s (create an index, narrow the query, or raise the limit)",
		what, shortTime(cost), plan, shortTime(float64(most)))
}

// shortTime is a number of microseconds for people.
func shortTime(micros float64) string {
	d := time.Duration(micros * 1000)
	switch {
	case d >= 100*time.Millisecond:
		return d.Round(10 * time.Millisecond).String()
	case d >= time.Millisecond:
		return d.Round(100 * time.Microsecond).String()
	}
	return d.Round(time.Microsecond).String()
}
