package oversight

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// ErrOpen: nobody's rights can be explained.
var ErrOpen = errors.New("the cluster has no users, so access control is disabled")

// CheckOperation says what is wrong with the name of an operation: a right, or a kind of requests.
func CheckOperation(operation string) error {
	_, err := neededFor(operation)
	return err
}

// Why says whether a user may do something, and because of which grant; or what is missing. groups are
// those of a provider's user. An empty collection is the cluster, and an empty ID any document.
func Why(known *api.AccessReply, name string, groups []string, operation, collection, id string) (allowed bool, text string, err error) {
	need, err := neededFor(operation)
	if err != nil {
		return false, "", err
	}
	if len(known.Users) == 0 {
		return true, "", ErrOpen
	}
	state := placement.State{Roles: known.Roles, Providers: known.Providers}
	user := state.Claimed(name, groups)
	if i := slices.IndexFunc(known.Users, func(u api.User) bool { return u.Name == name }); i >= 0 {
		user = &placement.User{User: known.Users[i]}
	}
	if user == nil {
		return false, "", fmt.Errorf("user %s does not exist, or you lack the users permission needed to inspect other users", name)
	}
	allowed, text = why(&state, user, need, operation, collection, id)
	return allowed, text, nil
}

// neededFor reads an operation: a right, or the name of a kind of requests.
func neededFor(operation string) (api.Need, error) {
	if rights, err := api.ParseRights(operation); err == nil {
		return api.Need{Rights: rights, Scope: api.OnCollection}, nil
	}
	var names []string
	for k := range api.KindPeerHello {
		need, known := api.NeedOf(k)
		if !known {
			continue
		}
		if k.String() == operation {
			if k == api.KindAggregate { // its stages read
				need, _ = api.NeedOf(api.KindFind)
			}
			return need, nil
		}
		names = append(names, k.String())
	}
	slices.Sort(names)
	return api.Need{}, fmt.Errorf("unknown operation %q: use a permission (read, write, manage, operate, users, monitor, audit, provision) or one of %s", operation, strings.Join(names, ", "))
}

// why says whether a user may do something, and because of what.
func why(s *placement.State, u *placement.User, need api.Need, operation, collection, id string) (allowed bool, text string) {
	if need.Scope == api.OfAnybody || need.Scope == api.OfUsers {
		return true, fmt.Sprintf("yes: every user can send %s", operation)
	}
	if need.Scope == api.OnCluster {
		collection, id = "", ""
	}
	on := collection
	if on == "" {
		on = "the cluster"
	}
	var partly, has []string
	for _, name := range u.Roles {
		r, ok := s.Role(name)
		if !ok {
			continue
		}
		for _, g := range r.Grants {
			grant := fmt.Sprintf("role %s grants %s on %s", name, g.Rights, g.On)
			if g.Prefix != "" {
				grant += fmt.Sprintf(" for IDs with the prefix %s", g.Prefix)
			}
			has = append(has, grant)
			if g.Rights&need.Rights == 0 || !g.Covers(collection) {
				continue
			}
			if strings.HasPrefix(id, g.Prefix) {
				return true, "yes: " + grant
			}
			if id == "" && need.Scope != api.OnCluster {
				partly = append(partly, grant)
			}
		}
	}
	if len(partly) > 0 {
		return true, "yes, partially: " + strings.Join(partly, "; ")
	}
	right := strings.ReplaceAll(need.Rights.String(), ",", " or ")
	if len(has) == 0 {
		has = []string{"the user has no permissions"}
	}
	star := collection
	if star == "" {
		star = "'*'"
	}
	first, _, _ := strings.Cut(need.Rights.String(), ",")
	return false, fmt.Sprintf("no: this requires the %s permission on %s, and %s\n    idb role grant ROLE %s --on %s, then idb user roles %s ROLE...", right, on, strings.Join(has, "; "), first, star, u.Name)
}
