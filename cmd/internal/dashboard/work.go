package dashboard

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// maxShapes is how many shapes of queries are shown, those that took longest in all.
const maxShapes = 100

// workView is what the cluster does now, and which queries took most of its time.
type workView struct {
	Running      []runningView     `json:"running"`
	Shapes       []*shapeView      `json:"shapes"`
	Transactions []transactionView `json:"transactions"`
	Waits        []waitView        `json:"waits"`
	LeftOut      uint32            `json:"leftOut"`
	Silent       []string          `json:"silent"` // nodes and groups that told nothing, and why
}

type runningView struct {
	ID         string `json:"id"`
	Node       string `json:"node"`
	Client     string `json:"client"`
	Collection string `json:"collection"`
	What       string `json:"what"`
	Shape      string `json:"shape"`
	Micros     uint64 `json:"micros"`
	Docs       uint64 `json:"docs"`
	Found      uint64 `json:"found"`
	Waiting    bool   `json:"waiting"` // for its client
}

// shapeView is what queries took that differ in their values only, on all nodes together.
type shapeView struct {
	Collection string `json:"collection"`
	What       string `json:"what"`
	Shape      string `json:"shape"`
	Calls      uint64 `json:"calls"`
	Failed     uint64 `json:"failed"`
	Micros     uint64 `json:"micros"`
	Max        uint64 `json:"max"`
	Docs       uint64 `json:"docs"`
	Found      uint64 `json:"found"`
	Plan       string `json:"plan"`
	last       uint64
}

type transactionView struct {
	ID     string `json:"id"`
	State  string `json:"state"`
	Age    int64  `json:"age"` // milliseconds since its first attempt; 0: not known
	Reads  uint32 `json:"reads"`
	Writes uint32 `json:"writes"`
	Locks  uint32 `json:"locks"`
	Parts  uint32 `json:"parts"`
	Client string `json:"client,omitempty"` // if it has locked documents up front
}

// waitView is an edge of the graph of who waits for whom.
type waitView struct {
	ID         string `json:"id"` // empty: a single write
	For        string `json:"for"`
	Micros     uint64 `json:"micros"`
	Group      string `json:"group"`
	Collection string `json:"collection"`
	Document   string `json:"document"`
}

func work(ctx context.Context, db *client.DB, _ struct{}) (any, error) {
	v := &workView{Running: []runningView{}, Shapes: []*shapeView{}, Transactions: []transactionView{}, Waits: []waitView{}, Silent: []string{}}
	nodes, err := db.Running(ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range nodes {
		if n.Error != "" {
			v.Silent = append(v.Silent, n.Node+": "+n.Error)
		}
		for _, q := range n.Queries {
			v.Running = append(v.Running, runningView{q.ID, n.Node, q.Client, q.Collection, q.What, q.Shape, q.Micros, q.Docs, q.Found, q.Waiting})
		}
	}
	slices.SortFunc(v.Running, func(a, b runningView) int { return cmp.Compare(b.Micros, a.Micros) })
	answered, err := db.Queries(ctx)
	if err != nil {
		return nil, err
	}
	v.Shapes = joinShapes(answered)
	list, err := db.Transactions(ctx)
	if err != nil {
		return nil, err
	}
	v.addTransactions(list)
	return v, nil
}

func joinShapes(nodes []client.NodeQueries) []*shapeView {
	type key struct{ collection, what, shape string }
	by, all := map[key]*shapeView{}, []*shapeView{}
	for _, n := range nodes {
		for _, q := range n.Queries {
			k := key{q.Collection, q.What, q.Shape}
			s := by[k]
			if s == nil {
				s = &shapeView{Collection: q.Collection, What: q.What, Shape: q.Shape}
				by[k], all = s, append(all, s)
			}
			s.Calls, s.Failed, s.Micros, s.Max = s.Calls+q.Calls, s.Failed+q.Failed, s.Micros+q.Micros, max(s.Max, q.MaxMicros)
			s.Docs, s.Found = s.Docs+q.Docs, s.Found+q.Found
			if q.Last >= s.last {
				s.last, s.Plan = q.Last, q.Plan
			}
		}
	}
	slices.SortFunc(all, func(a, b *shapeView) int { return cmp.Compare(b.Micros, a.Micros) })
	return all[:min(len(all), maxShapes)]
}

func (v *workView) addTransactions(list *client.TransactionList) {
	now := hlc.Timestamp(list.Now).Time()
	for i := range list.Txns {
		t := &list.Txns[i]
		view := transactionView{ID: t.ID.String(), State: t.State.String(), Reads: t.Reads, Writes: t.Writes, Locks: t.Locks, Parts: t.Participants, Client: t.Client}
		if t.Born != 0 {
			view.Age = max(now.Sub(hlc.Timestamp(t.Born).Time()).Milliseconds(), 0)
		}
		v.Transactions = append(v.Transactions, view)
	}
	for _, w := range list.Waits {
		view := waitView{For: w.For.String(), Micros: w.Micros, Group: placement.GroupID(w.Group).String(), Collection: w.Collection, Document: doc.FormatID(w.Document)}
		if w.ID != (client.RequestID{}) {
			view.ID = w.ID.String()
		}
		v.Waits = append(v.Waits, view)
	}
	v.LeftOut = list.LeftOut
	for _, m := range list.Missing {
		v.Silent = append(v.Silent, placement.GroupID(m.Group).String()+": "+m.Error)
	}
}

func cancelQuery(ctx context.Context, db *client.DB, q struct{ ID string }) (any, error) {
	ended, err := db.CancelQuery(ctx, q.ID)
	if err == nil && ended == nil {
		return nil, api.Refuse(api.CodeNotFound, "query %s is no longer running", q.ID)
	}
	return nil, err
}

func listJobs(ctx context.Context, db *client.DB, _ struct{}) (any, error) {
	all, unreachable, err := db.JobHistory(ctx)
	var jobs, ended []client.JobInfo
	for _, j := range all {
		if j.Ended() {
			ended = append(ended, j)
		} else {
			jobs = append(jobs, j)
		}
	}
	return map[string]any{"jobs": jobs, "ended": ended, "unreachable": unreachable}, err
}

func job(ctx context.Context, db *client.DB, q struct{ ID string }) (any, error) {
	return db.Job(ctx, q.ID)
}

func resumeJob(ctx context.Context, db *client.DB, q struct{ ID string }) (any, error) {
	return db.ResumeJob(ctx, q.ID)
}

func cancelJob(ctx context.Context, db *client.DB, q struct{ ID string }) (any, error) {
	return db.CancelJob(ctx, q.ID)
}

// transaction tells what one transaction holds.
func transaction(ctx context.Context, db *client.DB, q struct{ ID string }) (any, error) {
	type held struct {
		How        string `json:"how"`
		Collection string `json:"collection"`
		Document   string `json:"document"`
	}
	list, err := db.FindTransaction(ctx, q.ID)
	if err != nil {
		return nil, err
	}
	all := []held{}
	for _, t := range list.Txns {
		for _, part := range t.Parts {
			for _, d := range part.Documents {
				how := map[uint8]string{api.HoldWrite: "write intent", api.HoldRead: "read lock", api.HoldRange: "range lock", api.HoldFront: "exclusive lock"}[d.How]
				all = append(all, held{how, d.Collection, doc.FormatID(d.ID)})
			}
		}
	}
	return all, nil
}

func abort(ctx context.Context, db *client.DB, q struct{ ID string }) (any, error) {
	r, err := db.AbortTransaction(ctx, q.ID)
	if err == nil {
		err = notAborted(r)
	}
	if err != nil {
		return nil, err
	}
	return map[string]any{"state": r.State.String(), "unlocked": r.Unlocked}, nil
}

// notAborted says why a transaction was not aborted; nil: it was, or its locks are let go.
func notAborted(r *client.AbortReply) error {
	switch r.State {
	case api.TxnCommitted:
		return api.Refuse(api.CodeTxnConflict, "the transaction committed before it could be aborted, so its writes are applied")
	case api.TxnUnknown, api.TxnResolved:
		return api.Refuse(api.CodeNotFound, "the transaction has finished, and its outcome is no longer recorded")
	}
	return nil
}

type indexView struct {
	Name     string   `json:"name"`
	Fields   []string `json:"fields"`
	Include  []string `json:"include,omitempty"`
	Unique   bool     `json:"unique,omitempty"`
	Sparse   bool     `json:"sparse,omitempty"`
	Global   bool     `json:"global,omitempty"`
	Hidden   bool     `json:"hidden,omitempty"`
	Expire   *uint64  `json:"expire,omitempty"` // seconds
	Where    string   `json:"where,omitempty"`
	Failed   string   `json:"failed,omitempty"`
	Building int      `json:"building"` // shard groups that have not built it
	Done     uint64   `json:"done"`     // documents
	Of       uint64   `json:"of"`
}

func indexes(ctx context.Context, db *client.DB, q struct{ Collection string }) (any, error) {
	all, err := db.Collection(q.Collection).IndexStatus(ctx)
	if err != nil {
		return nil, err
	}
	out := make([]indexView, 0, len(all))
	for _, x := range all {
		v := indexView{Name: x.Name, Fields: x.Fields, Include: x.Include, Unique: x.Unique, Sparse: x.Sparse, Global: x.Global, Hidden: x.Hidden, Failed: x.Failed, Building: x.Building}
		if x.Unbuilt && x.Failed == "" {
			v.Failed = "not built; only its definition is kept"
		}
		if x.Expire {
			seconds := uint64(x.ExpireAfter / time.Second)
			v.Expire = &seconds
		}
		if where, ok := x.Where.(client.Raw); ok {
			v.Where = where.String()
		}
		for _, g := range x.Groups {
			v.Done, v.Of = v.Done+g.Done, v.Of+g.Documents
		}
		out = append(out, v)
	}
	return out, nil
}

func createIndex(ctx context.Context, db *client.DB, q struct {
	Collection, Fields     string // as idb index create takes them
	Unique, Sparse, Global bool
}) (any, error) {
	x := client.Index{Unique: q.Unique, Sparse: q.Sparse, Global: q.Global}
	for f := range strings.SplitSeq(q.Fields, ",") {
		if f = strings.TrimSpace(f); f != "" {
			x.Fields = append(x.Fields, f)
		}
	}
	info, err := db.Collection(q.Collection).CreateIndex(ctx, x)
	return map[string]any{"name": info.Name}, err
}

func changeIndex(ctx context.Context, db *client.DB, q struct{ Collection, Name, Change string }) (any, error) {
	c := db.Collection(q.Collection)
	switch q.Change {
	case "drop":
		return nil, c.DropIndex(ctx, q.Name)
	case "hide", "show":
		return nil, c.HideIndex(ctx, q.Name, q.Change == "hide")
	}
	return nil, api.Refuse(api.CodeBadRequest, "unknown index change %q: expected drop, hide or show", q.Change)
}
