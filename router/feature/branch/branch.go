package branch

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/txn/hlc"
)

// branching is a job that copies collections as of one timestamp into a new database:
//
//	for each: a temporary collection ─► its documents ─► its indexes
//	then: all policies ─► the indexes are built ─► one rename of all
//
// The documents are written as a restore writes them, so they keep their versions and bypass the hooks.
// That is not possible in a transaction, but it needs none: nothing else writes to a temporary collection,
// and a repeated insert has no effect. A branch has no record but a policy on each of its collections,
// so backups carry it.
type branching struct {
	api.BranchOrigin
	j *engine.Job
	e *engine.Engine
}

// branchName matches the names that MongoDB's drivers accept for a database, and a shell needs no quotes for.
var branchName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_-]{0,62}$`)

func checkBranchPolicy(_ context.Context, _ *engine.Session, _ *placement.View, collection string, body doc.Raw) *api.Error {
	if len(body) == 0 {
		return nil
	}
	if err := engine.DecodeArgs(body, new(api.BranchOrigin)); err != nil {
		return api.Refuse(api.CodeBadPolicy, "%s: the origin of the branch is invalid: %v", collection, err)
	}
	return nil
}

func checkBranch(ctx context.Context, s *engine.Session, raw doc.Raw) (collection, description string, err error) {
	var args api.BranchArgs
	if err := engine.DecodeArgs(raw, &args); err != nil {
		return "", "", err
	}
	switch {
	case !branchName.MatchString(args.Name):
		return "", "", api.Refuse(api.CodeBadCollection, "invalid branch name %.70q: use up to 63 letters, digits, - and _, beginning with a letter or digit", args.Name)
	case slices.Contains([]string{api.DefaultDatabase, "system", "admin", "local", "config"}, args.Name):
		return "", "", api.Refuse(api.CodeBadCollection, "invalid branch name %s: it is reserved", args.Name)
	case len(args.Collections) == 0 || len(args.Collections) > api.MaxBranchCollections:
		return "", "", api.Refuse(api.CodeTooManyItems, "a branch copies 1 to %d collections, not %d", api.MaxBranchCollections, len(args.Collections))
	}
	v, e := s.Engine().CurrentView(ctx, "")
	if e == nil {
		e = s.Engine().Reads.CheckTime(ctx, v, args.At, router.Subject{Collection: args.Name})
	}
	if e != nil {
		return "", "", e
	}
	source := api.DatabaseOf(args.Collections[0])
	for i, name := range args.Collections {
		target := api.InDatabase(args.Name, name)
		if e := cmp.Or(router.CheckName(name), router.CheckName(target), router.RejectVault(v, name, "branches")); e != nil {
			return "", "", e
		}
		if err := cmp.Or(s.Require(api.RightRead, name), s.Require(api.RightManage, target)); err != nil {
			return "", "", err
		}
		if why := v.Links.ReadOnly(target); why != "" {
			return "", "", api.Refuse(api.CodeWriteRejected, "%s: %s", target, why)
		}
		switch {
		case engine.IsSystem(name) || v.ViewNamed(name) != nil:
			return "", "", api.Refuse(api.CodeBadCollection, "%s: a branch cannot copy a view or a system collection", name)
		case api.DatabaseOf(name) != source:
			return "", "", api.Refuse(api.CodeBadCollection, "%s and %s are in different databases (create a branch for each)", args.Collections[0], name)
		case slices.Contains(args.Collections[:i], name):
			return "", "", api.Refuse(api.CodeBadCollection, "%s is named twice", name)
		}
		c, e := sourceAt(v, name, args.At)
		if e != nil {
			return "", "", e
		}
		if err := requireSource(s, v, name, c); err != nil {
			return "", "", err
		}
	}
	if err := checkVacant(v, args.Name); err != nil {
		return "", "", err
	}
	for _, job := range v.Jobs {
		if job.Kind == api.JobBranch && job.Active() && api.DatabaseOf(job.Collection) == args.Name {
			return "", "", api.Refuse(api.CodeCollectionExists, "job %s is creating the branch %s (wait for it, or choose another name)", job.ID, args.Name)
		}
	}
	return api.InDatabase(args.Name, args.Collections[0]), fmt.Sprintf("copy %s of %s into the branch %s", router.Plural(len(args.Collections), "collection"), source, args.Name), nil
}

// sourceAt returns the collection that had a name at a timestamp; 0 means now.
func sourceAt(v *placement.View, name string, at uint64) (*placement.Collection, *api.Error) {
	if c, ok := v.CollectionAt(name, at); ok {
		return c, nil
	}
	return engine.CollectionSince(v, name, at)
}

// requireSource checks the permissions on a source that no longer has its name.
func requireSource(s *engine.Session, v *placement.View, name string, c *placement.Collection) error {
	now, _ := v.CollectionByID(c.ID)
	switch {
	case c.Policy(api.PolicyKeyVault) != nil:
		return api.Refuse(api.CodeKeyVault, "%s was a key vault, which does not support branches", name)
	case now.Dropping(): // as an undrop does
		return s.Require(api.RightManage, now.Name)
	}
	return s.Require(api.RightRead, now.Name)
}

// checkVacant rejects a database that has a collection or a view.
func checkVacant(v *placement.View, database string) error {
	taken := slices.ContainsFunc(v.Views, func(view api.View) bool { return api.DatabaseOf(view.Name) == database })
	for c := range v.Collections.All() {
		taken = taken || !c.Dropping() && api.DatabaseOf(c.Name) == database
	}
	if taken {
		return api.Refuse(api.CodeCollectionExists, "a branch or database %s exists (choose another name)", database)
	}
	return nil
}

func newBranching(j *engine.Job) (*branching, error) {
	b := &branching{j: j, e: j.Engine()}
	// The submitter chooses the job's request ID, and must not get the names of another job's copies.
	sum := sha256.Sum256([]byte(j.ID + " " + j.Key))
	b.Run = fmt.Sprintf("%x", sum[:16])
	return b, engine.DecodeArgs(j.Args, &b.BranchArgs)
}

// temporary is the name under which the copy of a collection is filled.
func (b *branching) temporary(source string) string {
	return fmt.Sprint(b.temporaryPrefix(), slices.Index(b.Collections, source))
}

func (b *branching) temporaryPrefix() string { return api.TemporaryPrefix + "branch." + b.Run + "." }

func runBranch(ctx context.Context, j *engine.Job) error {
	b, err := newBranching(j)
	if err != nil {
		return err
	}
	if err := b.bindSources(ctx); err != nil {
		return err
	}
	if err := j.Step(ctx, b.start); err != nil {
		return err
	}
	b.At = j.Value("snapshotAt")
	at := hlc.Timestamp(b.At)
	for _, name := range b.Collections[min(j.Value("collections"), uint64(len(b.Collections))):] { // before the first copy takes its time
		if err := j.KeepHistory(ctx, name, at); err != nil {
			return err
		}
	}
	if mutant.On(mutant.BranchReadsLatest) {
		at = 0
	}
	for _, name := range b.Collections {
		if err := b.step(ctx, name, b.create); err != nil {
			return err
		}
		insert := func(ctx context.Context, batch *engine.Batch) error { return b.insert(ctx, batch, b.temporary(name)) }
		if err := j.Visit(ctx, engine.Visit{Collection: name, At: at, Dropped: true, Independent: true, Batch: insert}); err != nil {
			return err
		}
		if err := b.step(ctx, name, b.copyIndexes); err != nil {
			return err
		}
	}
	for _, name := range b.Collections {
		if err := b.step(ctx, name, b.copyPolicies); err != nil {
			return err
		}
	}
	return b.publish(ctx)
}

// bindSources makes the job follow the collections that had the names at the branch's time.
func (b *branching) bindSources(ctx context.Context) error {
	v, e := b.e.CurrentView(ctx, "")
	if e != nil {
		return e
	}
	for _, name := range b.Collections {
		if b.j.Bound(name) {
			continue
		}
		c, e := sourceAt(v, name, cmp.Or(b.j.Value("snapshotAt"), b.At))
		if e != nil {
			return e
		}
		b.j.Bind(name, c)
	}
	return nil
}

// start chooses the timestamp, and estimates the work.
func (b *branching) start(ctx context.Context, batch *engine.Batch) (err error) {
	b.noteOmitted(batch)
	for _, name := range b.Collections {
		n, err := b.j.Count(ctx, name)
		if err != nil {
			return err
		}
		batch.Expect(n)
	}
	at := hlc.Timestamp(b.At)
	if at == 0 {
		at, err = b.j.Now(ctx)
	}
	batch.Add("snapshotAt", uint64(at))
	return err
}

// noteOmitted lists the collections of the source's database that no branch of this time can have.
func (b *branching) noteOmitted(batch *engine.Batch) {
	v, database := b.e.Opts.Placement.View(), api.DatabaseOf(b.Collections[0])
	for c := range v.Collections.All() {
		if c.Policy(api.PolicyKeyVault) != nil && !c.Dropping() && api.DatabaseOf(c.Name) == database {
			batch.Note(c.Name, "a key vault is not copied, so that a deleted key stays deleted")
		}
	}
	later := api.ChangesAfter(v.Journal.Changes, b.At)
	for _, x := range later {
		if b.At == 0 || x.What != api.CatalogDropped || x.Collection.CreatedAt > b.At {
			continue
		}
		name, _ := api.NameBefore(later, x.Collection.ID)
		if _, readable := v.CollectionAt(name, b.At); !readable && name != "" && api.DatabaseOf(name) == database {
			batch.Note(name, "its documents of that time are gone: it was purged, or is a materialized view that was rebuilt")
		}
	}
}

// copying is one collection of a branch.
type copying struct {
	view   *placement.View
	name   string // of the source, at the branch's time
	source *placement.Collection
	plan   definition.Plan
	target string // the temporary name
	batch  *engine.Batch
}

// step runs a part of the work on one collection, which may be repeated.
func (b *branching) step(ctx context.Context, name string, do func(context.Context, *copying) *api.Error) error {
	return b.j.Step(ctx, func(ctx context.Context, batch *engine.Batch) error {
		ctx, cancel := b.e.WithDeadline(ctx)
		defer cancel()
		c := &copying{name: name, target: b.temporary(name), batch: batch}
		var e *api.Error
		if c.view, e = b.e.CurrentView(ctx, name); e != nil {
			return e
		}
		var err error
		if c.source, err = b.j.Collection(ctx, name); err != nil {
			return err
		}
		then, e := c.source.DefinitionAt(b.At, c.view.Revisions(b.At, false))
		if e != nil {
			return e
		}
		c.plan = b.e.CopyRules().Plan(nil, b.wanted(c, then), definition.Branch)
		if c.plan.Excluded != "" {
			return api.Refuse(api.CodeBadCollection, "%s is %s, which a branch cannot copy", name, c.plan.Excluded)
		}
		return router.AsError(do(ctx, c))
	})
}

// change commits a catalog change of a copy, and waits until the shard groups have it.
func (b *branching) change(ctx context.Context, c *copying, id api.RequestID, command placement.Command) *api.Error {
	_, e := b.e.ProposeChange(ctx, &api.AlterRequest{Name: c.target, RequestID: id}, "", command)
	return e
}

// wanted returns the definition of a copy. It has the current access policy and audit setting, so that a branch of an
// earlier time is no way around them.
func (b *branching) wanted(c *copying, then placement.Definition) *api.Descriptor {
	origin, _ := doc.Form2.Marshal(&b.BranchOrigin) // it was decoded from a document
	policies := []api.Policy{{Kind: api.PolicyBranch, Body: origin}, b.references(then.Policies)}
	if body := engine.PolicyBody(c.view, c.name, api.PolicyAccess); len(body) > 0 { // another collection may have replaced the source
		policies = append(policies, api.Policy{Kind: api.PolicyAccess, Body: body})
	} else if current := c.source.Policy(api.PolicyAccess); current != nil {
		policies = append(policies, *current)
	}
	return &api.Descriptor{
		Collection: api.CollectionInfo{Name: c.target, Options: then.Options, Audited: c.source.Audit.Own()},
		Indexes:    then.Indexes,
		Policies:   append(policies, then.Policies...), // the first of each kind counts
	}
}

// apply commits changes of a copy as they are, because the source's were validated.
func (b *branching) apply(ctx context.Context, c *copying, changes []definition.Change) *api.Error {
	for _, x := range changes {
		id := b.e.NewRequestID()
		var command placement.Command
		switch x.Action {
		case api.AlterCreate:
			command.CreateCopy = &placement.CreateCopy{Run: b.j.Entry.Run, Name: c.target, HashName: c.source.Hash(), Options: x.Options, Time: id.Time}
		case api.AlterCreateIndex:
			command.CreateIndex = &placement.CreateIndex{
				Request: id, Collection: c.target, Spec: x.Index.Spec, Time: id.Time, Definition: x.Index.Definition, Unbuilt: x.Index.Unbuilt,
			}
		case api.AlterSetPolicy:
			command.SetPolicy = &placement.SetPolicy{Request: id, Collection: c.target, Change: x.Policy, Time: id.Time}
		case definition.SetAudit:
			command.SetAudit = &placement.SetAudit{Request: id, Collection: c.target, Audit: x.Audited}
		}
		if e := b.change(ctx, c, id, command); e != nil {
			return e
		}
	}
	return nil
}

func (b *branching) create(ctx context.Context, c *copying) *api.Error {
	return b.apply(ctx, c, c.plan.First)
}

func (b *branching) insert(ctx context.Context, batch *engine.Batch, target string) error {
	_, c, e := b.e.LookupCollection(ctx, target)
	if e != nil {
		return e
	}
	req := &api.WriteRequest{Collection: target, Number: uint32(c.ID), By: string(b.e.Auth.Actor(b.j.Session.Principal()))}
	for _, d := range batch.Docs {
		req.Items = append(req.Items, api.WriteItem{
			RequestID: b.e.NewRequestID(), Op: api.OpInsert, ID: d.ID, Body: d.Body, RestoreVersion: d.Version, RestoreCreatedAt: d.CreatedAt,
		})
	}
	reply, e := b.e.NewSession(nil).Write(ctx, req)
	if e != nil {
		return e
	}
	for _, r := range reply.Results {
		if r.Error != nil && r.Error.Code != api.CodeAlreadyExists {
			return r.Error
		}
	}
	batch.Add("copied", uint64(len(batch.Docs)))
	return nil
}

func (b *branching) copyIndexes(ctx context.Context, c *copying) *api.Error {
	c.batch.Add("collections", 1)
	return b.apply(ctx, c, c.plan.Then)
}

func (b *branching) copyPolicies(ctx context.Context, c *copying) *api.Error {
	for _, omitted := range c.plan.Omitted {
		c.batch.Note(c.name, omitted)
	}
	return b.apply(ctx, c, c.plan.Last)
}

// references returns a source's references to the other sources, as references to their copies.
func (b *branching) references(policies []api.Policy) api.Policy {
	var kept []reference.Reference
	for _, r := range (&placement.Collection{Policies: policies}).AllReferences() {
		if r.State != reference.Failed && slices.Contains(b.Collections, r.To) {
			r.To = b.temporary(r.To)
			kept = append(kept, r)
		}
	}
	return api.Policy{Kind: api.PolicyReferences, Body: reference.Encode(kept)}
}

// copies returns the collections that the job has made, under their temporary or their final names.
func (b *branching) copies(v *placement.View) (all []*placement.Collection) {
	for c := range v.Collections.All() {
		var origin api.BranchOrigin
		if p := c.Policy(api.PolicyBranch); p != nil && api.DatabaseOf(c.Name) == b.Name {
			_ = doc.Raw(p.Body).Decode(&origin) // validated when it was set
		}
		if !c.Dropping() && (origin.Run == b.Run || strings.HasPrefix(c.Name, b.temporaryPrefix())) {
			all = append(all, c)
		}
	}
	return all
}

// publish gives the copies their names when their indexes are built and their references are checked.
func (b *branching) publish(ctx context.Context) error {
	if _, e := b.e.CurrentView(ctx, ""); e != nil {
		return e
	}
	v, err := b.e.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		return !slices.ContainsFunc(b.copies(v), func(c *placement.Collection) bool {
			checking := slices.ContainsFunc(c.References(), func(r reference.Reference) bool { return r.State == reference.Checking })
			return checking || c.Renaming != nil || slices.ContainsFunc(c.Indexes, func(x placement.Index) bool { return len(x.Building) > 0 })
		})
	})
	if err != nil {
		return err
	}
	if slices.ContainsFunc(b.copies(v), func(c *placement.Collection) bool { return !api.IsTemporary(c.Name) }) {
		return nil // an earlier attempt has done it
	}
	rename := &placement.Rename{Request: b.e.NewRequestID()}
	for _, source := range b.Collections {
		name := placement.NewName{From: b.temporary(source), To: api.InDatabase(b.Name, source)}
		if err := b.j.Session.Require(api.RightManage, name.To); err != nil {
			return err
		}
		c, e := engine.CollectionSince(v, name.From, 0)
		if e != nil {
			return e
		}
		for _, x := range c.Indexes {
			if x.Failed != "" {
				return api.Refuse(api.CodeBadIndex, "%s: the index %s cannot be built on the copy: %s", source, x.Spec.Name, x.Failed)
			}
		}
		rename.Names = append(rename.Names, name)
	}
	if err := checkVacant(v, b.Name); err != nil {
		return err
	}
	ctx, cancel := b.e.WithDeadline(b.e.Auth.WithActor(ctx, b.j.Session.Principal(), api.KindAlter))
	defer cancel()
	_, e := b.e.ProposeNames(ctx, b.Name, rename.Request, placement.Command{Rename: rename})
	switch {
	case e == nil:
		return nil
	case e.Code == api.CodeCollectionNotFound: // another attempt may have renamed them meanwhile
		return engine.ErrReplaced
	}
	return e
}

// abortBranch drops the copies.
func abortBranch(ctx context.Context, j *engine.Job) error {
	b, err := newBranching(j)
	if err != nil {
		return nil // the job has failed with this error, before it made anything
	}
	v, e := b.e.CurrentView(ctx, "")
	if e != nil {
		return e
	}
	for _, c := range b.copies(v) {
		if len(c.References()) > 0 { // a referenced copy cannot be dropped
			id := b.e.NewRequestID()
			remove := &placement.SetPolicy{Request: id, Collection: c.Name, Change: api.PolicyChange{Kind: api.PolicyReferences}, Time: id.Time}
			if e := b.change(ctx, &copying{target: c.Name}, id, placement.Command{SetPolicy: remove}); e != nil {
				return e
			}
		}
	}
	for _, c := range b.copies(v) {
		if _, e := b.e.NewSession(nil).Alter(ctx, &api.AlterRequest{Name: c.Name, Action: api.AlterDrop}); e != nil {
			return e
		}
	}
	return nil
}
