package links

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// copyRecord says that a collection is a complete copy of one of the source, as of the standby's position.
type copyRecord struct {
	Source uint32                 `json:"source"`
	Own    placement.CollectionID `json:"own"`
}

func (f *standby) copiesPrefix() string {
	return fmt.Sprintf("%scopy/%d/", f.prefix, f.stored.Generation)
}

func (f *standby) copyID(number uint32) string { return fmt.Sprint(f.copiesPrefix(), number) }

func (f *standby) loadCopies(ctx context.Context) error {
	if f.copies != nil {
		return nil
	}
	copies := map[uint32]placement.CollectionID{}
	for d, err := range f.db.Scan(ctx, api.ScanRequest{Collection: api.LinkRecords, Prefix: f.copiesPrefix()}) {
		var record copyRecord
		if err == nil {
			err = decode(&d, &record)
		}
		if err != nil {
			return err
		}
		copies[record.Source] = record.Own
	}
	f.copies = copies
	return nil
}

// forget deletes the records of some copies.
func (f *standby) forget(ctx context.Context, numbers []uint32, change func(*pullProgress)) error {
	err := f.commitDocuments(ctx, nil, func(b *batch) {
		for _, number := range numbers {
			b.records[f.copyID(number)] = nil
		}
		f.update(b, change)
	})
	f.copies = nil
	return err
}

// findCopies makes sure that exactly the collections of the source have a copy.
func (f *standby) findCopies(ctx context.Context, want []api.Descriptor, created uint32) error {
	if err := f.loadCopies(ctx); err != nil {
		return err
	}
	wanted := map[uint32]bool{}
	for i := range want {
		wanted[want[i].Collection.ID] = true
	}
	var obsolete []uint32
	for number, id := range f.copies {
		if c, exists := f.view().CollectionByID(id); !wanted[number] || !exists || c.Dropping() {
			obsolete = append(obsolete, number)
		}
	}
	if len(obsolete) > 0 {
		if err := f.forget(ctx, obsolete, func(*pullProgress) {}); err != nil {
			return err
		}
	}
	if f.stored.Adopts {
		if err := f.adopt(ctx, want); err != nil {
			return err
		}
	}
	if err := f.loadCopies(ctx); err != nil {
		return err
	}
	for i := range slices.Backward(want) { // the newest collections are the likeliest to be purged meanwhile
		number := want[i].Collection.ID
		if f.copies[number] != 0 {
			continue
		}
		// A first copy or a reseed can also begin at the timestamp of a creation.
		isEmpty := number == created
		isOnlyChange := isEmpty && (len(f.newNames(want)) == 1 || mutant.On(mutant.StandbyCreatedEarly))
		if err := f.copyCollection(ctx, &want[i], isEmpty, isOnlyChange); err != nil {
			return err
		}
	}
	return f.dropStaged(ctx)
}

// adopt takes the collections of a former primary for copies of those with the same names.
func (f *standby) adopt(ctx context.Context, want []api.Descriptor) error {
	v := f.view()
	f.copies = nil
	return f.commitDocuments(ctx, nil, func(b *batch) {
		for i := range want {
			if c, exists := v.Collection(want[i].Collection.Name); exists && f.mirrors(c) {
				b.records[f.copyID(want[i].Collection.ID)] = encode(&copyRecord{want[i].Collection.ID, c.ID})
			}
		}
		f.update(b, func(s *pullProgress) { s.Adopts = false })
	})
}

// copyCollection copies a collection under a temporary name. If its creation is the only change that this cluster
// lacks, it gets its own name at once, provided that is free.
func (f *standby) copyCollection(ctx context.Context, d *api.Descriptor, isEmpty, isOnlyChange bool) error {
	info := &d.Collection
	create := &api.CollectionInfo{Name: stagedName(f.stored.Position.Time, info.ID), HashName: info.Name, Options: info.Options}
	_, isTaken := f.view().Collection(info.Name)
	if (isOnlyChange || mutant.On(mutant.StandbyCopyVisible)) && !isTaken && f.view().ViewNamed(info.Name) == nil {
		create.Name, create.HashName = info.Name, ""
	}
	result, err := f.mirror(ctx, &placement.Mirror{Create: create})
	if err != nil {
		return err
	}
	if err := f.protect(ctx, result.Collection, d); err != nil {
		return err
	}
	id := placement.CollectionID(result.Collection.ID)
	for f.copies[info.ID] == 0 {
		reply := new(api.PullReply)
		if !isEmpty {
			req := &api.PullRequest{Action: api.PullCopy, Number: info.ID}
			if f.stored.Staged == id {
				req.Position.Cursor = f.stored.Position.Cursor
			}
			if reply, err = f.pull(ctx, req); err != nil {
				return err
			}
		}
		if err := f.storeCopied(ctx, copyRecord{info.ID, id}, reply); err != nil {
			return fmt.Errorf("the copy of %s: %w", info.Name, err)
		}
	}
	return nil
}

// protect gives a copy the access policy and the auditing of its original. No document arrives without them.
func (f *standby) protect(ctx context.Context, own api.CollectionInfo, original *api.Descriptor) error {
	d := &api.Descriptor{Collection: own}
	d.Collection.Audited = original.Collection.Audited
	if policy := original.Policy(api.PolicyAccess); policy != nil {
		d.Policies = []api.Policy{*policy}
	} else if d.Collection.Audited == 0 {
		return nil
	}
	if _, err := f.mirror(ctx, &placement.Mirror{Define: d}); err != nil {
		return err
	}
	return f.awaitCatalog(ctx)
}

// storeCopied stores one page of a copy.
func (f *standby) storeCopied(ctx context.Context, record copyRecord, reply *api.PullReply) error {
	docs, err := decodeDocuments(reply)
	if err != nil {
		return err
	}
	isLast := len(reply.Position.Cursor) == 0
	err = f.commitDocuments(ctx, map[placement.CollectionID]map[string]*api.Document{record.Own: docs}, func(b *batch) {
		if isLast {
			b.records[f.copyID(record.Source)] = encode(&record)
		}
		f.update(b, func(s *pullProgress) {
			s.Staged, s.Position.Cursor, s.LagMillis = record.Own, reply.Position.Cursor, reply.LagMillis
			s.Received, s.Changes = s.Received+uint64(len(docs)), s.Changes+uint64(len(docs))
		})
	})
	if err == nil && isLast {
		f.copies[record.Source] = record.Own
	}
	return err
}

func decodeDocuments(reply *api.PullReply) (map[string]*api.Document, error) {
	var batch api.StandbyBatch
	err := decodeCompressed(reply.Batch, &batch)
	docs := map[string]*api.Document{}
	for i := range batch.Docs {
		docs[batch.Docs[i].ID] = &batch.Docs[i]
	}
	return docs, err
}

func isStaged(c *placement.Collection) bool { return strings.HasPrefix(c.Name, placement.StagedPrefix) }

// dropStaged drops what abandoned copies have left.
func (f *standby) dropStaged(ctx context.Context) error {
	var names []placement.NewName
	used := f.sourceNumbers()
	for c := range f.view().Collections.Prefixed(placement.StagedPrefix) {
		if used[c.ID] == 0 {
			names = append(names, placement.NewName{Number: c.ID})
		}
	}
	return f.rename(ctx, names)
}

// sourceNumbers inverts the copies.
func (f *standby) sourceNumbers() map[placement.CollectionID]uint32 {
	numbers := map[placement.CollectionID]uint32{}
	for number, id := range f.copies {
		numbers[id] = number
	}
	return numbers
}

// sweepStaged drops the unfinished copies of a link that has ended.
func (s *Service) sweepStaged(ctx context.Context) {
	v := s.view()
	if v.Links.Primary() != nil {
		return
	}
	for _, c := range slices.Collect(v.Collections.Prefixed(placement.StagedPrefix)) {
		drop := &placement.DropCollection{Request: s.e.NewRequestID(), Name: c.Name}
		_ = router.Propose(ctx, s.e.Opts.Placement, placement.Command{DropCollection: drop}) // the next call repeats it
	}
}
