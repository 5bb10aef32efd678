package oversight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/placement"
)

// ErrOpen: nobody's rights can be explained.
var ErrOpen = errors.New("the cluster has no users, so access control is disabled")

// CheckOperation says what is wrong with the name of an operation: a right, or a kind of requests.
func CheckOperation(operation string) error {
	_, err := neededFor(operation)
	return err
}

// Why says whether a user may do something, and because of which grant and which rules of an access policy; or
// what is missing. The query's operation is any that CheckOperation accepts. An empty collection is the cluster.
func Why(ctx context.Context, db *client.DB, q client.AccessQuery) (allowed bool, text string, err error) {
	need, err := neededFor(q.Operation)
	if err != nil {
		return false, "", api.Refuse(api.CodeBadRequest, "%v", err)
	}
	known, err := db.Access(ctx)
	if err != nil {
		return false, "", err
	}
	if len(known.Users) == 0 {
		return true, "", ErrOpen
	}
	state := placement.State{Roles: known.Roles, Providers: known.Providers}
	user, err := findUser(ctx, db, known, &state, q)
	if err != nil {
		return false, "", err
	}
	allowed, text = why(&state, user, need, q.Operation, q.Collection, q.ID)
	if q.Operation = checkedAs(q.Operation, need); !allowed || q.Operation == "" {
		return allowed, text, nil
	}
	if need.Scope == api.OnCluster {
		q.Collection, q.ID = "", ""
	}
	return underPolicy(ctx, db, q, text)
}

// findUser returns the user of a query with its roles. Only the server knows those of a provisioned user.
func findUser(ctx context.Context, db *client.DB, known *api.AccessReply, state *placement.State, q client.AccessQuery) (*placement.User, error) {
	if i := slices.IndexFunc(known.Users, func(u api.User) bool { return u.Name == q.User }); i >= 0 && len(q.Roles) == 0 {
		return &placement.User{User: known.Users[i]}, nil
	}
	d, err := db.CheckAccess(ctx, client.AccessQuery{User: q.User, Groups: q.Groups, Roles: q.Roles, Operation: api.AccessRead})
	if err == nil {
		return &placement.User{User: api.User{Name: q.User, Roles: d.Roles}}, nil
	}
	if user := state.TokenUser(q.User, q.Groups); user != nil && len(q.Roles) == 0 && exit.HasCode(err, api.CodeUnsupported) {
		return user, nil // an older server
	}
	if exit.HasCode(err, api.CodeNotAllowed) {
		return nil, api.Refuse(api.CodeNotFound, "user %s does not exist, or you lack the users permission needed to inspect other users", q.User)
	}
	return nil, err
}

// checkedAs returns the operation of an AccessQuery that stands for an operation, or "" if no policy affects it.
func checkedAs(operation string, need api.Need) string {
	switch {
	case slices.Contains(documentWrites, operation):
		return operation
	case need.Rights&api.RightRead != 0:
		return api.AccessRead
	case need.Rights&api.RightWrite != 0:
		return api.AccessUpdate
	case need.Rights&api.RightManage != 0:
		return api.AccessManage
	}
	return ""
}

// underPolicy adds the server's decision to the explanation of a grant.
func underPolicy(ctx context.Context, db *client.DB, q client.AccessQuery, granted string) (allowed bool, text string, err error) {
	general := q // without a policy the document does not matter, and need not exist
	general.ID, general.Document, general.Change = "", nil, nil
	d, err := db.CheckAccess(ctx, general)
	if exit.HasCode(err, api.CodeUnsupported) { // an older server has no policies
		return true, granted, nil
	}
	if err == nil && len(d.Rules) > 0 && (q.ID != "" || q.Document != nil) {
		d, err = db.CheckAccess(ctx, q)
	}
	if err != nil {
		return false, "", err
	}
	lines := []string{granted}
	if !d.Allowed {
		lines[0] = "no: " + d.Reason
	}
	if lines = append(lines, d.Rules...); d.Document != nil {
		lines = append(lines, "the user sees "+string(doc.Form2.AppendJSON(nil, d.Document)))
	}
	return d.Allowed, strings.Join(lines, "\n    "), nil
}

var documentWrites = []string{api.AccessInsert, api.AccessUpdate, api.AccessReplace, api.AccessDelete}

// neededFor reads an operation: a right, or the name of a kind of requests.
func neededFor(operation string) (api.Need, error) {
	if operation == api.AccessInsert {
		return api.Need{Rights: api.RightWrite | api.RightInsert, Scope: api.OnCollection}, nil
	}
	if rights, err := api.ParseRights(operation); err == nil {
		return api.Need{Rights: rights, Scope: api.OnCollection}, nil
	}
	if slices.Contains(documentWrites, operation) {
		return api.Need{Rights: api.RightWrite, Scope: api.OnCollection}, nil
	}
	names := slices.Clone(documentWrites)
	for number := range 256 {
		k := api.Kind(number)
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
	on := cmp.Or(collection, "the cluster")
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
	star := cmp.Or(collection, "'*'")
	first, _, _ := strings.Cut(need.Rights.String(), ",")
	return false, fmt.Sprintf("no: this requires the %s permission on %s, and %s\n    idb role grant ROLE %s --on %s, then idb user roles %s ROLE...", right, on, strings.Join(has, "; "), first, star, u.Name)
}
