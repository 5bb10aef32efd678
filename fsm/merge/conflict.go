package merge

import (
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// Conflict is a value that lost against a concurrent write.
type Conflict struct {
	Path          []string // field names; empty for the whole document
	Winner, Loser Side
}

// Side is a value and its write. The value is nil if the write deleted it.
type Side struct {
	Dot
	Value doc.Raw
}

func (m *merger) lose(path []string, winner Side, loser candidate) {
	c := Conflict{slices.Clone(path), winner, Side{loser.changed.latest(), loser.value}}
	m.conflicts = append(m.conflicts, c)
}

// Conflicts returns the values that the state has and Body lacks.
func (s State) Conflicts() []Conflict { return s.ConflictsSince(State{}) }

// ConflictsSince returns the conflicts whose losing values had not lost in before.
func (s State) ConflictsSince(before State) []Conflict {
	known := map[string]bool{}
	for _, c := range before.conflicts {
		known[c.key()] = true
	}
	var conflicts []Conflict
	for _, c := range s.conflicts {
		if key := c.key(); !known[key] {
			known[key] = true
			conflicts = append(conflicts, c)
		}
	}
	return conflicts
}

func (c Conflict) key() string {
	return fmt.Sprintf("%q %q %d %s", c.Path, c.Loser.Cluster, c.Loser.Time, []byte(c.Loser.Value))
}

// Pick returns the body with one side's value at the path of a conflict. A nil value
// removes the field, or the document. Writing the result resolves the conflict.
// Pick fails if the document or an object on the path no longer exists.
func Pick(body doc.Raw, path []string, value doc.Raw) (doc.Raw, error) {
	if len(path) == 0 {
		return value, nil
	}
	if body.Kind() != doc.KindMap {
		return nil, fmt.Errorf("the object that had the field %q no longer exists", strings.Join(path, "."))
	}
	old, found := doc.Field(body, path[0])
	value, err := Pick(old, path[1:], value)
	if err != nil {
		return nil, err
	}

	var names []string
	values := map[string]doc.Raw{}
	for name, member := range (&node{value: body}).members() {
		names, values[name] = append(names, name), member
	}
	values[path[0]] = value
	if !found {
		sorted := slices.IsSorted(names)
		names = append(names, path[0])
		if sorted {
			slices.Sort(names)
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return len(values[name]) == 0 })
	picked := doc.AppendMapHead(nil, len(names))
	for _, name := range names {
		picked = append(doc.AppendString(picked, name), values[name]...)
	}
	return picked, nil
}
