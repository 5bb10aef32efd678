package tasks

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// moveRequest is the request of KindGroupMove.
type moveRequest struct {
	group    placement.GroupID
	what     uint8
	commands []fsm.Command
}

const (
	movePropose  = 0 // log the commands
	moveCheck    = 1 // report whether the one command, MoveFinish, would succeed
	moveHoldings = 2 // list the group's partitions; there are no commands
)

func (q *moveRequest) GroupID() placement.GroupID { return q.group }

func (q *moveRequest) Fields(c *router.Codec) {
	c.Version()
	router.Uvarint(c, &q.group)
	if router.Byte(c, &q.what); q.what != moveHoldings {
		router.Commands(c, &q.commands, func(x fsm.Command) bool { return x.Move != nil })
	}
}

// moveResponse has the holdings for moveHoldings, and otherwise the rejection of a command, if any.
type moveResponse struct {
	holdings  *placement.Holdings
	rejection *api.Error
}

func (a *moveResponse) Expect(q *moveRequest) {
	if q.what == moveHoldings {
		a.holdings = &placement.Holdings{Partitions: map[placement.PartitionID]placement.Holding{}}
	}
}

func (a *moveResponse) Fields(c *router.Codec) {
	c.Version()
	if h := a.holdings; h != nil {
		router.Uvarint(c, &h.Epoch)
		router.Uvarint(c, &h.LastMove)
		partitions := slices.Sorted(maps.Keys(h.Partitions))
		router.List(c, &partitions, 3, placement.MaxPartitions, func(c *router.Codec, p *placement.PartitionID) {
			router.Uvarint(c, p)
			x := h.Partitions[*p]
			router.Byte(c, &x.Held)
			router.Uvarint(c, &x.Number)
			h.Partitions[*p] = x
		})
	} else if router.Optional(c, &a.rejection) {
		router.Body(c, a.rejection)
	}
}

// ProposeMoveSteps has a group's leader log steps of partition moves.
func (r *Tasks) ProposeMoveSteps(ctx context.Context, group placement.GroupID, commands []fsm.Command) error {
	return r.callMove(ctx, group, movePropose, commands)
}

func (r *Tasks) callMove(ctx context.Context, group placement.GroupID, what uint8, commands []fsm.Command) error {
	a, e := r.moveCall.Do(ctx, r.Opts.Placement.View(), router.Subject{}, &moveRequest{group, what, commands})
	if e != nil {
		return e
	}
	return router.AsError(a.rejection)
}

// Holdings returns the partitions that a group has, according to its leader.
func (r *Tasks) Holdings(ctx context.Context, v *placement.View, group placement.GroupID) (*placement.Holdings, error) {
	a, e := r.moveCall.Do(ctx, v, router.Subject{}, &moveRequest{group: group, what: moveHoldings})
	if e != nil {
		return nil, e
	}
	return a.holdings, nil
}

func (r *Tasks) serveMove(ctx context.Context, g router.Group, q *moveRequest) (*moveResponse, error) {
	a := new(moveResponse)
	machine, ok := router.MachineOf(g)
	switch q.what {
	case moveHoldings:
		if !ok {
			return nil, api.Refuse(api.CodeUnavailable, "the group is not here")
		}
		if _, err := g.ReadClock(ctx, []placement.CollectionID{}); err != nil { // it leads, and has applied all acknowledged entries
			return nil, err
		}
		a.holdings = machine.Holdings()
	case moveCheck:
		if !ok || len(q.commands) != 1 || q.commands[0].Move.Finish == nil {
			a.rejection = api.Refuse(api.CodeBadRequest, "only the last step of a move can be checked")
		} else if lacks := machine.MoveBlocker(&q.commands[0].Move.Finish.State); lacks != "" {
			a.rejection = api.Refuse(api.CodeUnavailable, "%s", lacks)
		} else {
			a.rejection = r.lacksIndex(machine, q.group, q.commands[0].Move.Finish.State.Indexes)
		}
	default:
		r.learnMap(ctx, q.commands)
		for _, o := range g.ProposeMany(ctx, q.commands) {
			if o.Err != nil || errors.As(moveRefusal(&o.Result), &a.rejection) {
				return a, o.Err
			}
		}
	}
	return a, nil
}

// learnMap fetches the map that an activation names, if this node lacks it. A follower of the
// placement group hears of a commit only with the next entry. Until then this node would send
// the partition's clients back to the source.
func (r *Tasks) learnMap(ctx context.Context, commands []fsm.Command) {
	known := r.Opts.Placement.View().Epoch
	if slices.ContainsFunc(commands, func(c fsm.Command) bool { return c.Move.Activate != nil && c.Move.Activate.Epoch > known }) {
		ctx, cancel := context.WithTimeout(ctx, router.MoveGap)
		defer cancel()
		_, _ = r.Opts.Placement.Refresh(ctx) // the activation does not depend on it
	}
}

// lacksIndex returns an error while a group builds an index for which the catalog does not wait, because the group is
// newer. Searches of a partition would fail there.
func (r *Tasks) lacksIndex(machine *fsm.Machine, group placement.GroupID, collections []fsm.MoveIndexes) *api.Error {
	v := r.Opts.Placement.View()
	for _, of := range collections {
		c, exists := v.CollectionByID(of.Collection)
		if !exists || c.Dropping() {
			continue
		}
		have := machine.IndexSet(c.ID)
		for _, x := range c.Indexes {
			failed := x.Failed != "" || slices.ContainsFunc(have.Failed, func(f placement.IndexFailed) bool { return f.Index == x.ID })
			if !failed && !x.Dropped && !slices.Contains(x.Building, group) && !slices.Contains(have.Built, x.ID) {
				return api.Refuse(api.CodeUnavailable, "the group has not built the index %s of %s yet", x.Spec.Name, c.Name)
			}
		}
	}
	return nil
}
