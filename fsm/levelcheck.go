package fsm

import (
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/update"
	"github.com/impossibledb/idb/placement"
)

// CheckLevel rejects a command that the group's cluster level does not support yet: one with a typed ID, or with a
// document or an update of doc.Form2. The leader calls it before it proposes, because Apply does not validate bodies.
// A group's level is raised shortly after the cluster's.
func (m *Machine) CheckLevel(c *Command) error {
	if m.Level() >= placement.Level2 || mutant.On(mutant.FormUnasked) {
		return nil
	}
	fits := c.Write == nil || fitsLevel1(c.Write.Item.ID, c.Write.Item.Op, c.Write.Item.Body)
	for _, part := range c.Txn.Parts() {
		for i := range part.Writes {
			w := &part.Writes[i]
			for j := range w.Ops {
				fits = fits && fitsLevel1(w.ID, w.Ops[j].Op, w.Ops[j].Body)
			}
		}
	}
	if fits {
		return nil
	}
	return &api.Error{Code: api.CodeUnavailable, Message: fmt.Sprintf(
		"shard group %s takes no such ID or document before its cluster level is raised, which happens by itself once all nodes are of this version (retry)", m.group)}
}

// fitsLevel1 reports whether an operation is valid at cluster level 1, or invalid at level 2 too.
func fitsLevel1(id string, op api.WriteOp, body []byte) bool {
	switch {
	case doc.IsTypedID(id):
		return false
	case op == api.OpPut || op == api.OpInsert:
		return isForm1(body) || doc.CheckBody(body, limits(api.MaxDocumentBytes, placement.Level2)) != nil
	case op == api.OpUpdate || op == api.OpUpsert:
		if _, err := update.Parse(body, doc.Form1); err != nil {
			_, err = update.Parse(body, doc.Form2)
			return err != nil
		}
	}
	return true
}
