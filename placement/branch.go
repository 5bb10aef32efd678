package placement

import "github.com/impossibledb/idb/client/api"

const kindCreateCopy = 84

// CreateCopy creates an empty collection for a job to fill, unless it exists. It is rejected once the job
// has stopped running, so a late attempt leaves nothing behind.
type CreateCopy struct {
	Run      api.RequestID
	Name     string
	HashName string // the source's, so that a batch of one partition is written to one partition
	Options  api.CollectionOptions
	Time     uint64
}

func (c *CreateCopy) apply(s *State) *Result {
	if job := s.ActiveJob(c.Run); job == nil || job.State != api.JobRunning {
		return reject(api.CodeUnavailable, "%s: its job is no longer running", c.Name)
	}
	exists := s.Collections.live.Has(c.Name)
	if r := s.createCollection(&CreateCollection{Name: c.Name, Options: c.Options.Exact(), Time: c.Time}); exists || r.Code != api.CodeOK {
		return r
	}
	created := s.alter(s.Collections.live.Get(c.Name))
	created.HashName = c.HashName
	return s.fence(created)
}

func (c *CreateCopy) fields(f *codec) {
	f.request(&c.Run)
	f.text(&c.Name, &c.HashName)
	f.options(&c.Options)
	number(f, &c.Time)
}

func (*CreateCopy) traits() traits {
	return traits{kind: kindCreateCopy, version: accessVersion, level: Level1}
}
