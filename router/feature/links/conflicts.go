package links

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/merge"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/txn/session"
)

// addConflict stores a losing value until an operator resolves it. Its ID is the same in every cluster.
func (b *batch) addConflict(collection, id string, c merge.Conflict, common merge.Clock) {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %s", collection, id, c.Path, c.Loser.Cluster, []byte(c.Loser.Value)))
	side := func(s merge.Side) api.ConflictSide {
		return api.ConflictSide{Cluster: clusterName(b.r.links, b.r.cluster, s.Cluster), Time: s.Time, Value: s.Value}
	}
	conflict := api.Conflict{
		ID: fmt.Sprintf("%016x%x", c.Loser.Time, sum[:6]), Collection: collection, Document: id, Path: c.Path,
		Time: b.r.now(), Winner: side(c.Winner), Loser: side(c.Loser),
	}
	b.records[conflictPrefix+conflict.ID] = encode(&conflictRecord{collection, []byte(id), api.Append(nil, &conflict), common})
}

func clusterName(all *placement.Links, self, cluster string) string {
	if cluster == self {
		return all.Name
	}
	for i := range all.All {
		if all.All[i].Cluster == cluster {
			return all.All[i].ClusterName()
		}
	}
	return cluster
}

func (s *Service) conflict(ctx context.Context, user *engine.Session, id string) (c api.Conflict, err error) {
	var record conflictRecord
	if checkName("conflict", id) == nil {
		if _, err = s.load(ctx, conflictPrefix+id, &record); err != nil {
			return c, err
		}
	}
	if record.Conflict != nil {
		if err := api.Decode(record.Conflict, &c); err != nil || s.mayRead(user, &c) {
			return c, err
		}
	}
	return api.Conflict{}, api.Refuse(api.CodeLinkNotFound, "there is no conflict %.100q in the collections that you may read (see idb conflict list)", id)
}

// mayRead reports whether a user may see a conflict. If its collection was dropped or renamed since, the access
// policy that applied is unknown, and only a reader of all collections may.
func (s *Service) mayRead(user *engine.Session, c *api.Conflict) bool {
	name := c.Collection
	if have, ok := s.view().Collection(name); !ok || max(have.CreatedAt, have.NamedAt) > c.Time {
		name = ""
	}
	return user.Require(api.RightRead, name) == nil
}

// listConflicts returns a page of the conflicts that a user may read, in the order of their losing writes.
func (s *Service) listConflicts(ctx context.Context, user *engine.Session, req *api.LinksRequest) (*api.LinksReply, error) {
	if req.Name != "" {
		c, err := s.conflict(ctx, user, req.Name)
		return &api.LinksReply{Conflicts: []api.Conflict{c}}, err
	}
	if err := user.Require(api.RightRead, req.Collection); err != nil {
		return nil, err
	}
	for reply := (&api.LinksReply{Next: req.After}); ; {
		docs, next, err := s.listRecords(ctx, conflictPrefix, reply.Next)
		if err != nil {
			return nil, err
		}
		for i := range docs {
			var record conflictRecord
			var c api.Conflict
			if err := cmp.Or(decode(&docs[i], &record), api.Decode(record.Conflict, &c)); err != nil {
				return nil, err
			}
			if req.Collection == "" || req.Collection == c.Collection && s.mayRead(user, &c) {
				reply.Conflicts = append(reply.Conflicts, c)
			}
		}
		if reply.Next = next; next == "" || len(reply.Conflicts) > 0 {
			return reply, nil
		}
	}
}

// resolve writes one side as the user, and then removes the conflict. The write replicates like any other.
func (s *Service) resolve(ctx context.Context, user *engine.Session, req *api.LinksRequest) error {
	c, err := s.conflict(ctx, user, req.Name)
	if err != nil {
		return err
	}
	if err := user.Require(api.RightWrite, c.Collection); err != nil {
		return err
	}
	switch req.Keep {
	case api.KeepCurrent:
	case api.KeepWinner, c.Winner.Cluster:
		err = writeSide(ctx, user, &c, c.Winner.Value)
	case api.KeepLoser, c.Loser.Cluster:
		err = writeSide(ctx, user, &c, c.Loser.Value)
	default:
		err = api.Refuse(api.CodeBadRequest, "the side to keep is winner, loser, current, %s or %s, not %.100q", c.Winner.Cluster, c.Loser.Cluster, req.Keep)
	}
	if err != nil {
		return err
	}
	return s.deleteRecords(ctx, conflictPrefix+c.ID)
}

func writeSide(ctx context.Context, user *engine.Session, c *api.Conflict, value doc.Raw) error {
	if len(value) == 0 {
		value = nil
	}
	return user.Transact(ctx, session.Options{}, func(tx *session.Tx) error {
		d, err := tx.Get(ctx, c.Collection, c.Document)
		if err != nil {
			return err
		}
		var old doc.Raw
		if d != nil {
			old = d.Body
		}
		body, err := merge.Pick(old, c.Path, value)
		if err != nil {
			return api.Refuse(api.CodeUpdateFailed, "conflict %s: %v (write the document, and keep the current one)", c.ID, err)
		}
		if !body.Equal(old) {
			_, err = tx.Write(ctx, c.Collection, writeOf(c.Document, body))
		}
		return err
	})
}
