package migrate

import (
	"context"
	"errors"
	"fmt"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// A restore or a standby copies the records and the documents, but neither jobs nor the results of requests. If a copy
// returns to the cluster that began a step, that cluster still has them, and they describe other documents. So a
// running step names the incarnation of the records in which its request and its job are valid.

// incarnation identifies the collection of the records, as opposed to its copies. It is empty if that does not exist.
func (m *Migrator) incarnation(ctx context.Context) (string, error) {
	info, err := m.db.DescribeCollection(ctx, m.records())
	if err != nil {
		return "", unless(unless(err, api.CodeCollectionNotFound), api.CodeNotAllowed)
	}
	return fmt.Sprintf("%d-%x", info.ID, info.CreatedAt), nil
}

// ensureIncarnation creates the collection of the records if it does not exist, so that the first record names it too.
func (m *Migrator) ensureIncarnation(ctx context.Context) (string, error) {
	now, err := m.incarnation(ctx)
	if err != nil || now != "" {
		return now, err
	}
	if _, err := m.checkPromotion(ctx); err != nil {
		return "", err
	}
	_, err = m.db.Alter(ctx, api.AlterRequest{Name: m.records(), Action: api.AlterCreateImplicitly})
	if errors.Is(err, client.ErrCollectionNotFound) { // the cluster does not create collections implicitly
		_, err = m.db.CreateCollection(ctx, m.records(), client.CollectionOptions{})
	}
	if err != nil {
		return "", err
	}
	return m.incarnation(ctx)
}

// newRequest gives a step a request ID and a job ID that no cluster knows.
func (m *Migrator) newRequest(r *record, i int) {
	s := &r.Steps[i]
	s.Request = m.db.NewRequestID()
	s.Job = fmt.Sprintf("migrate-%d-%d-%x", r.Number, i+1, s.Request.Random[:6])
}

// adopt records that a running step belongs to the present incarnation. One that another has begun starts again with
// a new request and a new job. That job inherits the receipt, so an update still changes no document twice.
func (x *execution) adopt(ctx context.Context, r *record, i int, a *attempt) error {
	m, s := x.m, &r.Steps[i]
	now, err := m.incarnation(ctx)
	if err != nil || now == "" || now == s.Incarnation {
		return err
	}
	if s.Incarnation != "" && !trustsFormerJob {
		former := s.Job
		m.newRequest(r, i)
		started, err := m.copyReceipt(ctx, former, s.Job)
		if err == nil && !started && s.Undo.Job == former { // the update has changed nothing that an undo must find
			err = a.prepare(ctx)
		}
		if err != nil {
			return err
		}
	}
	s.Incarnation = now
	return x.save(ctx, r, x.down)
}

// copyReceipt reports whether the first job has a receipt.
func (m *Migrator) copyReceipt(ctx context.Context, from, to string) (bool, error) {
	records := m.db.Collection(m.records())
	receipt, err := records.Get(ctx, receiptPrefix+from)
	if errors.Is(err, client.ErrNotFound) {
		return false, nil
	}
	if err == nil {
		_, err = records.Put(ctx, receiptPrefix+to, receipt.Body())
	}
	return true, err
}
