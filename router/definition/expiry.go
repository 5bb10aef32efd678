package definition

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
)

// Referenced is the set of the collections in a copy that are targets of references. References are set after all
// documents. Until then, a TTL index of such a collection would delete restricted documents, and leave orphans.
type Referenced map[string]bool

// Add adds the targets of a collection's references.
func (r Referenced) Add(policies []api.Policy) {
	for _, x := range reference.Of(policies) {
		r[x.To] = true
	}
}

// Postpones reports whether the TTL index of a field must follow the references of all collections. It cannot if
// one of the collection's own references needs it.
func (r Referenced) Postpones(collection string, policies []api.Policy, field string) bool {
	needsIndex := func(x reference.Reference) bool { return x.Field == strings.TrimPrefix(field, "-") }
	return r[collection] && !slices.ContainsFunc(reference.Of(policies), needsIndex)
}
