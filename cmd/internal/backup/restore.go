package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/feature"
)

// Target is the cluster that is restored into. Cluster is one.
type Target interface {
	Collections(ctx context.Context) ([]client.CollectionInfo, error)
	CreateCollection(ctx context.Context, name string, o client.CollectionOptions) (client.CollectionInfo, error)
	Count(ctx context.Context, collection string) (uint64, error)
	SetSettings(ctx context.Context, s client.Settings) (client.Settings, error)
	SetLeaders(ctx context.Context, l client.Leaders) (*client.Topology, error)
	SetBalance(ctx context.Context, mode client.Balance) error
	Topology(ctx context.Context) (*client.Topology, error)
	Indexes(ctx context.Context, collection string) ([]client.IndexInfo, error)
	CreateView(ctx context.Context, v client.View) error
	PluginRequest(ctx context.Context, req api.PluginsRequest) (*api.PluginsReply, error)
	Policies(ctx context.Context, collection string) ([]api.Policy, error)
	SetPolicy(ctx context.Context, collection string, p api.Policy) error
	SetAudit(ctx context.Context, collection string, a client.Audited) error
	CreateIndex(ctx context.Context, collection string, x client.Index) error
	// AwaitIndex returns when the index is complete; ErrDuplicate: it cannot be.
	AwaitIndex(ctx context.Context, collection, name string) error
	// RestoreAccess gives a cluster without users those of the copy.
	RestoreAccess(ctx context.Context, all *api.AccessState) error
	// Put writes documents as the backup has them; with keepVersions also their _version and _createdAt.
	Put(ctx context.Context, collection string, records []*Record, keepVersions bool) error
}

// RestoreOptions say what is restored.
type RestoreOptions struct {
	Key *Key
	At  client.Timestamp // any moment that the copies span; 0: the last copy's
	// Collections are to be restored; empty: all, and the cluster's settings.
	Collections []string
	// Into is the new name of the one collection; empty: its own.
	Into string
	// Again writes into collections that have documents: those of a restore that was
	// interrupted. At has to be the moment of that one.
	Again bool
	// NoIndexes restores documents and options only. So documents that have expired since
	// can be looked at.
	NoIndexes bool
	// NoUsers leaves users, roles and providers out.
	NoUsers  bool
	Progress *Progress
	Say      func(format string, args ...any)
}

// Restored is what a restore has done.
type Restored struct {
	At          client.Timestamp
	Collections int
	Documents   int64
	// Incomplete are the collections whose writes up to At are not all in the backups.
	Incomplete []string
	// FailedIndexes are the indexes that a restored document does not fit.
	FailedIndexes []string
	// MissingHooks are the collections that accept writes without a write hook that they had, each with the plugin.
	MissingHooks []string
}

// MomentError rejects a time or a collection that the backups do not cover.
type MomentError struct{ text string }

func (e *MomentError) Error() string { return e.text }

// part is one collection as of a moment: what its files have, merged.
type part struct {
	Collection
	files []File
	plan  definition.Plan

	expiring []Index // TTL indexes that follow the references
}

// LeftOut says that a restore takes a collection only if it is asked for by name. Another cluster has its
// own bookkeeping.
func LeftOut(collection string) bool {
	return api.IsBookkeeping(collection) || api.IsTemporary(collection)
}

// when is a moment for people, who may give it as --at again.
func when(t client.Timestamp) string { return t.Time().UTC().Format("2006-01-02T15:04:05.000Z") }

// Restore writes a moment of the backups into a cluster. It verifies all files that it needs
// first, so that nothing is written from a damaged backup.
func Restore(ctx context.Context, s Store, to Target, o RestoreOptions) (*Restored, error) {
	o.Progress = cmp.Or(o.Progress, new(Progress))
	if o.Say == nil {
		o.Say = func(string, ...any) {}
	}
	all, err := List(ctx, s, o.Key)
	if err != nil {
		return nil, err
	}
	p, err := plan(all, &o)
	if err != nil {
		return nil, err
	}
	if err := p.foldStored(ctx, s, all, o); err != nil {
		return nil, err
	}
	p.views = slices.DeleteFunc(p.views, func(v api.View) bool { // a collection hides a view of its name
		return p.has(v.Name) || len(o.Collections) > 0 && !slices.Contains(o.Collections, v.Name)
	})
	for _, name := range o.Collections {
		if !p.has(name) && !slices.ContainsFunc(p.views, func(v api.View) bool { return v.Name == name }) {
			return nil, &MomentError{fmt.Sprintf("the backups have no collection %s as of %s", name, when(p.at))}
		}
	}
	switch n := len(p.parts) + len(p.views); {
	case o.Into == "":
	case n != 1:
		return nil, fmt.Errorf("only one collection can have the new name %s, not %d", o.Into, n)
	case len(p.views) == 1:
		p.views[0].Name = o.Into
	default:
		p.parts[0].rename(o.Into, o.Say)
	}
	if err := checkFiles(ctx, s, p.parts); err != nil {
		return nil, err
	}
	r := &restoring{RestoreOptions: o, store: s, to: to, out: &Restored{At: p.at, Incomplete: p.incomplete}, exists: map[string]bool{}}
	r.reading = new(sync.Mutex)
	if err := r.prepare(ctx, p); err != nil {
		return nil, err
	}
	if !o.NoIndexes {
		postponeExpiry(p.parts)
	}
	if err := r.collections(ctx, p.parts); err != nil {
		return r.out, err
	}
	rejected := r.finish(ctx, p.parts) // as is a reference without its index or its target
	rejected = errors.Join(rejected, r.plugins(ctx, all))
	for _, v := range p.views {
		if err := to.CreateView(ctx, client.ViewOf(v)); err != nil {
			return r.out, errors.Join(rejected, err)
		}
	}
	return r.out, errors.Join(rejected, restoreAccess(ctx, to, p.catalog, o))
}

func checkFiles(ctx context.Context, s Store, parts []part) error {
	for i := range parts {
		for _, f := range parts[i].files {
			if err := f.check(ctx, s, func(int64) {}); err != nil {
				return err
			}
		}
	}
	return nil
}

// restoring is one run of Restore.
type restoring struct {
	RestoreOptions
	store        Store
	to           Target
	out          *Restored
	exists       map[string]bool // collections that the cluster had before
	keepVersions bool
	reading      *sync.Mutex // held while a collection's files are open, which a store may limit
}

// prepare checks the cluster before anything is written, and restores its settings.
func (r *restoring) prepare(ctx context.Context, p *restorePlan) error {
	have, err := r.to.Collections(ctx)
	if err != nil {
		return err
	}
	empty := true
	for _, c := range have {
		r.exists[c.Name], empty = true, empty && LeftOut(c.Name)
	}
	for i := range p.parts {
		x := &p.parts[i]
		if !r.exists[x.Name] {
			continue
		}
		if !r.Again {
			n, err := r.to.Count(ctx, x.Name)
			if err != nil {
				return err
			}
			if n > 0 {
				return &OccupiedError{x.Name, n}
			}
		}
		if err := checkIndexes(ctx, r.to, x, &r.RestoreOptions); err != nil {
			return err
		}
	}
	now, err := r.to.Topology(ctx)
	if err != nil {
		return err
	}
	if r.keepVersions = placement.Level(now.Level) >= placement.Level4; !r.keepVersions {
		r.Say("not restored: _version and _createdAt of documents, which needs cluster level 4 (idb cluster finalize)")
	}
	r.Say("restoring as of %s", when(p.at)) // early, because --again needs it after a crash
	for _, c := range have {
		if strings.HasPrefix(c.Name, api.MigrationRecords) && !p.has(c.Name) && r.Into == "" {
			r.Say("not restored: %s, so migrations from after that time still count as applied (see docs/migrations.md)", c.Name)
		}
	}
	if len(r.Collections) > 0 {
		return nil
	}
	hadConsumers := slices.ContainsFunc(p.catalog.Collections, func(x Collection) bool {
		return x.Name == api.ConsumerRecords && x.CreatedAt <= p.at
	})
	if hadConsumers {
		r.Say("not restored: consumer groups and sinks (create those that you need with idb consumer create " +
			"and idb sink create)")
	}
	return restoreSettings(ctx, r.to, p.catalog, now, empty, r.Say)
}

// collection restores one collection, except for the last phase of its definition.
func (r *restoring) collection(ctx context.Context, p *part) error {
	d := p.descriptor(r.NoIndexes)
	if r.NoIndexes && d.Policy(api.PolicyReferences) != nil {
		isReferences := func(p api.Policy) bool { return p.Kind == api.PolicyReferences }
		d.Policies = slices.DeleteFunc(slices.Clone(d.Policies), isReferences)
		r.Say("%s: the references were not restored, because they need indexes (add them with idb reference add)", p.Name)
	}
	p.plan = feature.CopyRules().Plan(nil, d, definition.Restore)
	if p.plan.Excluded != "" {
		r.Say("not restored: %s, which is %s", p.Name, p.plan.Excluded)
		return nil
	}
	for _, omitted := range p.plan.Omitted {
		r.Say("%s: %s", p.Name, omitted)
	}
	if d.Policy(api.PolicyKeyVault) != nil {
		r.Say("%s: the key vault is empty, because backups have no keys (run idb vault import before the application starts)", p.Name)
	}
	if err := r.apply(ctx, p, p.plan.First); err != nil {
		return err
	}
	maintained, err := r.isMaintained(ctx, p)
	if err == nil && !maintained {
		var n int64
		n, err = r.documents(ctx, p)
		r.out.Documents += n
	}
	if err == nil {
		err = r.apply(ctx, p, p.plan.Then)
	}
	if err == nil && !r.NoIndexes {
		err = r.awaitIndexes(ctx, p)
	}
	if err == nil {
		r.out.Collections++
	}
	return err
}

// isMaintained reports whether a materialized view is one in the cluster already, so only its job writes its rows.
func (r *restoring) isMaintained(ctx context.Context, p *part) (bool, error) {
	if !r.exists[p.Name] || api.FindPolicy(p.Policies, api.PolicyMaterialized) == nil {
		return false, nil
	}
	have, err := r.to.Policies(ctx, p.Name)
	return api.FindPolicy(have, api.PolicyMaterialized) != nil, err
}

// OccupiedError refuses to write into a collection that has documents.
type OccupiedError struct {
	Name      string
	Documents uint64
}

func (e *OccupiedError) Error() string {
	return fmt.Sprintf("%s exists and has %s (restore it under another name with --into, or drop it first; --again resumes an interrupted restore, with its time as --at)", e.Name, display.Plural(int(e.Documents), "document"))
}

// WrongKeyError says that the files cannot be read with this key.
type WrongKeyError struct{ Want, Have string }

func (e *WrongKeyError) Error() string {
	switch {
	case e.Have == "":
		return fmt.Sprintf("the backup is encrypted for %s (give its key with --key-file)", e.Want)
	case e.Want == "":
		return "the backup is not encrypted (omit --key-file)"
	}
	return fmt.Sprintf("the backup is encrypted for %s, and the key is for %s", e.Want, e.Have)
}
