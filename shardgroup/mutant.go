package shardgroup

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/shardgroup/leader"
)

// ackEarly implements the injected bug mutant.AckBeforeCommit, and has no other use. It acknowledges writes with the
// results that they would have against this node's current state.
func (w *writer) ackEarly(e *leader.Entry) {
	results := make([]fsm.Result, len(e.Proposals))
	for i, p := range e.Proposals {
		x := p.Command.Write
		if x == nil || x.Item.IfVersion != 0 || x.Item.Cond != 0 || x.Item.Op != api.OpPut && x.Item.Op != api.OpUpsert {
			return
		}
		key := fsm.ReadKey{Partition: x.Partition, Epoch: x.Epoch, Collection: x.Collection, ID: x.Item.ID}
		d, err := w.g.machine.Get(key, fsm.At{}, true)
		results[i].Wire = api.WriteResult{Version: d.Version + 1, Time: uint64(p.Command.Time), CreatedAt: d.CreatedAt, Created: err != nil}
	}
	w.step(func(s *leader.Scheduler) { s.Acknowledge(e, results) })
}
