package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm/access"
)

// maxNamedUsers bounds the users that one finding names.
const maxNamedUsers = 10

// policyCheck finds where the access policy of a collection protects less than it seems to.
type policyCheck struct {
	db     *client.DB
	name   string
	sample bool // it may read documents
	policy *access.Policy
	found  []finding
}

// checkPolicy returns the findings for one collection. sample is whether it may read documents.
func checkPolicy(ctx context.Context, db *client.DB, name string, sample bool) ([]finding, error) {
	body, _, err := db.Collection(name).AccessPolicy(ctx)
	if body == nil {
		return nil, err
	}
	k := &policyCheck{db: db, name: name, sample: sample}
	if k.policy, err = access.Parse(body); err != nil {
		return nil, fmt.Errorf("%s: this version of idb cannot read the access policy: %w", name, err)
	}
	k.checkVersion()
	checks := []func(context.Context) error{k.checkCap, k.checkUsers, k.checkLookups}
	if sample {
		checks = append(checks, k.checkPaths)
	}
	for _, check := range checks {
		if err := check(ctx); exit.HasCode(err, api.CodeNotAllowed) {
			k.add("run idb doctor as an administrator", "was not checked completely: %s", exit.OneLine(err))
		} else if err != nil {
			return k.found, err
		}
	}
	return k.found, nil
}

func (k *policyCheck) add(do, format string, args ...any) {
	k.found = append(k.found, finding{"the access policy of " + k.name + " " + fmt.Sprintf(format, args...), do})
}

func (k *policyCheck) checkVersion() {
	if paths := k.policy.Compared(); k.policy.Version < 2 && len(paths) > 0 {
		k.add(`add "version": 2 to the policy, and use $elemMatch where a field is meant to be an array`,
			"is of version 1, so a user can put a document into another's data with an array in %s", strings.Join(paths, ", "))
	}
}

func (k *policyCheck) checkCap(ctx context.Context) error {
	info, err := k.db.DescribeCollection(ctx, k.name)
	if err == nil && info.Options.Capped() && k.policy.HidesRows() {
		k.add("use a TTL index instead of a cap, or a collection for each tenant",
			"does not limit the cap: one user's inserts delete the oldest documents of all users")
	}
	return err
}

// checkUsers finds roles that do not exist, and users who are exempt although the policy does not say so.
func (k *policyCheck) checkUsers(ctx context.Context) error {
	state, err := k.db.ExportAccess(ctx)
	if err != nil || len(state.Users) == 0 {
		return err
	}
	for _, role := range slices.Concat(k.policy.Roles(), k.policy.Exempt()) {
		if role == access.OtherRoles {
			continue
		}
		_, err := k.db.CheckAccess(ctx, client.AccessQuery{Roles: []string{role}, Operation: api.AccessRead, Collection: k.name})
		if exit.HasCode(err, api.CodeNotFound) {
			k.add("correct the name (idb role list)", "names the role %s, which does not exist", role)
		} else if err != nil {
			return err
		}
	}
	intended := append(slices.Clone(k.policy.Exempt()), "admin")
	byRoles := map[string][]string{}
	var order [][]string
	for _, u := range state.Users {
		roles := strings.Join(u.Roles, ", ")
		if len(u.Roles) == 0 || slices.ContainsFunc(u.Roles, func(role string) bool { return slices.Contains(intended, role) }) {
			continue
		}
		if byRoles[roles] == nil {
			order = append(order, u.Roles)
		}
		byRoles[roles] = append(byRoles[roles], u.Name)
	}
	for _, roles := range order {
		d, err := k.db.CheckAccess(ctx, client.AccessQuery{Roles: roles, Operation: api.AccessManage, Collection: k.name})
		if err != nil && !exit.HasCode(err, api.CodeNotFound) {
			return err
		}
		named := slices.ContainsFunc(roles, func(role string) bool { return slices.Contains(k.policy.Roles(), role) })
		if err == nil && d.Allowed && (!named || len(roles) > 1) { // a single role with a rule is exempt only by the rule {}
			users := byRoles[strings.Join(roles, ", ")]
			advice := `set "version": 2 and "exempt" to the roles that may bypass it, such as []`
			if k.policy.Exempt() != nil {
				advice = `a role with the rule {} restricts nothing; list it in "exempt" if that is intended`
			}
			k.add(advice, "does not bind %s (%s), who may manage it through %s",
				display.Plural(len(users), "user"), strings.Join(users[:min(len(users), maxNamedUsers)], ", "), strings.Join(roles, ", "))
		}
	}
	return nil
}

// checkLookups finds lookups that are empty, slow, or in the hands of the users.
func (k *policyCheck) checkLookups(ctx context.Context) error {
	for _, l := range k.policy.Lookups(k.name) {
		from := k.db.Collection(l.Collection)
		indexes, err := from.Indexes(ctx)
		if exit.HasCode(err, api.CodeCollectionNotFound) {
			k.add(`create it with a policy, or correct "from", which is a name within the database`, "looks up %s, which does not exist", l.Collection)
			continue
		}
		if err != nil {
			return err
		}
		serves := func(x client.IndexInfo) bool {
			spec := x.Wire().Spec
			return spec.Kind == "" && len(spec.Collation) == 0 && len(spec.Fields) > 0 && slices.Contains(l.Tested, spec.Fields[0].Path)
		}
		if len(l.Tested) > 0 && !slices.Contains(l.Tested, "_id") && !slices.ContainsFunc(indexes, serves) {
			k.add(fmt.Sprintf("idb index create %s %s", display.ShellWord(l.Collection), display.ShellWord(l.Tested[0])),
				"looks up %s without an index, so each request reads all of it", l.Collection)
		}
		own, _, err := from.AccessPolicy(ctx)
		if err != nil {
			return err
		}
		if own == nil {
			k.add("idb policy set "+display.ShellWord(l.Collection), "looks up %s, which has no policy, so the requests that need the lookup fail", l.Collection)
		}
		if k.sample && l.Field != doc.FieldID {
			if missing, err := missingPaths(ctx, from, []string{l.Field}); err != nil {
				return err
			} else if len(missing) > 0 {
				k.add(checkSpelling, "selects %s of %s, which no document in a sample has", l.Field, l.Collection)
			}
		}
	}
	return nil
}

// pathSample bounds the documents in which a hidden or masked field is looked for.
const pathSample = 1000

const checkSpelling = "check the spelling, which is case-sensitive"

// checkPaths finds hidden and masked paths that may be misspelled.
func (k *policyCheck) checkPaths(ctx context.Context) error {
	missing, err := missingPaths(ctx, k.db.Collection(k.name), k.policy.Concealed())
	if len(missing) > 0 {
		k.add(checkSpelling, "conceals %s, which no document in a sample has", strings.Join(missing, ", "))
	}
	return err
}

// missingPaths returns those paths that no document of a sample has, or nil if the collection is empty.
func missingPaths(ctx context.Context, c *client.Collection, paths []string) (missing []string, _ error) {
	for _, opts := range [][]client.ReadOption{{client.Limit(pathSample / 2)}, {client.Limit(pathSample / 2), client.Reverse()}} {
		for d, err := range c.Scan(ctx, opts...) {
			if err != nil {
				return nil, err
			}
			paths = slices.DeleteFunc(paths, func(path string) bool { return access.HasPath(d.Body(), path) })
			if missing = paths; len(missing) == 0 {
				return nil, nil
			}
		}
	}
	return missing, nil
}

// warnOfPolicy prints the findings after a change. The change has succeeded, so a failure is only mentioned.
func (a *app) warnOfPolicy(ctx context.Context, db *client.DB, name string) {
	found, err := checkPolicy(ctx, db, name, true)
	for _, f := range found {
		a.say("warning: %s (%s)", display.Escape(f.What), display.Escape(f.Do))
	}
	if err != nil {
		a.say("warning: the access policy was not checked: %s", exit.OneLine(err))
	}
}

func (k *checkup) checkPolicies(ctx context.Context, db *client.DB, collections []client.CollectionInfo) {
	for _, c := range collections {
		if c.Dropping || strings.HasPrefix(c.Name, "system.") {
			continue
		}
		found, err := checkPolicy(ctx, db, c.Name, k.sample > 0)
		k.add(rulePolicies, found...)
		if err != nil && !exit.HasCode(err, api.CodeCollectionNotFound) && !exit.HasCode(err, api.CodeNotAllowed) {
			k.skip("the access policies of "+c.Name+" and of the remaining collections were", err)
			return
		}
	}
}
