package shardgroup

import (
	"fmt"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/seglog"
)

// A replica is deleted in three steps, which a crash may interrupt:
//
//  1. Set the phase in its group record to phaseClearing or phaseRemoving, and sync.
//  2. Remove its log entries, its snapshot marker and its rows.
//  3. Replace the record with that of the new replica, or delete it.
//
// After a crash between steps 1 and 3, the next start resumes at step 2. The group's term and vote are kept, because
// the node is still the same voter and must not vote twice in a term.
//
// The caller ensures that the replica is no longer in its group's configuration.

// Rebuild deletes this node's replica of a group, if it has one, and starts an empty replica of a newer generation.
// The group's leader then sends it the data.
func (h *Host) Rebuild(spec GroupSpec) (*Group, error) {
	if err := spec.validate(); err != nil {
		return nil, err
	}
	if spec.Generation == 0 {
		return nil, fmt.Errorf("shardgroup: a replica of %s that is made anew needs a generation", spec.ID)
	}
	if _, err := spec.self(h.cfg.NodeID, h.cfg.Incarnation); err != nil {
		return nil, err
	}
	old, err := h.reserveGroup(spec.ID, spec.Generation)
	if err != nil {
		return nil, err
	}
	defer h.unreserveGroup(spec.ID)
	spec.phase = phaseClearing
	if err := h.clear(spec, old); err != nil {
		return nil, err
	}
	if mutant.On(mutant.VoteForgotten) {
		_ = newGroupStable(h.stable, h.cfg.Spare, spec.ID, h.clock, h.fatal, func() {}).SetUint64(keyTerm, 0)
	}
	spec.phase = phaseBuilding
	return h.startReserved(spec)
}

// Discard deletes this node's replica of a group.
func (h *Host) Discard(id placement.GroupID) error {
	old, err := h.reserveGroup(id, 0)
	if err != nil {
		return err
	}
	defer h.unreserveGroup(id)
	b := h.logs.Get(groupKey(keyGroup, id))
	if b == nil {
		return nil
	}
	spec, err := decodeGroup(id, b)
	if err != nil {
		return err
	}
	spec.phase = phaseRemoving
	return h.clear(spec, old)
}

// reserveGroup marks a group as starting, and unregisters and returns its replica, or nil if there is none. newer is
// the generation that will replace the replica, or 0 if none will.
func (h *Host) reserveGroup(id placement.GroupID, newer uint64) (*Group, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	g := h.groups[id]
	switch {
	case h.closed:
		return nil, ErrStopped
	case h.starting[id]:
		return nil, fmt.Errorf("shardgroup: %s is being started (retry)", id)
	case g != nil && newer != 0 && g.spec.Generation >= newer:
		return nil, fmt.Errorf("%w: %s has generation %d here, %d was to replace it", ErrExists, id, g.spec.Generation, newer)
	}
	h.starting[id] = true
	delete(h.groups, id)
	h.byID.Delete(id)
	return g, nil
}

func (h *Host) unreserveGroup(id placement.GroupID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.starting, id)
}

// clear removes a replica's data from disk. Every step is idempotent.
func (h *Host) clear(spec GroupSpec, running *Group) error {
	id := spec.ID
	h.trimming <- struct{}{} // excludes log truncation
	defer func() { <-h.trimming }()
	if running != nil {
		running.close()
		running.machine.Leave()
	}
	if !mutant.On(mutant.ClearedUnmarked) {
		if err := h.saveSpec(spec); err != nil {
			return err
		}
	}
	h.log.Info("a replica's data is removed", "group", id.String(), "generation", spec.Generation)
	fail := func(err error) error {
		err = fmt.Errorf("shardgroup: remove the replica of %s: %w", id, err)
		h.fatal(err)
		return err
	}
	if first, _ := h.logs.Bounds(uint32(id)); first != 0 {
		if err := h.logs.TruncateBack(uint32(id), first); err != nil {
			return fail(err)
		}
	}
	if err := h.logs.Update(seglog.Change{Key: groupKey(keyMarker, id)}, seglog.Change{Key: groupKey(keyPending, id)}); err != nil {
		return fail(err)
	}
	if err := h.state.RemoveGroup(id); err != nil {
		return fail(err)
	}
	if spec.phase == phaseRemoving {
		if err := h.logs.Update(seglog.Change{Key: groupKey(keyGroup, id)}); err != nil {
			return fail(err)
		}
	}
	return nil
}
