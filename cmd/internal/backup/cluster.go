package backup

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router"
)

// Cluster is a cluster as backups need it: a Source and a Target.
type Cluster struct{ *client.DB }

// Cluster implements Source.
func (c Cluster) Cluster(ctx context.Context) (id, recovery string, err error) {
	t, err := c.Topology(ctx)
	if err != nil {
		return "", "", err
	}
	if n := len(t.Recoveries); n > 0 {
		recovery = t.Recoveries[n-1].ID
	}
	return t.ClusterID, recovery, nil
}

// Number implements Source.
func (c Cluster) Number(ctx context.Context, collection string) (uint32, error) {
	info, err := c.DescribeCollection(ctx, collection)
	return info.ID, err
}

// Indexes implements Source.
func (c Cluster) Indexes(ctx context.Context, collection string) ([]client.IndexInfo, error) {
	return c.Collection(collection).Indexes(ctx)
}

// scanPage is how many documents one request asks for, at most 1 KiB for each. Every request
// waits for its turn at busy servers, so there should be few.
const scanPage = 4096

// patience is how long a copy or a restore asks for the same again: servers under full load may take longer
// for it than a client waits for an answer.
const patience = 5 * time.Minute

// unanswered says that it is worth to ask again what has been asked for in vain since a time.
func unanswered(ctx context.Context, err error, since time.Time) bool {
	silent := errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrOutcomeUnknown)
	if !silent || time.Since(since) > patience {
		return false
	}
	return router.Pause(ctx, 100*time.Millisecond)
}

// Changes implements Source.
func (c Cluster) Changes(ctx context.Context, q client.ChangesQuery) (*client.ChangesPage, error) {
	for began := time.Now(); ; {
		page, err := c.DB.Changes(ctx, q)
		if err == nil || !unanswered(ctx, err, began) {
			return page, err
		}
	}
}

// Scan implements Source. It fetches the next page while the last one is worked on.
func (c Cluster) Scan(ctx context.Context, collection string, t client.Timestamp, cursor []byte) iter.Seq2[Page, error] {
	return func(yield func(Page, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		var reader sync.WaitGroup
		defer reader.Wait()
		defer cancel()
		pages := make(chan Page)
		var failed error // valid when pages is closed
		reader.Go(func() {
			defer close(pages)
			at, last := cursor, time.Now()
			for {
				opts := []client.ReadOption{client.AtTimestamp(t), client.PageSize(scanPage), client.AnyOrder()}
				if len(at) > 0 {
					opts = append(opts, client.FromCursor(at))
				}
				it := c.Collection(collection).Iterator(opts...)
				for p := (Page{}); it.Next(ctx); {
					p.Documents = append(p.Documents, it.Document())
					if p.Cursor = it.Cursor(); bytes.Equal(p.Cursor, at) && it.More() {
						continue // there is more of this page
					}
					at, last = p.Cursor, time.Now()
					select {
					case pages <- p:
					case <-ctx.Done():
						failed = ctx.Err() // these are not all documents
						return
					}
					p = Page{}
				}
				if failed = it.Err(); failed == nil || !unanswered(ctx, failed, last) {
					return
				}
			}
		})
		for p := range pages {
			if !yield(p, nil) {
				return
			}
		}
		if failed != nil {
			yield(Page{}, failed)
		}
	}
}

// Count implements Target.
func (c Cluster) Count(ctx context.Context, collection string) (uint64, error) {
	return c.Collection(collection).Count(ctx)
}

// CreateIndex implements Target.
func (c Cluster) CreateIndex(ctx context.Context, collection string, x client.Index) error {
	_, err := c.Collection(collection).CreateIndex(ctx, x)
	return err
}

// AwaitIndex implements Target.
func (c Cluster) AwaitIndex(ctx context.Context, collection, name string) error {
	return c.Collection(collection).AwaitIndex(ctx, name)
}

// SetBalance implements Target.
func (c Cluster) SetBalance(ctx context.Context, mode client.Balance) error {
	_, err := c.ChangeMembers(ctx, client.MembersRequest{Act: client.ActBalance, Group: uint32(mode)})
	return err
}

// Put implements Target. A document that is already there unchanged is not written again, so a
// repeated restore does not raise its version.
func (c Cluster) Put(ctx context.Context, collection string, records []*Record, keepVersions bool) error {
	to := c.Collection(collection)
	existing, err := c.write(ctx, to, records, keepVersions, client.IfAbsent())
	if err != nil || len(existing) == 0 {
		return err
	}
	ids := make([]string, len(existing))
	for i, r := range existing {
		ids[i] = r.ID
	}
	stored, err := to.GetMany(ctx, ids)
	if err != nil {
		return err
	}
	var changed []*Record
	for i, r := range existing {
		version, _ := r.origin()
		_, body, _ := doc.Form2.SplitMeta(r.Body)
		if d := stored[i]; d == nil || keepVersions && d.Version < version || !d.Body().Equal(doc.Shown(body)) {
			changed = append(changed, r)
		}
	}
	if len(changed) > 0 {
		_, err = c.write(ctx, to, changed, keepVersions, client.WriteOption{})
	}
	return err
}

// write puts documents under a condition, and returns those that exist already.
func (c Cluster) write(ctx context.Context, to *client.Collection, records []*Record, keepVersions bool, condition client.WriteOption) (existing []*Record, err error) {
	b := c.Bulk()
	for _, r := range records {
		var origin client.WriteOption
		if version, createdAt := r.origin(); keepVersions && version != 0 {
			origin = client.Restored(version, createdAt)
		}
		b.Put(to, r.ID, r.Body, condition, origin)
	}
	result, _ := b.Do(ctx) // every item has its own error
	for i, item := range result.Items {
		if errors.Is(item.Err, client.ErrAlreadyExists) && !errors.Is(item.Err, client.ErrDuplicate) {
			existing = append(existing, records[i])
		} else if item.Err != nil {
			return nil, item.Err
		}
	}
	return existing, nil
}
