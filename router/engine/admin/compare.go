package admin

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn/hlc"
)

// A consistency check compares one group's replicas. The leader logs a mark. Each replica that applies it pins
// its rows and checksums them in the background, and this node compares the checksums. Only the request waits.
// If checksums differ, further marks list the rows of one bucket.

const (
	// checkLimit is the timeout of a check without a deadline.
	checkLimit = 5 * time.Minute
	// checkSilences is how long an unresponsive replica is retried, in units of Options.StatusTimeout.
	checkSilences = 5
	// checkTries bounds the marks that are logged if replicas miss them.
	checkTries = 4
	// checkNames bounds the partitions that are searched for differing rows. checkRows bounds the rows reported for each.
	checkNames = 3
	checkRows  = 4
	// checkFindings bounds the findings in a response.
	checkFindings = 100
)

// Status bytes of the response to a findingsRequest.
const (
	findingsReady   = 0
	findingsPending = 1 // retry
	findingsMissed  = 2 // the replica has none
	findingsStopped = 3 // the replica is halted; a text follows
)

// replicaFindings is one replica's response.
type replicaFindings struct {
	node    placement.NodeID
	found   *fsm.Findings
	missed  bool
	stopped string // why the replica is halted
	err     string // why there are none
}

// checkExecution holds the state of one check.
type checkExecution struct {
	r     *Service
	view  *placement.View
	group placement.Group
	req   *api.CheckRequest
	reply *api.CheckReply
}

// Check serves KindCheck.
func (r *Service) Check(ctx context.Context, req *api.CheckRequest) (*api.CheckReply, *api.Error) {
	if _, e := r.ReadyView(); e != nil {
		return nil, e
	}
	ctx, cancel := router.WithDefaultTimeout(ctx, checkLimit)
	defer cancel()
	v, err := r.Opts.Placement.Refresh(ctx)
	if err != nil {
		return nil, r.ToReadError(err, router.Subject{})
	}
	g, ok := v.Group(placement.GroupID(req.Group))
	if !ok {
		return nil, api.Refuse(api.CodeBadRequest, "there is no group %d (idb cluster status lists them)", req.Group)
	}
	to := min(req.To, v.Partitions())
	c := &checkExecution{r: r, view: v, group: g, req: req, reply: &api.CheckReply{Group: req.Group}}
	if n := len(c.mapped(v, req.From, to)); n > fsm.MaxMarkPartitions {
		return nil, api.Refuse(api.CodeTooManyItems, "%s of %s are to be compared, at most %d can be at once", router.Plural(n, "partition"), g.ID, fsm.MaxMarkPartitions)
	}
	if e := c.run(ctx, req.From, to); e != nil {
		return nil, e
	}
	return c.reply, nil
}

func (c *checkExecution) run(ctx context.Context, from, to uint32) *api.Error {
	mark := fsm.Mark{State: c.req.State, From: placement.PartitionID(from), To: placement.PartitionID(to), RateKiB: c.req.RateKiB}
	before := c.view // the view before the mark
	all, e := c.collectFindings(ctx, mark)
	if e != nil {
		return e
	}
	if orphans := c.unknownCollections(ctx, all); len(orphans) > 0 {
		// A collection that was dropped concurrently has no rows in a second pass.
		before = c.view
		if all, e = c.collectFindings(ctx, mark); e != nil {
			return e
		}
		for _, id := range c.unknownCollections(ctx, all) {
			if !slices.Contains(orphans, id) {
				continue // created and dropped during the second pass
			}
			if x, ofIndex := unique.OfIndex(id); ofIndex && x <= c.view.NextIndex {
				// The catalog forgets a dropped unique index at once, and the groups remove it afterwards.
				c.finding(api.CheckFinding{Kind: "orphan", Warning: true, Partition: api.NoPartition, Collection: fmt.Sprintf("#%d", id), Nodes: c.names(all),
					Text: "the entries of a dropped index have not been removed yet"})
				continue
			}
			c.finding(api.CheckFinding{Kind: "orphan", Partition: api.NoPartition, Collection: fmt.Sprintf("#%d", id), Nodes: c.names(all),
				Text: "rows of a collection that is not in the catalog"})
		}
	}
	var whole []*replicaFindings
	for _, a := range all {
		replica := api.CheckReplica{Node: string(a.node), Error: a.err}
		switch {
		case a.stopped != "":
			replica.Error = "it has stopped"
			c.finding(api.CheckFinding{Kind: "stopped", Partition: api.NoPartition, Nodes: []string{string(a.node)}, Text: "the replica has stopped: " + a.stopped})
		case a.missed:
			replica.Error = fmt.Sprintf("it had no findings of %d marks in a row (is it busy catching up?)", checkTries)
		case a.found != nil:
			whole = append(whole, a)
		}
		c.reply.Replicas = append(c.reply.Replicas, replica)
	}
	if len(whole) == 0 {
		return nil
	}
	c.totals(whole[0].found)
	c.faults(whole)
	c.differences(ctx, mark, whole)
	c.placement(ctx, before, whole[0].found, from, to)
	c.horizons(whole[0].found)
	return nil
}

// finding counts a finding, and lists it up to checkFindings.
func (c *checkExecution) finding(f api.CheckFinding) {
	c.reply.Found++
	if len(c.reply.Findings) < checkFindings {
		c.reply.Findings = append(c.reply.Findings, f)
	}
}

func (c *checkExecution) names(all []*replicaFindings) (names []string) {
	for _, a := range all {
		if a.found != nil {
			names = append(names, string(a.node))
		}
	}
	return names
}

// collection returns a collection's display name.
func (c *checkExecution) collection(id placement.CollectionID) string {
	if id == 0 {
		return ""
	}
	if known, ok := unique.Owner(c.view.State, id); ok && unique.IsEntries(id) {
		return known.Name + " (unique values)"
	} else if ok {
		return known.Name
	}
	return fmt.Sprintf("#%d", id)
}

func (c *checkExecution) totals(f *fsm.Findings) {
	c.reply.Index = f.Index
	c.reply.Requests = f.Requests
	for _, p := range f.Owned {
		c.reply.Owned = append(c.reply.Owned, uint32(p))
	}
	for _, s := range f.Collections {
		c.reply.Versions += s.Rows
		if known, _ := c.view.CollectionByID(s.Collection); !unique.IsEntries(s.Collection) && known.DroppedAt == 0 {
			c.reply.Documents += s.Documents
			c.reply.Bytes += s.Bytes
		}
	}
}

// faults reports the faults that replicas detected locally. Equal faults form one finding.
func (c *checkExecution) faults(all []*replicaFindings) {
	at := map[fsm.Fault]int{}
	for _, a := range all {
		for _, x := range a.found.Faults {
			if i, ok := at[x]; ok {
				c.reply.Findings[i].Nodes = slices.Compact(append(c.reply.Findings[i].Nodes, string(a.node)))
				continue
			}
			if len(c.reply.Findings) < checkFindings {
				at[x] = len(c.reply.Findings)
			}
			c.finding(api.CheckFinding{Kind: "fault", Partition: uint32(x.Partition), Collection: c.collection(x.Collection), ID: router.ShowID(x.ID),
				Nodes: []string{string(a.node)}, Text: x.Text})
		}
		c.reply.Found += a.found.FaultsFound - uint64(len(a.found.Faults))
	}
}

// differences compares the checksums of each partition.
func (c *checkExecution) differences(ctx context.Context, mark fsm.Mark, all []*replicaFindings) {
	sums := map[placement.PartitionID]map[placement.NodeID]*fsm.PartitionSum{}
	for _, a := range all {
		for i := range a.found.Partitions {
			p := &a.found.Partitions[i]
			if sums[p.Partition] == nil {
				sums[p.Partition] = map[placement.NodeID]*fsm.PartitionSum{}
			}
			sums[p.Partition][a.node] = p
		}
	}
	named := 0
	for _, p := range slices.Sorted(maps.Keys(sums)) {
		right, others := splitByMajority(all, func(n placement.NodeID) uint64 {
			if s := sums[p][n]; s != nil {
				return s.Sum
			}
			return 0
		})
		if len(others) == 0 {
			continue
		}
		if named++; named <= checkNames && c.nameRows(ctx, mark, p, sums[p], right, others) {
			continue
		}
		c.finding(api.CheckFinding{Kind: "difference", Partition: uint32(p), Nodes: texts(others),
			Text: fmt.Sprintf("the rows %s differ from those of %s at index %d", inPartition(p), strings.Join(texts(right), " and "), all[0].found.Index)})
	}
}

func inPartition(p placement.PartitionID) string {
	if p == fsm.StatePartition {
		return "of the group's own state"
	}
	return fmt.Sprintf("in partition %d", p)
}

// splitByMajority returns the largest set of replicas with equal values, and the others. A majority only
// suggests which value is correct.
func splitByMajority(all []*replicaFindings, value func(placement.NodeID) uint64) (most, others []placement.NodeID) {
	byValue := map[uint64][]placement.NodeID{}
	var best uint64
	for i, a := range all {
		v := value(a.node)
		byValue[v] = append(byValue[v], a.node)
		if i == 0 || len(byValue[v]) > len(byValue[best]) {
			best = v
		}
	}
	most = byValue[best]
	for _, a := range all {
		if !slices.Contains(most, a.node) {
			others = append(others, a.node)
		}
	}
	return most, others
}

func texts(nodes []placement.NodeID) []string {
	out := make([]string, len(nodes))
	for i, n := range nodes {
		out[i] = string(n)
	}
	return out
}

// nameRows lists a differing bucket and reports its differing rows. It returns false if it reported nothing.
func (c *checkExecution) nameRows(ctx context.Context, mark fsm.Mark, p placement.PartitionID, sums map[placement.NodeID]*fsm.PartitionSum, right, others []placement.NodeID) bool {
	bucket := -1
	good := sums[right[0]]
	for _, n := range others {
		if bad := sums[n]; good != nil && bad != nil {
			for i := range good.Buckets {
				if good.Buckets[i] != bad.Buckets[i] && (bucket < 0 || i < bucket) {
					bucket = i
				}
			}
		}
	}
	if bucket < 0 {
		return false
	}
	mark.State = p == fsm.StatePartition
	mark.From, mark.To = p, p+1
	if mark.State {
		mark.From, mark.To = 0, 0
	}
	mark.Bucket = uint32(bucket) + 1
	all, e := c.collectFindings(ctx, mark)
	if e != nil {
		return false
	}
	all = slices.DeleteFunc(all, func(a *replicaFindings) bool { return a.found == nil })
	rows := map[string]map[placement.NodeID]uint64{}
	for _, a := range all {
		for _, r := range a.found.Rows {
			if rows[string(r.Key)] == nil {
				rows[string(r.Key)] = map[placement.NodeID]uint64{}
			}
			rows[string(r.Key)][a.node] = r.Sum
		}
	}
	differ, listed := 0, 0
	for _, k := range slices.Sorted(maps.Keys(rows)) {
		most, few := splitByMajority(all, func(n placement.NodeID) uint64 { return rows[k][n] })
		if len(few) == 0 {
			continue
		}
		if differ++; listed < checkRows {
			listed++
			c.rowFinding(k, p, rows[k], most, few)
		}
	}
	if differ == 0 && len(all) > 1 {
		c.finding(api.CheckFinding{Kind: "difference", Partition: uint32(p), Nodes: texts(others),
			Text: fmt.Sprintf("the rows %s differed from those of %s, and do not any more at index %d", inPartition(p), strings.Join(texts(right), " and "), all[0].found.Index)})
		return true
	}
	c.reply.Found += uint64(differ - listed)
	return differ > 0
}

// rowFinding reports one differing row.
func (c *checkExecution) rowFinding(key string, p placement.PartitionID, sums map[placement.NodeID]uint64, most, few []placement.NodeID) {
	k := fsm.DescribeKey([]byte(key))
	var missing, other []string
	for _, n := range few {
		if _, exists := sums[n]; exists {
			other = append(other, string(n))
		} else {
			missing = append(missing, string(n))
		}
	}
	where := strings.Join(texts(most), " and ")
	text := k.What
	if _, exists := sums[most[0]]; !exists {
		text += fmt.Sprintf(": is on %s and not on %s", strings.Join(texts(few), " and "), where)
	} else {
		if len(missing) > 0 {
			text += fmt.Sprintf(": is missing on %s", strings.Join(missing, " and "))
		}
		if len(other) > 0 {
			text += fmt.Sprintf(": is another on %s than on %s", strings.Join(other, " and "), where)
		}
	}
	c.finding(api.CheckFinding{Kind: "difference", Partition: uint32(p), Collection: c.collection(k.Collection), ID: router.ShowID(k.ID), Nodes: texts(few), Text: text})
}

// placement compares the group's partitions at a mark with the map from before the mark.
func (c *checkExecution) placement(ctx context.Context, before *placement.View, f *fsm.Findings, from, to uint32) {
	want := c.mapped(before, from, to)
	if slices.Equal(want, f.Owned) {
		return
	}
	v, err := c.r.Opts.Placement.Refresh(ctx)
	if err != nil || v.Epoch != before.Epoch || v.NextMove != before.NextMove {
		return // the map has changed; leave it to the next check
	}
	for _, p := range want {
		// A moving partition briefly has no owner.
		if !slices.Contains(f.Owned, p) && before.MoveOf(p) == nil {
			c.finding(api.CheckFinding{Kind: "placement", Partition: uint32(p), Text: fmt.Sprintf("the map gives the partition to %s, which does not own it", c.group.ID)})
		}
	}
	for _, p := range f.Owned {
		if !slices.Contains(want, p) {
			c.finding(api.CheckFinding{Kind: "placement", Partition: uint32(p), Text: fmt.Sprintf("%s owns the partition, and the map gives it to %s", c.group.ID, v.Owner(p))})
		}
	}
}

// mapped returns the partitions in a range that the map assigns to the group.
func (c *checkExecution) mapped(v *placement.View, from, to uint32) []placement.PartitionID {
	return slices.DeleteFunc(v.PartitionsOf(c.group.ID), func(p placement.PartitionID) bool { return uint32(p) < from || uint32(p) >= to })
}

// horizons warns about horizons in the future, which a fast clock causes. They make requests and history expire early.
func (c *checkExecution) horizons(f *fsm.Findings) {
	now := c.r.Opts.Clock.Now()
	if f.RequestsAt > now {
		c.finding(api.CheckFinding{Kind: "horizon", Warning: true, Partition: api.NoPartition,
			Text: fmt.Sprintf("the horizon of request IDs is %v ahead of this node's clock: younger retries are refused as expired until then", ahead(f.RequestsAt, now))})
	}
	for _, h := range f.HistoryAt {
		if h.At > now {
			c.finding(api.CheckFinding{Kind: "horizon", Warning: true, Partition: api.NoPartition, Collection: c.collection(h.Collection),
				Text: fmt.Sprintf("the history horizon is %v ahead of this node's clock: reads at a time below it are refused", ahead(h.At, now))})
		}
	}
}

func ahead(t, now hlc.Timestamp) time.Duration { return t.Time().Sub(now.Time()).Round(time.Second) }

// unknownCollections returns the collections that have rows but are not in the catalog.
func (c *checkExecution) unknownCollections(ctx context.Context, all []*replicaFindings) (unknown []placement.CollectionID) {
	seek := func() {
		unknown = nil
		for _, a := range all {
			if a.found == nil {
				continue
			}
			for _, s := range a.found.Collections {
				if _, ok := unique.Owner(c.view.State, s.Collection); !ok && !slices.Contains(unknown, s.Collection) {
					unknown = append(unknown, s.Collection)
				}
			}
		}
	}
	if seek(); len(unknown) == 0 {
		return nil
	}
	// They may have been created since the check began.
	if v, err := c.r.Opts.Placement.Refresh(ctx); err == nil {
		c.view = v
	}
	seek()
	return unknown
}

// collectFindings logs a mark and fetches the replicas' findings. It retries if a replica missed the mark.
func (c *checkExecution) collectFindings(ctx context.Context, k fsm.Mark) (all []*replicaFindings, e *api.Error) {
	var p router.Backoff
	for try := 1; ; try++ {
		_, _ = rand.Read(k.ID[:]) // never fails
		mark, e := c.r.markCall.Do(ctx, c.view, router.Subject{}, &markRequest{c.group.ID, k})
		if e != nil {
			return nil, e
		}
		index := mark.index
		all = make([]*replicaFindings, len(c.group.Replicas))
		missed := index == 0
		if !missed {
			c.r.Parallel(len(all), func(i int) { all[i] = c.fetch(ctx, c.group.Replicas[i], k.ID, index) })
			missed = slices.ContainsFunc(all, func(a *replicaFindings) bool { return a.missed })
		}
		if !missed {
			return all, nil
		}
		if try == checkTries || !p.Wait(ctx, checkLimit) {
			if index == 0 {
				return nil, api.Refuse(api.CodeOverloaded, "%s is busy with other comparisons (retry)", c.group.ID)
			}
			return all, nil
		}
	}
}

// fetch polls one replica for its findings.
func (c *checkExecution) fetch(ctx context.Context, node placement.NodeID, id [16]byte, index uint64) *replicaFindings {
	a := &replicaFindings{node: node}
	var p router.Backoff
	request, _ := router.Encode(&findingsRequest{c.group.ID, id, index}) // it has no commands
	silent := time.Time{}                                                // start of the current run of failures
	for {
		var body []byte
		var err error
		if node == c.r.Opts.Self {
			body, err = c.r.localFindings(ctx, c.group.ID, id, index)
		} else {
			body, err = c.r.Call(ctx, node, api.KindGroupFindings, request, 0)
		}
		if err == nil {
			done, bad := a.take(body)
			if done {
				return a
			}
			err = bad
		}
		if err == nil { // pending
			silent, p = time.Time{}, router.Backoff{}
			if ctx.Err() != nil {
				a.err = "it did not reach the mark in time (is it far behind?)"
				return a
			}
			continue
		}
		if silent.IsZero() {
			silent = time.Now()
		}
		if time.Since(silent) > checkSilences*c.r.Opts.StatusTimeout || !p.Wait(ctx, checkLimit) {
			a.err = describeFailure(err)
			return a
		}
	}
}

// describeFailure explains a failed request to a replica.
func describeFailure(err error) string {
	var apiErr *api.Error
	var lost *api.ConnError
	switch {
	case errors.As(err, &apiErr):
		return apiErr.Message
	case errors.As(err, &lost):
		return "it cannot be reached: " + lost.Err.Error()
	}
	return err.Error()
}

// take decodes a response. done is false if the request must be repeated.
func (a *replicaFindings) take(body []byte) (done bool, err error) {
	if len(body) < 2 || body[0] != router.PeerVersion {
		return false, api.Refuse(api.CodeBadRequest, "node %s answers in another version (run the same version on all nodes)", a.node)
	}
	switch rest := body[2:]; body[1] {
	case findingsReady:
		a.found = new(fsm.Findings)
		if err := router.Decode(rest, (*findings)(a.found)); err != nil {
			a.found, a.err = nil, "its findings are malformed, or of another version: "+err.Error()
		}
	case findingsPending:
		return false, nil
	case findingsMissed:
		a.missed = true
	default:
		a.stopped = string(rest)
	}
	return true, nil
}

// localFindings waits briefly for the findings of the local replica.
func (r *Service) localFindings(ctx context.Context, group placement.GroupID, id [16]byte, index uint64) ([]byte, error) {
	g, ok := r.Opts.Groups.Group(group)
	if !ok {
		return nil, api.Refuse(api.CodeUnavailable, "node %s has no replica of %s running", r.Opts.Self, group)
	}
	wait, cancel := context.WithTimeout(ctx, r.Opts.AttemptTimeout/2)
	defer cancel()
	found, err := g.CheckResult(wait, id, index)
	response := []byte{router.PeerVersion, findingsReady}
	var halted *shardgroup.HaltError
	switch {
	case err == nil:
		body, err := router.Encode((*findings)(found))
		return append(response, body...), err
	case errors.Is(err, shardgroup.ErrTimeout):
		response[1] = findingsPending
	case errors.Is(err, shardgroup.ErrNoCheckResult):
		response[1] = findingsMissed
	case errors.As(err, &halted):
		response[1] = findingsStopped
		return append(response, halted.Error()...), nil
	default:
		return nil, err
	}
	return response, nil
}

// markRequest has a group's leader log the marker of a consistency check.
type markRequest struct {
	group placement.GroupID
	mark  fsm.Mark
}

func (q *markRequest) GroupID() placement.GroupID { return q.group }

func (q *markRequest) Fields(c *router.Codec) {
	c.Version()
	router.Uvarint(c, &q.group)
	router.Array(c, q.mark.ID[:])
	router.Bool(c, &q.mark.State)
	router.Uvarint(c, &q.mark.From)
	router.Uvarint(c, &q.mark.To)
	router.Uvarint(c, &q.mark.Bucket)
	router.Uvarint(c, &q.mark.RateKiB)
}

// markResponse has the marker's log index, or 0 if the leader is busy with other checks.
type markResponse struct{ index uint64 }

func (a *markResponse) Fields(c *router.Codec) { router.Fixed64(c, &a.index) }

func markLocal(ctx context.Context, g router.Group, q *markRequest) (*markResponse, error) {
	index, err := g.BeginCheck(ctx, q.mark)
	if errors.Is(err, shardgroup.ErrNoCheckResult) {
		return &markResponse{}, nil
	}
	return &markResponse{index}, err
}

// findingsRequest fetches what one replica found at a marker. The response is the version, a status
// byte, and the findings or a text.
type findingsRequest struct {
	group placement.GroupID
	id    [16]byte
	index uint64
}

func (q *findingsRequest) Fields(c *router.Codec) {
	c.Version()
	router.Uvarint(c, &q.group)
	router.Array(c, q.id[:])
	router.Uvarint(c, &q.index)
}

// findings is what one replica found at a marker.
type findings fsm.Findings

// maxFindingBytes bounds a key, and the ID and the text of a fault.
const maxFindingBytes = 4 << 10

func (f *findings) Fields(c *router.Codec) {
	c.Version()
	router.Uvarint(c, &f.Index)
	router.List(c, &f.Partitions, 2+8+8*fsm.Buckets, math.MaxInt, func(c *router.Codec, p *fsm.PartitionSum) {
		router.Uvarint(c, &p.Partition)
		router.Uvarint(c, &p.Rows)
		router.Fixed64(c, &p.Sum)
		for i := range p.Buckets {
			router.Fixed64(c, &p.Buckets[i])
		}
	})
	router.List(c, &f.Collections, 4, math.MaxInt, func(c *router.Codec, s *fsm.CollectionStats) {
		router.Uvarint(c, &s.Collection)
		router.Uvarint(c, &s.Documents)
		router.Uvarint(c, &s.Bytes)
		router.Uvarint(c, &s.Rows)
	})
	router.Uvarint(c, &f.Requests)
	router.List(c, &f.Owned, 1, math.MaxInt, router.Uvarint)
	router.Fixed64(c, &f.RequestsAt)
	router.List(c, &f.HistoryAt, 9, math.MaxInt, func(c *router.Codec, h *fsm.HistoryHorizon) {
		router.Uvarint(c, &h.Collection)
		router.Fixed64(c, &h.At)
	})
	router.List(c, &f.Rows, 9, math.MaxInt, func(c *router.Codec, r *fsm.RowSum) {
		router.Bytes(c, &r.Key, maxFindingBytes)
		router.Fixed64(c, &r.Sum)
	})
	router.Bool(c, &f.Truncated)
	router.List(c, &f.Faults, 4, math.MaxInt, func(c *router.Codec, x *fsm.Fault) {
		router.Uvarint(c, &x.Partition)
		router.Uvarint(c, &x.Collection)
		router.Text(c, &x.ID, maxFindingBytes)
		router.Text(c, &x.Text, maxFindingBytes)
	})
	router.Uvarint(c, &f.FaultsFound)
}
