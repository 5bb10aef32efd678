package client

import (
	"context"
	"iter"

	"github.com/impossibledb/idb/client/api"
)

type (
	// LinkSpec defines a link.
	LinkSpec = api.LinkSpec
	// LinkSource says how the target of a link connects to its source.
	LinkSource = api.LinkSource
	// LinkCollection has the filter, the merge rules and the owner of a linked collection.
	LinkCollection = api.LinkCollection
	// LinkStatus lists the links of a cluster, and the clusters that pull from it.
	LinkStatus = api.LinksReply
	// LinkInfo describes a link at its target.
	LinkInfo = api.LinkInfo
	// LinkComparison is one page of the result of VerifyLink.
	LinkComparison = api.LinkVerifyReply
	// LinkConflict is a value that lost against a concurrent write in another cluster.
	LinkConflict = api.Conflict
	// ParkedChange is a change that the target of a link has rejected.
	ParkedChange = api.ParkedChange
)

func (db *DB) links(ctx context.Context, op string, req api.LinksRequest) (*LinkStatus, error) {
	return request[LinkStatus](ctx, db, op, api.KindLinks, &req)
}

func (db *DB) changeLink(ctx context.Context, op string, action api.LinksAction, name string) error {
	_, err := db.links(ctx, op, api.LinksRequest{Action: action, Name: name})
	return err
}

// CreateLink makes this cluster pull the changes of spec.Source. If an equal link exists, it only gets the new
// addresses and credentials. LinkFrom also creates the source's user.
func (db *DB) CreateLink(ctx context.Context, name string, spec LinkSpec) error {
	_, err := db.links(ctx, "create link", api.LinksRequest{Action: api.LinksCreate, Name: name, Spec: spec})
	return err
}

// Links returns the links whose target is this cluster, and the clusters that pull from it.
func (db *DB) Links(ctx context.Context) (*LinkStatus, error) {
	return db.links(ctx, "list links", api.LinksRequest{})
}

// Link describes one link whose target is this cluster.
func (db *DB) Link(ctx context.Context, name string) (*LinkInfo, error) {
	status, err := db.links(ctx, "describe link", api.LinksRequest{Name: name})
	if err != nil {
		return nil, err
	}
	for i := range status.Links {
		if status.Links[i].Name == name {
			return &status.Links[i], nil
		}
	}
	return nil, refused(api.CodeLinkNotFound, "describe link", "", "", "there is no link %q", name)
}

// PauseLink stops pulling changes. The source retains them for the link's maximum absence.
func (db *DB) PauseLink(ctx context.Context, name string) error {
	return db.changeLink(ctx, "pause link", api.LinksPause, name)
}

// ResumeLink continues a paused link.
func (db *DB) ResumeLink(ctx context.Context, name string) error {
	return db.changeLink(ctx, "resume link", api.LinksResume, name)
}

// DropLink removes a link. The documents stay.
func (db *DB) DropLink(ctx context.Context, name string) error {
	return db.changeLink(ctx, "drop link", api.LinksDrop, name)
}

// ReseedLink has a standby copy all collections of its primary again. Readers see the old ones until the copy is
// complete. A standby whose link merges becomes an exact one, and loses the documents that only it has.
func (db *DB) ReseedLink(ctx context.Context, name string) error {
	return db.changeLink(ctx, "reseed link", api.LinksReseed, name)
}

// DiscardParked deletes the writes that a former primary has kept aside. ParkedChanges lists them.
func (db *DB) DiscardParked(ctx context.Context, name string) error {
	return db.changeLink(ctx, "discard parked changes", api.LinksDiscard, name)
}

// ForgetCluster stops keeping tombstones for another cluster, which then cannot link to this one again.
func (db *DB) ForgetCluster(ctx context.Context, cluster string) error {
	return db.changeLink(ctx, "forget cluster", api.LinksForget, cluster)
}

// Promote makes a standby writable at once. See Switchover for the planned way.
func (db *DB) Promote(ctx context.Context) error {
	return db.changeLink(ctx, "promote", api.LinksPromote, "")
}

// Demote makes the cluster a read-only standby, and returns a timestamp that follows its last write.
func (db *DB) Demote(ctx context.Context) (Timestamp, error) {
	status, err := db.links(ctx, "demote", api.LinksRequest{Action: api.LinksDemote})
	if err != nil {
		return 0, err
	}
	return Timestamp(status.Time), nil
}

// linkPages yields the items of all pages of a request.
func linkPages[T any](ctx context.Context, db *DB, op string, first api.LinksRequest, items func(*LinkStatus) []T) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for req := first; ; {
			page, err := db.links(ctx, op, req)
			if err != nil {
				var none T
				yield(none, err)
				return
			}
			for _, item := range items(page) {
				if !yield(item, nil) {
					return
				}
			}
			if req.After = page.Next; req.After == "" {
				return
			}
		}
	}
}

// ParkedChanges yields the changes of a link that this cluster has not applied, oldest first.
func (db *DB) ParkedChanges(ctx context.Context, name string) iter.Seq2[ParkedChange, error] {
	req := api.LinksRequest{Action: api.LinksParked, Name: name}
	return linkPages(ctx, db, "list parked changes", req, func(s *LinkStatus) []ParkedChange { return s.Parked })
}

// RetryParked applies the parked changes that are now accepted, and returns how many stay parked.
func (db *DB) RetryParked(ctx context.Context, name string) (left uint64, err error) {
	req := api.LinksRequest{Action: api.LinksRetry, Name: name}
	for link, err := range linkPages(ctx, db, "retry parked changes", req, func(s *LinkStatus) []LinkInfo { return s.Links }) {
		if err != nil {
			return 0, err
		}
		if link.Name == name {
			left = link.Parked
		}
	}
	return left, nil
}

// Conflicts yields the unresolved conflicts of a collection, or of all if it is empty.
func (db *DB) Conflicts(ctx context.Context, collection string) iter.Seq2[LinkConflict, error] {
	req := api.LinksRequest{Action: api.LinksConflicts, Collection: collection}
	return linkPages(ctx, db, "list conflicts", req, func(s *LinkStatus) []LinkConflict { return s.Conflicts })
}

// Conflict returns one conflict.
func (db *DB) Conflict(ctx context.Context, id string) (*LinkConflict, error) {
	page, err := db.links(ctx, "show conflict", api.LinksRequest{Action: api.LinksConflicts, Name: id})
	if err != nil {
		return nil, err
	}
	if len(page.Conflicts) == 0 || page.Conflicts[0].ID != id {
		return nil, refused(api.CodeLinkNotFound, "show conflict", "", "", "there is no conflict %q", id)
	}
	return &page.Conflicts[0], nil
}

// ResolveConflict writes one side of a conflict to the document, and removes the conflict from this cluster.
// keep is api.KeepWinner, api.KeepLoser, api.KeepCurrent, or the cluster of a side.
func (db *DB) ResolveConflict(ctx context.Context, id, keep string) error {
	_, err := db.links(ctx, "resolve conflict", api.LinksRequest{Action: api.LinksResolve, Name: id, Keep: keep})
	return err
}

// VerifyLink compares the documents of a link's source and target by digests, page by page. Both clusters may
// be written to meanwhile.
func (db *DB) VerifyLink(ctx context.Context, name string) iter.Seq2[*LinkComparison, error] {
	return func(yield func(*LinkComparison, error) bool) {
		for req := (api.LinkVerifyRequest{Name: name}); ; {
			page, err := request[LinkComparison](ctx, db, "verify link", api.KindLinkVerify, &req)
			if !yield(page, err) || err != nil || len(page.Cursor) == 0 {
				return
			}
			req.Cursor = page.Cursor
		}
	}
}
