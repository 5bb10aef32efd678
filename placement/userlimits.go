package placement

import "github.com/impossibledb/idb/client/api"

// userLimitsSection begins the limits of users in a record that has settings. Without limits the record
// keeps its released bytes.
const userLimitsSection = 110

func (e *encoder) userLimits(l api.UserLimits) {
	if l == (api.UserLimits{}) {
		return
	}
	e.b = append(e.b, userLimitsSection)
	e.uint(uint64(l.Rate))
	e.uint(uint64(l.Concurrent))
	e.uint(uint64(l.LiveQueries))
	e.str(l.Roles)
}

func (d *decoder) userLimits() api.UserLimits {
	if len(d.B) == 0 || d.B[0] != userLimitsSection {
		return api.UserLimits{}
	}
	d.U8()
	return api.UserLimits{Rate: d.Uvarint32(), Concurrent: d.Uvarint32(), LiveQueries: d.Uvarint32(), Roles: d.str()}
}
