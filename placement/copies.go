package placement

import (
	"fmt"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// SetCopies changes the schedule of copies. Under one Request it is done once.
type SetCopies struct {
	Request  api.RequestID
	Schedule api.CopySchedule
}

// Copied reports a copy that the schedule had made, or that has failed.
type Copied struct {
	Destination string // as the schedule had it
	Node        NodeID
	Time        uint64 // Unix milliseconds: when it began
	At          uint64 // Unix milliseconds: the moment that the copy has; 0: it failed
	Failure     string
}

// Limits of a schedule, in seconds.
const (
	minCopyEvery = 1
	maxCopyEvery = 7 * 24 * 3600 // the cluster keeps changes for ten days at most
	maxFailure   = 1000          // bytes
)

func (c *SetCopies) apply(s *State) *Result {
	w := c.Schedule
	if s.Level < Level2 {
		return refuse(api.CodeUnavailable, "copies cannot be scheduled while some nodes run an older version (upgrade them, then retry)")
	}
	bucket, _, _ := strings.Cut(strings.TrimPrefix(w.Destination, "s3://"), "/")
	switch {
	case w.Destination == "":
		w = api.CopySchedule{}
	case len(w.Destination) > 1000:
		return refuse(api.CodeBadRequest, "the destination of copies has %d bytes, at most 1000", len(w.Destination))
	case strings.HasPrefix(w.Destination, "s3://") && strings.Contains(bucket, "@"):
		return refuse(api.CodeBadRequest, "the destination of copies has an @ before its bucket: keys do not belong there, every node has them in its environment (idb backup --help)")
	case w.EverySeconds < minCopyEvery || w.EverySeconds > maxCopyEvery:
		return refuse(api.CodeBadRequest, "copies every %d seconds: choose 1 second to 7 days", w.EverySeconds)
	case w.FullSeconds != 0 && w.FullSeconds < w.EverySeconds, w.KeepSeconds != 0 && w.KeepSeconds < w.EverySeconds:
		return refuse(api.CodeBadRequest, "copies are made every %d seconds, all documents are copied again after %d, and copies are kept for %d: neither may be less than the first", w.EverySeconds, w.FullSeconds, w.KeepSeconds)
	}
	if w == s.Copies.Schedule {
		return &Result{}
	}
	was := s.Copies
	s.Copies = api.CopiesInfo{Schedule: w, SetAt: c.Request.Time >> 16} // of an hlc.Timestamp, the milliseconds
	if w.Destination == was.Schedule.Destination {
		s.Copies.LastAt = was.LastAt
	}
	s.Catalog++
	return &Result{}
}

func (c *SetCopies) traits() traits {
	return traits{kind: kindSetCopies, level: Level1, request: &c.Request}
}

func (c *SetCopies) describe(*State) (action, collection, detail string) {
	return "schedule copies", "", fmt.Sprint("every ", c.Schedule.EverySeconds, "s")
}

func (c *SetCopies) encode() []byte {
	e := newOperationsEncoder(kindSetCopies)
	e.request(c.Request)
	e.schedule(&c.Schedule)
	return e.b
}

func (c *SetCopies) decode(d *decoder) {
	*c = SetCopies{Request: d.request(), Schedule: d.schedule()}
}

func (c *Copied) apply(s *State) *Result {
	if c.Destination == "" || c.Destination != s.Copies.Schedule.Destination {
		return &Result{} // the schedule has changed
	}
	if c.At != 0 {
		s.Copies.LastAt, s.Copies.FailedAt, s.Copies.Failure = c.At, 0, ""
	} else {
		s.Copies.FailedAt, s.Copies.Failure = c.Time, c.Failure[:min(len(c.Failure), maxFailure)]
	}
	s.Copies.Node = string(c.Node)
	s.Catalog++
	return &Result{}
}

func (*Copied) traits() traits { return traits{kind: kindCopied, level: Level1} }

func (c *Copied) encode() []byte {
	e := newOperationsEncoder(kindCopied)
	e.str(c.Destination)
	e.str(string(c.Node))
	e.uint(c.Time)
	e.uint(c.At)
	e.str(c.Failure)
	return e.b
}

func (c *Copied) decode(d *decoder) {
	*c = Copied{Destination: d.str(), Node: NodeID(d.str()), Time: d.Uvarint(), At: d.Uvarint(), Failure: d.str()}
}

func (e *encoder) schedule(w *api.CopySchedule) {
	e.str(w.Destination)
	e.uint(w.EverySeconds)
	e.uint(w.FullSeconds)
	e.uint(w.KeepSeconds)
	e.str(w.Key)
}

func (d *decoder) schedule() api.CopySchedule {
	return api.CopySchedule{Destination: d.str(), EverySeconds: d.Uvarint(), FullSeconds: d.Uvarint(), KeepSeconds: d.Uvarint(), Key: d.str()}
}

func (e *encoder) copies(c *api.CopiesInfo) {
	e.schedule(&c.Schedule)
	e.uint(c.SetAt)
	e.uint(c.LastAt)
	e.uint(c.FailedAt)
	e.str(c.Failure)
	e.str(c.Node)
}

func (d *decoder) copies() api.CopiesInfo {
	return api.CopiesInfo{Schedule: d.schedule(), SetAt: d.Uvarint(), LastAt: d.Uvarint(), FailedAt: d.Uvarint(), Failure: d.str(), Node: d.str()}
}
