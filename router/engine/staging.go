package engine

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/txn/session"
)

// $out fills a temporary collection, with the node's permissions, after checking the user's on the target:
//
//	system.tmp.out.<hash of the node's ID>.<random>.<hash of the target's name>
//
// The node drops those of its own that no request uses, so a crash leaves none behind. Any node drops
// those of a node that has left the cluster.
const stagingPrefix = api.TemporaryPrefix + "out."

// stagingTimeout bounds the drop of a temporary collection after its request has ended.
const stagingTimeout = 5 * time.Second

func nameHash(name string) string {
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%x", sum[:8])
}

// staging implements pipeline.Staging.
type staging struct {
	s          *Session
	swap       api.AlterRequest
	references []reference.Reference // all, if some are suspended
}

// mayReplace checks the permissions of $out on its target.
func (s *Session) mayReplace(target string) error {
	if err := cmp.Or(s.Require(api.RightManage, target), s.Require(api.RightWrite, target)); err != nil {
		return err
	}
	if IsSystem(target) {
		return api.Refuse(api.CodeBadCollection, "%s belongs to the system database", target)
	}
	return nil
}

// Stage creates the temporary collection for a target, which need not exist.
func (d database) Stage(ctx context.Context, target string) (pipeline.Staging, error) {
	if e := router.CheckName(target); e != nil {
		return nil, e
	}
	v, e := d.e.CurrentView(ctx, target)
	if e == nil && v.Level < placement.Level4 {
		return nil, pipeline.ErrNoStaging
	}
	if err := d.mayReplace(target); err != nil {
		return nil, err
	}
	if v, e = d.e.catalogToChange(ctx, target); e != nil {
		return nil, e
	} else if _, hidden := v.Collection(target); !hidden && v.ViewNamed(target) != nil {
		return nil, &api.Error{Code: api.CodeBadCollection, Mongo: placement.MongoIsView, Message: placement.IsView(target)}
	}
	if e := d.e.RejectReplacing(v, target); e != nil {
		return nil, e
	}
	for i := range d.e.parts {
		if reject := d.e.parts[i].RejectOut; reject != nil && reject(v, target) != nil {
			return nil, reject(v, target)
		}
	}
	if c, ok := v.Collection(target); ok && c.Options.Capped() {
		return nil, mongoError(17152, "%s is capped, so $out cannot replace it (use $merge)", target)
	}
	if ctx.Value(validationKey{}) == validateBypass { // the node writes the documents, so nothing else records it
		d.e.Auth.RecordIntervention(d.caller, &api.WriteRequest{Collection: target, Items: []api.WriteItem{{BypassValidation: true}}})
	}
	return d.StageUnchecked(ctx, target)
}

// StageUnchecked creates a temporary clone of a collection, whatever the collection and the permissions are.
func (s *Session) StageUnchecked(ctx context.Context, target string) (pipeline.Staging, error) {
	name := fmt.Sprintf("%s%s.%s.%s", stagingPrefix, nameHash(string(s.e.Opts.Self)), rand.Text()[:12], nameHash(target))
	swap := api.AlterRequest{Name: name, Action: api.AlterRename, To: target, Rename: api.RenameReplace}
	t := &staging{s: s, swap: swap}
	s.e.staged.Store(name, nil)
	clone := &placement.Clone{Request: s.e.NewRequestID(), Name: name, Source: target, Time: uint64(s.e.Opts.Clock.Now())}
	created, err := s.ChangeNames(ctx, target, clone.Request, placement.Command{Clone: clone})
	if err == nil {
		t.swap.Number = created.Collection.ID
		err = t.suspendSelfReferences(ctx)
	}
	if err != nil {
		t.Close(ctx)
		return nil, t.notReady(err)
	}
	return t, nil
}

// notReady converts the unknown outcome of a change of the temporary collection: the target is certainly unchanged.
func (t *staging) notReady(err error) error {
	if e, ok := err.(*api.Error); ok && e.Code.Unknown() {
		return api.Refuse(api.CodeUnavailable,
			"%s: the temporary collection was not ready in time, and the target is unchanged (retry)", t.swap.To)
	}
	return err
}

// Publish renames a temporary collection to its target, unless the target's definition has changed.
func (d database) Publish(ctx context.Context, swap api.AlterRequest) error {
	if err := d.mayReplace(swap.To); err != nil {
		return err
	}
	if !strings.HasPrefix(swap.Name, stagingPrefix) || !strings.HasSuffix(swap.Name, nameHash(swap.To)) { // users can write job records
		return api.Refuse(api.CodeBadRequest, "%s is no temporary collection of %s", swap.Name, swap.To)
	}
	names := []placement.NewName{{From: swap.Name, To: swap.To, Number: placement.CollectionID(swap.Number)}}
	_, err := d.ChangeNames(ctx, swap.To, swap.RequestID, placement.Command{Rename: &placement.Rename{Request: swap.RequestID, Names: names, Replace: true, Alike: true}})
	return err
}

// ChangeNames is ProposeNames with retries. The audit log names the session's user.
func (s *Session) ChangeNames(ctx context.Context, name string, id api.RequestID, c placement.Command) (api.Descriptor, error) {
	return retryRequest(ctx, true, false, func() (*api.Descriptor, *api.Error) {
		ctx, cancel := s.e.WithDeadline(s.e.Auth.WithActor(ctx, s.caller, api.KindAlter))
		defer cancel()
		return s.e.ProposeNames(ctx, name, id, c)
	})
}

func (t *staging) Swap() api.AlterRequest {
	swap := t.swap
	swap.RequestID = t.s.e.NewRequestID() // the placement group rejects an old one
	return swap
}

func (t *staging) Insert(ctx context.Context, items []api.WriteItem) ([]api.WriteResult, error) {
	node := database{Session: t.s.e.NewSession(nil), by: t.s.e.Auth.Actor(t.s.caller)}
	if t.s.e.optionsOf(t.swap.Name).InsertionOrder() {
		// One transaction keeps the order. If it fails, the single writes find the document that is rejected.
		err := session.Transact(ctx, &backend{s: node.Session}, session.Options{}, func(tx *session.Tx) error {
			_, err := tx.Write(ctx, t.swap.Name, items...)
			return err
		})
		if err == nil || router.CodeOf(err).Unknown() {
			return make([]api.WriteResult, len(items)), err
		}
	}
	return node.WriteEach(ctx, t.swap.Name, items...)
}

func (t *staging) Close(ctx context.Context) {
	t.s.e.staged.Delete(t.swap.Name)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stagingTimeout)
	defer cancel()
	t.s.e.DropAbandoned(ctx)
}

// DropAbandoned drops the temporary collections of $out and of features that are no longer used.
// The next call repeats what fails.
func (r *Engine) DropAbandoned(ctx context.Context) {
	v := r.Opts.Placement.View()
	for c := range v.Collections.Prefixed(stagingPrefix) {
		of := func(n placement.NodeID) bool { return strings.HasPrefix(c.Name, stagingPrefix+nameHash(string(n))) }
		_, used := r.staged.Load(c.Name)
		if used || c.Renaming != nil || !of(r.Opts.Self) && slices.ContainsFunc(v.Nodes, func(n placement.Node) bool { return of(n.ID) }) {
			continue
		}
		drop := &placement.DropCollection{Request: r.NewRequestID(), Name: c.Name}
		_ = router.Propose(ctx, r.Opts.Placement, placement.Command{DropCollection: drop})
	}
	for i := range r.parts {
		if sweep := r.parts[i].Sweep; sweep != nil {
			sweep(ctx)
		}
	}
}
