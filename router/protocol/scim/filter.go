package scim

import (
	"encoding/json"
	"iter"
	"slices"
	"strings"

	scimerrors "github.com/elimity-com/scim/errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// condition is a term that has been checked against the schema.
type condition struct {
	matches func(*placement.Provisioned) bool
	// indexed says that found has all entries that match.
	indexed bool
	found   []*placement.Provisioned
}

// find evaluates a filter. It reads all entries only if no term has an index.
func (c *call) find(dir *placement.Directory, filter string) (iter.Seq[*placement.Provisioned], error) {
	terms, ok := parseFilter(c.kind, filter)
	if !ok {
		return nil, invalid(scimerrors.ScimTypeInvalidFilter,
			`a filter has up to %d comparisons of the form PATH eq "TEXT", joined by "and"`, maxComparisons)
	}
	candidates := dir.All(c.section)
	conditions := make([]condition, len(terms))
	for i, t := range terms {
		conditions[i], ok = c.condition(dir, t)
		if !ok {
			return nil, invalid(scimerrors.ScimTypeInvalidFilter, "a filter cannot compare this part of %.100q (see /Schemas)", t.attribute)
		}
		if conditions[i].indexed {
			candidates = slices.Values(conditions[i].found)
		}
	}
	return func(yield func(*placement.Provisioned) bool) {
		for x := range candidates {
			excluded := slices.ContainsFunc(conditions, func(c condition) bool { return !c.matches(x) })
			if !excluded && !yield(x) {
				return
			}
		}
	}, nil
}

func (c *call) condition(dir *placement.Directory, t term) (condition, bool) {
	switch {
	case t.isWhole() && strings.EqualFold(t.attribute, "id"):
		if x := dir.Get(c.section, t.value); x != nil {
			return oneOf(x), true
		}
		return oneOf(), true
	case t.isWhole() && strings.EqualFold(t.attribute, "manager"): // Microsoft Entra ID asks before it sets one, which is not stored
		return oneOf(), true
	}
	attribute, stored := c.kind.schema.Attributes.ContainsAttribute(t.attribute)
	if !stored {
		return condition{}, false
	}
	if t.isWhole() && attribute.HasSubAttributes() {
		t.sub = "value"
	}
	if !t.resolve(attribute) {
		return condition{}, false
	}
	if t.sub != "" { // a[b eq 1].c eq 2 is a[b eq 1 and c eq 2]
		t.where = append(t.where, equality{t.sub, t.value})
		t.sub = ""
	}
	switch t.attribute {
	case c.kind.nameAttribute:
		return oneOf(dir.Find(c.section, placement.ByName, t.value)...), true
	case "externalId":
		return oneOf(dir.Find(c.section, placement.ByExternalID, t.value)...), true
	case "members":
		id, ok := t.member()
		return oneOf(dir.Find(c.section, placement.ByMembership, id)...), ok
	case "active":
		return condition{matches: func(x *placement.Provisioned) bool { return equal(x.Status != api.DirectoryInactive, t.value) }}, true
	}
	return c.inProfile(t), true
}

func oneOf(found ...*placement.Provisioned) condition {
	ids := make(map[string]bool, len(found))
	for _, x := range found {
		ids[x.ID] = true
	}
	return condition{matches: func(x *placement.Provisioned) bool { return ids[x.ID] }, indexed: true, found: found}
}

// inProfile compares an attribute without an index. A provider may look up each of its users so, and decoding is
// most of the cost. Therefore only profiles whose text has the last value are decoded.
func (c *call) inProfile(t term) condition {
	last := t.value
	if len(t.where) > 0 {
		last = t.where[len(t.where)-1].value
	}
	quoted, _ := json.Marshal(last) // as in a profile
	text := strings.ToLower(string(quoted[1 : len(quoted)-1]))
	return condition{matches: func(x *placement.Provisioned) bool {
		if !strings.Contains(strings.ToLower(x.Profile), text) {
			return false
		}
		value := c.kind.attributesOf(&x.DirectoryEntry)[t.attribute]
		if t.isWhole() {
			return equal(value, t.value)
		}
		return slices.ContainsFunc(listOf(value), t.selects)
	}}
}
