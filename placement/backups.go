package placement

import (
	"fmt"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// SetCopies changes the backup schedule. It is applied at most once per Request.
type SetCopies struct {
	Request  api.RequestID
	Schedule api.CopySchedule
}

// Copied reports that a scheduled backup has finished or failed.
type Copied struct {
	Destination string // that of the schedule when the backup began
	Node        NodeID
	Time        uint64 // Unix milliseconds: when it began
	At          uint64 // Unix milliseconds: the time of the backup's snapshot; 0: it failed
	Failure     string
}

// Limits of a schedule, in seconds.
const (
	minBackupInterval = 1
	maxBackupInterval = 7 * 24 * 3600 // the cluster keeps changes for ten days at most
	maxFailure        = 1000          // bytes
)

func (c *SetCopies) apply(s *State) *Result {
	w := c.Schedule
	if s.Level < Level2 {
		return reject(api.CodeUnavailable, "copies cannot be scheduled while some nodes run an older version (upgrade them, then retry)")
	}
	bucket, _, _ := strings.Cut(strings.TrimPrefix(w.Destination, "s3://"), "/")
	switch {
	case w.Destination == "":
		w = api.CopySchedule{}
	case len(w.Destination) > 1000:
		return reject(api.CodeBadRequest, "the destination of copies has %d bytes, at most 1000", len(w.Destination))
	case strings.HasPrefix(w.Destination, "s3://") && strings.Contains(bucket, "@"):
		return reject(api.CodeBadRequest, "the destination of copies has an @ before its bucket: keys do not belong there, every node has them in its environment (idb backup --help)")
	case w.EverySeconds < minBackupInterval || w.EverySeconds > maxBackupInterval:
		return reject(api.CodeBadRequest, "copies every %d seconds: choose 1 second to 7 days", w.EverySeconds)
	case w.FullSeconds != 0 && w.FullSeconds < w.EverySeconds, w.KeepSeconds != 0 && w.KeepSeconds < w.EverySeconds:
		return reject(api.CodeBadRequest, "copies are made every %d seconds, all documents are copied again after %d, and copies are kept for %d: neither may be less than the first", w.EverySeconds, w.FullSeconds, w.KeepSeconds)
	}
	if w == s.Copies.Schedule {
		return &Result{}
	}
	was := s.Copies
	s.Copies = api.CopiesInfo{Schedule: w, SetAt: c.Request.Time >> 16} // the milliseconds of an hlc.Timestamp
	if w.Destination == was.Schedule.Destination {
		s.Copies.LastAt = was.LastAt
	}
	s.Catalog++
	return &Result{}
}

func (c *SetCopies) traits() traits {
	return traits{kind: kindSetCopies, version: operationsVersion, level: Level1, request: &c.Request}
}

func (c *SetCopies) describe(*State) (action, collection, detail string) {
	return "schedule copies", "", fmt.Sprint("every ", c.Schedule.EverySeconds, "s")
}

func (c *SetCopies) fields(f *codec) {
	f.request(&c.Request)
	f.schedule(&c.Schedule)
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

func (*Copied) traits() traits {
	return traits{kind: kindCopied, version: operationsVersion, level: Level1}
}

func (c *Copied) fields(f *codec) {
	f.text(&c.Destination)
	f.nodeID(&c.Node)
	number(f, &c.Time, &c.At)
	f.text(&c.Failure)
}

func (f *codec) schedule(w *api.CopySchedule) {
	f.text(&w.Destination)
	number(f, &w.EverySeconds, &w.FullSeconds, &w.KeepSeconds)
	f.text(&w.Key)
}

func (f *codec) backups(c *api.CopiesInfo) {
	f.schedule(&c.Schedule)
	number(f, &c.SetAt, &c.LastAt, &c.FailedAt)
	f.text(&c.Failure, &c.Node)
}
