package links

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/session"
)

// A user who deletes documents in a cluster that is no source does not expect that to affect another cluster. So
// the target of a later link parks these deletes, and a retry confirms them.

var errUnconfirmed = api.Refuse(api.CodeWriteRejected, "the source deleted the document before this link existed (idb link parked --retry deletes it here too)")

// openedRecord has the source's timestamp at the creation of a link. Links of release 0.3.0 have none.
type openedRecord struct {
	Time uint64 `json:"time"`
}

// openedID does not depend on the link's ID, because the record precedes the link.
func openedID(link *placement.Link) string {
	return "opened/" + collectionPrefix(link.Cluster+"/"+link.Name)
}

// noteOpened stores the openedRecord of a link that is about to be added.
func (s *Service) noteOpened(ctx context.Context, link *placement.Link, at uint64) error {
	if old, err := incoming(&s.view().Links, link.Name); link.Spec.Exact || err == nil && old.Merges() { // only its source's address changes
		return nil
	}
	if err := s.ensureCollections(ctx); err != nil {
		return err
	}
	return s.node.Transact(ctx, session.Options{}, func(tx *session.Tx) error {
		_, err := tx.Write(ctx, api.LinkRecords, writeOf(openedID(link), encode(&openedRecord{at})))
		return err
	})
}

func (p *puller) loadOpened(ctx context.Context) error {
	var record openedRecord
	_, err := p.load(ctx, openedID(p.link), &record)
	p.opened = record.Time
	return err
}

// needsConfirmation reports whether a change is a delete that the source has made before the link. A standby and
// a read-only collection are copies, and need none.
func (p *puller) needsConfirmation(c *change) bool {
	dot, deleted := c.state.Deletion()
	isCopy := p.link.Spec.Standby || p.links.ReadOnly(c.Collection) != ""
	confirmed := p.retrying && p.isAskedToRetry() || mutant.On(mutant.LinkUnconfirmed)
	return deleted && dot.Cluster == p.link.Cluster && dot.Time <= p.opened && !isCopy && !confirmed
}
