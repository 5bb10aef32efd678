package placement

import "github.com/impossibledb/idb/client/api"

// userLimitsSection begins the limits of users in a record that has settings. Without limits the record
// keeps its released bytes.
const userLimitsSection = 110

func (f *codec) userLimits(l *api.UserLimits) {
	if f.section(userLimitsSection, *l != api.UserLimits{}) {
		number(f, &l.Rate, &l.Concurrent, &l.LiveQueries)
		f.text(&l.Roles)
	}
}
