package placement

import (
	"cmp"

	"github.com/impossibledb/idb/client/api"
)

const kindDropAll = 145

// MaxDrops bounds the drops of one command. Each adds two changes to the journal, whose readers must keep up.
const MaxDrops = maxJournal / 4

// DropAll drops collections and views atomically. It ignores references among them, and skips a name that does not
// exist. It is applied at most once per Request.
type DropAll struct {
	Request api.RequestID
	Drops   []Drop
}

// Drop is one part of DropAll.
type Drop struct {
	Name   string
	IsView bool
	Retain bool // see DropCollection
}

func (c *DropAll) traits() traits {
	return traits{kind: kindDropAll, level: Level5, request: &c.Request}
}

func (c *DropAll) fields(f *codec) {
	f.request(&c.Request)
	each(f, &c.Drops, func(d *Drop) {
		f.text(&d.Name)
		f.bool(&d.IsView)
		f.bool(&d.Retain)
	})
}

// command returns the command that would do one drop alone.
func (c *DropAll) command(d Drop) *Command {
	if d.IsView {
		return &Command{SetView: &SetView{Request: c.Request, View: api.View{Name: d.Name}}}
	}
	return &Command{DropCollection: &DropCollection{Request: c.Request, Name: d.Name, Retain: d.Retain}}
}

func (c *DropAll) apply(s *State) *Result {
	together := map[string]bool{}
	for _, d := range c.Drops {
		together[d.Name] = !d.IsView
	}
	before := *s
	for _, d := range c.Drops {
		result := s.dropAmong(c.command(d), together)
		if result.Code != api.CodeOK && result.Code != api.CodeCollectionNotFound {
			*s = before
			return result
		}
	}
	return &Result{}
}

// dropAmong is State.run for a drop. It ignores the references of the collections that are dropped together with it.
func (s *State) dropAmong(c *Command, together map[string]bool) *Result {
	if c.DropCollection == nil {
		return s.run(c)
	}
	if rejection := cmp.Or(s.rejectReservedName(c.DropCollection.Name), s.rejectForLinks(c)); rejection != nil {
		return rejection
	}
	before := *s
	result := s.dropCollection(c.DropCollection, together)
	s.revise(&before, c)
	return result
}

// recordDrops gives each drop the audit record that it would have alone.
func (m *Machine) recordDrops(s *State, c *Command, r *Result) {
	for _, d := range c.DropAll.Drops {
		one := c.DropAll.command(d)
		one.By, one.At = c.By, c.At
		m.record(s, one, r)
	}
}
