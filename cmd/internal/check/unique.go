package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
)

// Unique is what was found of one collection's unique fields, or of an index with entries by value.
type Unique struct {
	Collection string    `json:"collection"`
	Index      string    `json:"index,omitempty"` // the unique or global index; empty: the unique fields
	At         uint64    `json:"at"`              // the timestamp
	Documents  uint64    `json:"documents"`
	Entries    uint64    `json:"entries"`
	Found      uint64    `json:"found"` // findings, those not listed included
	Findings   []Finding `json:"findings"`
	Error      string    `json:"error,omitempty"` // why it was not compared
}

// uniqueAtOnce is about how many entries are held in memory: more documents are read several times. Tests lower it.
var uniqueAtOnce uint64 = 2_000_000

const (
	// uniqueFindings is how many findings of one collection are listed.
	uniqueFindings = 100
	// rowCharge is what a document counts for beside its bytes, as on the nodes.
	rowCharge = 512
	// holdTime is how long history is held if the check is gone.
	holdTime = 5 * time.Minute
)

// UniqueFields compares, for all unique fields and for every unique or global index, the entries of
// values, which say who holds what, with what documents hold. Values and
// documents are in different groups, so they are compared at one timestamp,
// through the nodes, and not row by row.
func UniqueFields(ctx context.Context, db *client.DB, o Options) (all []Unique) {
	o = o.withDefaults()
	list, err := db.Collections(ctx)
	if err != nil {
		return []Unique{{Collection: "(all)", Findings: []Finding{}, Error: err.Error()}}
	}
	for i := range list {
		info := &list[i]
		if len(info.Options.Unique) > 0 {
			of := &placement.Collection{ID: placement.CollectionID(info.ID), Name: info.Name, Options: api.CollectionOptions{Unique: info.Options.Unique}}
			all = compareUnique(ctx, db, o, info, of, all)
		}
		if !info.Unique {
			continue
		}
		indexes, err := db.Collection(info.Name).Indexes(ctx)
		if err != nil && !errors.Is(err, client.ErrCollectionNotFound) {
			all = append(all, Unique{Collection: info.Name, Findings: []Finding{}, Error: err.Error()})
		}
		for j := range indexes {
			wire := indexes[j].Wire()
			if x := placement.IndexOf(&wire); x.HasValueEntries() && len(x.Building) == 0 {
				of := &placement.Collection{ID: placement.CollectionID(info.ID), Name: info.Name, Indexes: []placement.Index{x}}
				all = compareUnique(ctx, db, o, info, of, all)
			}
		}
	}
	return all
}

// compareUnique compares one collection's unique fields, or one of its unique or global indexes.
func compareUnique(ctx context.Context, db *client.DB, o Options, info *client.CollectionInfo, of *placement.Collection, all []Unique) []Unique {
	u := Unique{Collection: info.Name, Findings: []Finding{}}
	entries := unique.Name(info.Name, 0)
	if len(of.Indexes) > 0 {
		u.Index, entries = of.Indexes[0].Spec.Name, unique.Name(info.Name, of.Indexes[0].ID)
	}
	rate := cmp.Or(o.RateKiB, defaultRateKiB)
	c := comparison{u: &u, set: unique.SetOf(of), entries: entries, db: db, bytesPerSecond: float64(rate) * 1024, began: time.Now(), progress: o.Progress}
	c.global = len(of.Indexes) > 0 && of.Indexes[0].Spec.Global
	if c.global {
		c.generation = unique.Generation(&of.Indexes[0])
	}
	err := c.run(ctx)
	if err != nil || u.Found > 0 {
		// A drop removes the entries, and another collection or index may have taken the name.
		switch gone, lookup := dropped(ctx, db, of); {
		case gone:
			return all
		case lookup == nil && u.Found == 0 && errors.Is(err, client.ErrCollectionNotFound):
			u.Findings = append(u.Findings, Finding{Kind: "renamed", Warning: true, Collection: info.Name,
				Text: "a rename or an undrop interrupted the comparison of its unique values (run the check again)"})
			err = nil
		case lookup != nil && u.Found > 0:
			err = fmt.Errorf("%d differences were found, which a concurrent drop would explain: %w", u.Found, lookup)
			u.Found, u.Findings = 0, []Finding{}
		}
	}
	if err != nil {
		u.Error = err.Error()
	}
	return append(all, u)
}

// dropped reports whether the collection, or the index that it lists, no longer exists.
func dropped(ctx context.Context, db *client.DB, of *placement.Collection) (bool, error) {
	if len(of.Indexes) == 0 {
		list, err := db.Collections(ctx)
		return err == nil && !slices.ContainsFunc(list, func(c client.CollectionInfo) bool { return c.ID == uint32(of.ID) }), err
	}
	indexes, err := db.Collection(of.Name).Indexes(ctx)
	if errors.Is(err, client.ErrCollectionNotFound) {
		return true, nil
	}
	return err == nil && !slices.ContainsFunc(indexes, func(x client.IndexInfo) bool { return x.Wire().ID == uint32(of.Indexes[0].ID) }), err
}

// comparison is one collection's.
type comparison struct {
	u          *Unique
	global     bool   // the entries are of a global index
	generation string // begins their IDs
	set        *unique.Set
	entries    string // the name under which the entries are read
	db         *client.DB
	progress   func(documents, bytes uint64)

	bytesPerSecond float64
	began          time.Time
	read           float64 // bytes
}

// base64 are the characters that an entry's hash begins with, in their order
// (encoding/base64, URLEncoding).
const base64 = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"

// run reads the documents and then their entries, as of the documents' time. If
// they are many, entries are taken by what their hashes begin with.
func (c *comparison) run(ctx context.Context) error {
	defer c.hold(ctx)()
	documents, err := c.db.Collection(c.u.Collection).Count(ctx)
	if err != nil {
		return err
	}
	parts := 1
	for parts < len(base64) && documents/uint64(parts) > uniqueAtOnce {
		parts *= 2
	}
	for part := range parts {
		first := base64
		if parts > 1 {
			first = base64[part*len(base64)/parts : (part+1)*len(base64)/parts]
		}
		if err := c.part(ctx, first, part == 0, parts > 1); err != nil {
			return err
		}
	}
	return nil
}

// hold has the servers keep what the comparison reads until release is called: it may take longer than
// the collection's history is kept. Who may not hold history may come too late.
func (c *comparison) hold(ctx context.Context) (release func()) {
	h := client.HoldRequest{Hold: c.db.NewRequestID(), Seconds: uint32(holdTime / time.Second), Owner: "idb check"}
	held, err := c.db.Hold(ctx, h)
	if err != nil {
		return func() {}
	}
	c.u.At, h.At = held.Time, held.Time
	hold := func(ctx context.Context, req client.HoldRequest) error { _, err := c.db.Hold(ctx, req); return err }
	return jobs.KeepHistory(ctx, hold, h, 0).Release
}

// part compares the entries whose hashes begin with one of some characters.
func (c *comparison) part(ctx context.Context, first string, count, some bool) error {
	held := map[string]string{} // holders, by entry
	options := []client.ReadOption{}
	if c.u.At != 0 {
		options = append(options, client.AtTimestamp(client.Timestamp(c.u.At)))
	}
	it := c.db.Collection(c.u.Collection).Iterator(options...)
	for it.Next(ctx) {
		d := it.Document()
		if err := c.pace(ctx, len(d.ID)+len(d.Body())); err != nil {
			return err
		}
		if count {
			c.u.Documents++
		}
		for _, h := range c.set.Values(d.ID, d.Body()) {
			if !strings.ContainsRune(first, hashOf(h.Entry)) {
				continue
			}
			if other, twice := held[h.Entry]; twice {
				c.found(d.ID, "%s is held by %s too", c.set.Text(h.Constraint, d.Body()), other)
				continue
			}
			held[h.Entry] = d.ID
		}
	}
	if err := it.Err(); err != nil {
		return err
	}
	c.u.At = uint64(it.Timestamp())
	prefixes := []string{""}
	if some {
		prefixes = nil
		for n := range c.set.Constraints() {
			for _, b := range first {
				if c.u.Index != "" {
					prefixes = append(prefixes, c.generation+string(b))
				} else {
					prefixes = append(prefixes, fmt.Sprintf("%d:%c", n, b))
				}
			}
		}
	}
	for _, prefix := range prefixes {
		it := c.db.Collection(c.entries).Iterator(client.AtTimestamp(client.Timestamp(c.u.At)), client.Prefix(prefix))
		for it.Next(ctx) {
			d := it.Document()
			if err := c.pace(ctx, len(d.ID)+len(d.Body())); err != nil {
				return err
			}
			c.u.Entries++
			holder, ok := unique.Holder(d.Body())
			entry := unique.InBuckets(d.ID, 1)
			switch id, there := held[entry]; {
			case !ok:
				c.found("", "the entry %s of a unique value names no document: %s", d.ID, d.Body())
			case !there && c.global:
				c.found(holder, "the entry %s of the global index %s names the document, which does not have the value", d.ID, c.u.Index)
			case !there:
				c.found(holder, "the entry %s of a unique value names the document, and no document holds it: it cannot be taken", d.ID)
			case id != holder:
				c.found(id, "the document holds a unique value whose entry %s names %s", d.ID, holder)
			}
			delete(held, entry)
		}
		if err := it.Err(); err != nil {
			return err
		}
	}
	for entry, id := range held {
		if c.global {
			c.found(id, "the global index %s has no entry %s for the document: queries do not find it", c.u.Index, entry)
			continue
		}
		c.found(id, "the document holds a unique value, and its entry %s is missing: another may take it", entry)
	}
	return nil
}

// hashOf is the first character of an entry's hash.
func hashOf(entry string) rune {
	_, hash, ok := strings.Cut(entry, ":")
	if !ok {
		hash = entry // of an index
	}
	for _, b := range hash {
		return b
	}
	return 0
}

// found notes a finding about a document.
func (c *comparison) found(id, format string, args ...any) {
	if c.u.Found++; len(c.u.Findings) < uniqueFindings {
		c.u.Findings = append(c.u.Findings, Finding{Kind: "unique", Collection: c.u.Collection, ID: id, Text: fmt.Sprintf(format, args...)})
	}
}

// pace keeps what is read a second within the rate.
func (c *comparison) pace(ctx context.Context, bytes int) error {
	c.progress(0, uint64(bytes))
	c.read += float64(bytes + rowCharge)
	ahead := time.Duration(c.read/c.bytesPerSecond*float64(time.Second)) - time.Since(c.began)
	if ahead >= 10*time.Millisecond && router.Pause(ctx, ahead) {
		return nil
	}
	return ctx.Err()
}
