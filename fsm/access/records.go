package access

import (
	"strings"
	"sync"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// The records of migrations have errors and IDs of any collection, also from before it had its policy. They are masked
// for a user whom some policy restricts. One who may write the records decides what migrations do, and needs them whole.

var recordsPolicy = sync.OnceValue(func() *Policy {
	body, _ := doc.Form2.FromJSON([]byte(`{"roles": {"*": {"masked": ["id", "steps.error"]}}}`))
	p, _ := Parse(body)
	return p
})

// readsOnlyRecords reports whether recordsPolicy applies to a user in a collection.
func readsOnlyRecords(g grants, s *Subject) bool {
	if !strings.HasPrefix(g.name, api.MigrationRecords) || g.have(s.Roles, api.RightWrite) {
		return false
	}
	for c := range g.view.Collections.WithAccessPolicy() {
		if !strings.HasPrefix(c.Name, api.MigrationRecords) && ForWrites(g.view, c, s) != nil {
			return true
		}
	}
	return false
}
