package oversight

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Log is a cluster whose audit log is read, such as a *client.DB.
type Log interface {
	Topology(ctx context.Context) (*client.Topology, error)
	AuditPage(ctx context.Context, group uint32, from uint64, maxBytes uint32) (*client.AuditPage, error)
}

// Chain is one group's chain, of which pages are read.
type Chain struct {
	db    Log
	Group placement.GroupID // 0: the placement group
}

// String is the name of the chain's group.
func (c Chain) String() string {
	if c.Group == 0 {
		return "placement"
	}
	return c.Group.String()
}

// Chains are those of the cluster, the placement group's first.
func Chains(ctx context.Context, db Log) (all []Chain, cluster string, err error) {
	t, err := db.Topology(ctx)
	if err != nil {
		return nil, "", err
	}
	all = []Chain{{db, 0}}
	for _, g := range t.Groups {
		all = append(all, Chain{db, placement.GroupID(g.ID)})
	}
	return all, t.ClusterID, nil
}

// Page is some records from a number on, and where the chain begins and ends.
func (c Chain) Page(ctx context.Context, from uint64, maxBytes uint32) (records []audit.Stored, kept, last audit.Head, err error) {
	p, err := c.db.AuditPage(ctx, uint32(c.Group), from, maxBytes)
	if err != nil {
		return nil, kept, last, err
	}
	kept.Number, last.Number = p.Kept, p.Last
	copy(kept.Hash[:], p.KeptHash)
	copy(last.Hash[:], p.LastHash)
	for rest := p.Records; len(rest) > 0; {
		var s audit.Stored
		if s, rest, err = audit.ReadStored(rest); err != nil {
			return nil, kept, last, fmt.Errorf("%s: %w", c, err)
		}
		records = append(records, s)
	}
	return records, kept, last, nil
}

// Each reads the chain from its beginning to where it ended when this began. begin is called once.
func (c Chain) Each(ctx context.Context, begin func(kept audit.Head) error, each func(*audit.Stored) error) (end audit.Head, err error) {
	var next uint64
	for first := true; ; first = false {
		records, kept, last, err := c.Page(ctx, next, 0)
		if err != nil {
			return end, err
		}
		if first {
			end = last
			if err := begin(kept); err != nil {
				return end, err
			}
		}
		for i := range records {
			if records[i].Number > end.Number {
				return end, nil
			}
			if err := each(&records[i]); err != nil {
				return end, err
			}
			next = records[i].Number + 1
		}
		if len(records) == 0 || next > end.Number {
			return end, nil
		}
	}
}

// Verify checks the hashes of the whole chain, and passes each record to visit.
func (c Chain) Verify(ctx context.Context, visit func(*audit.Record)) (audit.Chain, error) {
	result := audit.Chain{Name: c.String()}
	var v *audit.Verifier
	begin := func(kept audit.Head) error {
		result.After, v = kept, audit.NewVerifier(c.String(), kept)
		return nil
	}
	end, err := c.Each(ctx, begin, func(s *audit.Stored) error {
		v.Add(s)
		visit(&s.Record)
		return nil
	})
	if err == nil {
		result.End, result.Records, result.Faults = end, v.Records, v.End(end)
	}
	return result, err
}

// Filter says which records are wanted.
type Filter struct {
	Since, Until     hlc.Timestamp // 0: no bound
	User, Collection string
	Kind             audit.Kind // 0: all
}

func (f *Filter) fits(r *audit.Record) bool {
	return hlc.Timestamp(r.Time) >= f.Since && (f.Until == 0 || hlc.Timestamp(r.Time) <= f.Until) &&
		(f.User == "" || r.By.User() == f.User) && (f.Collection == "" || r.Collection == f.Collection) && (f.Kind == 0 || r.Kind == f.Kind)
}

// auditWindow is how many records are asked for at a time, from the end on. Tests change it.
var auditWindow uint64 = 5000

// lateAudit is how much older than the one before it a record may be: a transaction's is as old as
// its commit.
const lateAudit = 2 * time.Minute

// newest finds the newest records that fit, the newest first.
func (c Chain) newest(ctx context.Context, f *Filter, limit int) (found []audit.Line, err error) {
	_, kept, last, err := c.Page(ctx, 0, 1)
	if err != nil {
		return nil, err
	}
	for high := last.Number; high > kept.Number; {
		low := max(kept.Number+1, high-min(high, auditWindow)+1)
		var window []audit.Stored
		for next := low; next <= high; {
			records, _, _, err := c.Page(ctx, next, 0)
			if err != nil {
				return nil, err
			}
			if len(records) == 0 {
				break // they were removed meanwhile
			}
			window = append(window, records...)
			next = records[len(records)-1].Number + 1
		}
		done := len(window) == 0 || hlc.Timestamp(window[0].Time).Add(lateAudit) < f.Since
		for _, s := range slices.Backward(window) {
			if s.Number <= high && f.fits(&s.Record) {
				l := audit.LineOf(&s.Record)
				l.Chain = c.String()
				found = append(found, l)
			}
		}
		if done || limit > 0 && len(found) >= limit {
			return found, nil
		}
		high = low - 1
	}
	return found, nil
}

// Newest finds the newest records of all chains that fit, the newest at the end. limit 0: all.
func Newest(ctx context.Context, db *client.DB, f *Filter, limit int) (all []audit.Line, more bool, err error) {
	chains, _, err := Chains(ctx, db)
	if err != nil {
		return nil, false, err
	}
	enough := limit
	if limit > 0 {
		enough++ // one more tells that there are more
	}
	for _, chain := range chains {
		found, err := chain.newest(ctx, f, enough)
		if err != nil {
			return nil, false, err
		}
		all = append(all, found...)
	}
	slices.SortStableFunc(all, func(x, y audit.Line) int {
		return cmp.Or(cmp.Compare(x.Timestamp, y.Timestamp), cmp.Compare(x.Chain, y.Chain), cmp.Compare(x.Number, y.Number))
	})
	if limit > 0 && len(all) > limit {
		return all[len(all)-limit:], true, nil
	}
	return all, false, nil
}
