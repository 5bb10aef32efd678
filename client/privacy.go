package client

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// MarkKeyVault makes the collection a key vault, and creates it if it does not exist. A key vault has no
// readable history, and feeds and backups omit its documents.
func (c *Collection) MarkKeyVault(ctx context.Context) error {
	req := api.AlterRequest{Name: c.name, Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: api.PolicyKeyVault, Body: doc.EmptyMap()}}
	_, err := c.db.alter(ctx, "mark key vault", req)
	if errors.Is(err, ErrCollectionNotFound) {
		req.Action = api.AlterCreate
		_, err = c.db.alter(ctx, "create key vault", req)
	}
	return err
}

// Selector selects a person's documents: those in which a field, or an element of it, equals one of the values.
type Selector struct {
	Collection string // empty: all
	Path       string // such as "customer.email" or "_id"
	Values     []any
}

// digests returns selectors as a job has them.
func digests(op, jobID string, selectors []Selector) ([]api.Selector, error) {
	all := make([]api.Selector, len(selectors))
	for i, s := range selectors {
		all[i] = api.Selector{Collection: s.Collection, Path: s.Path}
		for _, v := range s.Values {
			raw, err := doc.Form2.Marshal(v)
			if err != nil {
				return nil, badDocument(err, op, s.Collection, "")
			}
			all[i].Digests = append(all[i].Digests, api.ValueDigest(jobID, raw))
		}
	}
	return all, nil
}

// EraseOptions are the options of an erasure.
type EraseOptions struct {
	// IDs says which IDs are removed too: api.EraseMatchingIDs (the default), EraseAllIDs or EraseNoIDs. A feed
	// that has not read the deletion of a removed ID fails with ErrHistoryExpired.
	IDs string
	// Grace is how long feeds have to read the deletions before the history is removed.
	Grace time.Duration
	// KeepFiles skips rewriting the nodes' files, which then have the data until a later rewrite.
	KeepFiles bool
	// DryRun counts the documents and changes nothing.
	DryRun bool
	// ID names the job, so that it can be submitted again safely. Empty: a generated one.
	ID string
}

// Erase submits a job that irreversibly removes the selected documents with their history and copies. The
// cluster receives only digests of the values. api.JobErase describes the result that WaitJob returns.
func (db *DB) Erase(ctx context.Context, selectors []Selector, o EraseOptions) (job JobInfo, err error) {
	if o.ID == "" {
		o.ID = newJobID(api.JobErase)
	}
	args := api.EraseArgs{IDs: o.IDs, GraceSeconds: uint64((max(o.Grace, 0) + time.Second - 1) / time.Second), KeepFiles: o.KeepFiles, DryRun: o.DryRun}
	if args.Selectors, err = digests("erase", o.ID, selectors); err != nil {
		return job, err
	}
	return db.submit(ctx, o.ID, api.JobErase, args)
}

// PersonalDocument is a version of a document that ExportPerson has selected.
type PersonalDocument struct {
	Collection string    `json:"collection"`
	Current    bool      `json:"current"`
	Document   *Document `json:"document"`
}

// exportLease is for how many seconds an export retains its snapshot, renewed with each collection.
const exportLease = 3600

// ExportPerson reads the selected documents of all collections at one timestamp, key vaults excepted. With
// history, each is followed by those of its earlier versions that are selected too. It needs the read
// permission on the cluster.
func (db *DB) ExportPerson(ctx context.Context, selectors []Selector, history bool) iter.Seq2[PersonalDocument, error] {
	return func(yield func(PersonalDocument, error) bool) {
		hold := HoldRequest{Hold: db.NewRequestID(), Seconds: exportLease, Owner: "an export of a person"}
		defer db.Hold(context.WithoutCancel(ctx), HoldRequest{Hold: hold.Hold}) // otherwise it expires
		err := db.exportPerson(ctx, hold, selectors, history, func(d PersonalDocument) bool { return yield(d, nil) })
		if err != nil && err != errStopExport {
			yield(PersonalDocument{}, err)
		}
	}
}

var errStopExport = errors.New("the caller has stopped the export")

func (db *DB) exportPerson(ctx context.Context, hold HoldRequest, selectors []Selector, history bool, yield func(PersonalDocument) bool) error {
	const op = "export person"
	hashed, err := digests(op, "", selectors)
	if err != nil {
		return err
	}
	held, err := db.Hold(ctx, hold)
	if err != nil {
		return err
	}
	all, err := db.describeDatabase(ctx, op, "", api.DescribeRequest{Policies: true})
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(d api.Descriptor) bool { return d.View != nil || api.DatabaseOf(d.Collection.Name) == "system" })
	for _, s := range selectors {
		if s.Collection != "" && !slices.ContainsFunc(all, func(d api.Descriptor) bool { return d.Collection.Name == s.Collection }) {
			return refused(api.CodeCollectionNotFound, op, s.Collection, "", "the collection does not exist")
		}
	}
	hold.At = held.Time
	for _, d := range all {
		c, conditions, own := db.Collection(d.Collection.Name), []any{}, []api.Selector{}
		for i, s := range selectors {
			if s.Collection == "" || s.Collection == c.name {
				conditions, own = append(conditions, D{s.Path: D{"$in": s.Values}}), append(own, hashed[i])
			}
		}
		if len(own) == 0 || d.Policy(api.PolicyKeyVault) != nil || d.Collection.CreatedAt > held.Time {
			continue
		}
		if _, err := db.Hold(ctx, hold); err != nil {
			return err
		}
		// A query matches more than an erasure does, as for null.
		emit := func(v *Document, current bool) bool {
			selected := slices.ContainsFunc(own, func(s api.Selector) bool { return len(s.Matches("", v.ID, v.body)) > 0 })
			return v.Deleted || !selected || yield(PersonalDocument{c.name, current, v})
		}
		if err := c.exportMatches(ctx, D{"$or": conditions}, Timestamp(held.Time), history, emit); err != nil {
			return err
		}
	}
	return nil
}

func (c *Collection) exportMatches(ctx context.Context, filter D, at Timestamp, history bool, emit func(v *Document, current bool) bool) error {
	for d, err := range c.Find(ctx, filter, AtTimestamp(at)) {
		if err != nil {
			return err
		}
		if !emit(d, true) {
			return errStopExport
		}
		if !history {
			continue
		}
		for v, err := range c.History(ctx, d.ID, Before(d.Version)) {
			if err != nil {
				return err
			}
			if !emit(v, false) {
				return errStopExport
			}
		}
	}
	return nil
}
