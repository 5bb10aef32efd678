package dashboard

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/cmd/internal/oversight"
)

type roleView struct {
	Name    string      `json:"name"`
	BuiltIn bool        `json:"builtIn,omitempty"`
	Grants  []grantView `json:"grants"`
}

type grantView struct {
	Rights string `json:"rights"`
	On     string `json:"on"`
	Prefix string `json:"prefix,omitempty"` // only documents whose IDs begin so
}

type userView struct {
	Name  string   `json:"name"`
	Roles []string `json:"roles"`
}

func access(ctx context.Context, db *client.DB, _ struct{}) (any, error) {
	users, roles, err := db.Users(ctx)
	if err != nil {
		return nil, err
	}
	out := struct {
		Users []userView `json:"users"`
		Roles []roleView `json:"roles"`
	}{[]userView{}, []roleView{}}
	for _, u := range users {
		out.Users = append(out.Users, userView{u.Name, append([]string{}, u.Roles...)})
	}
	builtIn := client.BuiltInRoles()
	for i, r := range slices.Concat(builtIn, roles) {
		v := roleView{Name: r.Name, BuiltIn: i < len(builtIn), Grants: []grantView{}}
		for _, g := range r.Grants {
			v.Grants = append(v.Grants, grantView{g.Rights.String(), g.On, g.Prefix})
		}
		out.Roles = append(out.Roles, v)
	}
	return out, nil
}

// changeUser makes or drops a user, or changes the password or the roles.
func changeUser(ctx context.Context, db *client.DB, q struct {
	Change, Name, Password string
	Roles                  []string
}) (any, error) {
	switch q.Change {
	case "create":
		return nil, db.CreateUser(ctx, q.Name, q.Password, q.Roles...)
	case "password":
		return nil, db.SetPassword(ctx, q.Name, q.Password)
	case "roles":
		return nil, db.SetRoles(ctx, q.Name, q.Roles...)
	case "drop":
		return nil, db.DropUser(ctx, q.Name)
	}
	return nil, api.Refuse(api.CodeBadRequest, "unknown user change %q: expected create, password, roles or drop", q.Change)
}

// changeRole gives a role one grant, or drops the role.
func changeRole(ctx context.Context, db *client.DB, q struct{ Change, Name, Rights, On, Prefix string }) (any, error) {
	switch q.Change {
	case "drop":
		return nil, db.DropRole(ctx, q.Name)
	case "grant":
	default:
		return nil, api.Refuse(api.CodeBadRequest, "unknown role change %q: expected grant or drop", q.Change)
	}
	rights, err := api.ParseRights(q.Rights)
	if err != nil {
		return nil, api.Refuse(api.CodeBadRequest, "%v", err)
	}
	return nil, db.Grant(ctx, q.Name, client.Grant{Rights: rights, On: q.On, Prefix: q.Prefix})
}

func settings(ctx context.Context, db *client.DB, q api.Settings) (any, error) {
	return db.SetSettings(ctx, q)
}

func leaders(ctx context.Context, db *client.DB, q struct{ Place string }) (any, error) {
	place, err := api.ParseLeaders(q.Place)
	if err != nil {
		return nil, api.Refuse(api.CodeBadRequest, "%v", err)
	}
	_, err = db.SetLeaders(ctx, place)
	return nil, err
}

// members has a node join, give its replicas away, or leave.
func members(ctx context.Context, db *client.DB, q struct{ Act, Node, With string }) (any, error) {
	for _, act := range []api.MemberAct{client.ActRepair, client.ActReplace, client.ActAdd, client.ActDrain, client.ActRemove} {
		if act.String() == q.Act {
			r, err := db.ChangeMembers(ctx, client.MembersRequest{Act: act, Nodes: []string{q.Node}, With: q.With})
			if err != nil {
				return nil, err
			}
			return map[string]string{"text": r.Text}, nil
		}
	}
	return nil, api.Refuse(api.CodeBadRequest, "unknown node action %q", q.Act)
}

// copies changes how the cluster copies itself. Times are seconds.
func copies(ctx context.Context, db *client.DB, q struct {
	Destination       string
	Every, Full, Keep uint64
}) (any, error) {
	if q.Destination != "" && !strings.HasPrefix(q.Destination, "s3://") && !filepath.IsAbs(q.Destination) {
		return nil, api.Refuse(api.CodeBadRequest, "%s: the backup destination must be an absolute path or an s3:// URL", q.Destination)
	}
	now, err := db.Topology(ctx)
	if err != nil {
		return nil, err
	}
	s := client.CopySchedule{Destination: q.Destination, EverySeconds: q.Every, FullSeconds: q.Full, KeepSeconds: q.Keep}
	if s.Destination != "" {
		s.Key = now.Copies.Schedule.Key // a page knows no keys, and what was encrypted stays so
	}
	_, err = db.ScheduleCopies(ctx, s)
	return nil, err
}

// why explains a user's right. On is COLLECTION or COLLECTION/ID; empty: the cluster.
func why(ctx context.Context, db *client.DB, q struct{ User, Operation, On string }) (any, error) {
	collection, id, _ := strings.Cut(q.On, "/")
	allowed, text, err := oversight.Why(ctx, db, client.AccessQuery{User: q.User, Operation: q.Operation, Collection: collection, ID: id})
	if errors.Is(err, oversight.ErrOpen) {
		return map[string]any{"allowed": true, "text": err.Error()}, nil
	}
	if err != nil {
		return nil, err
	}
	return map[string]any{"allowed": allowed, "text": text}, nil
}

// maxAudited is how many records of the audit log a page shows.
const maxAudited = 500

// auditLog lists the newest records that fit, the newest first. Since is how many seconds ago.
func auditLog(ctx context.Context, db *client.DB, q struct {
	User, Collection, Kind string
	Since                  uint64
}) (any, error) {
	f := oversight.Filter{User: q.User, Collection: q.Collection}
	if q.Kind != "" {
		var err error
		if f.Kind, err = audit.ParseKind(q.Kind); err != nil {
			return nil, api.Refuse(api.CodeBadRequest, "%v", err)
		}
	}
	if q.Since > 0 {
		f.Since = db.Now().Add(-time.Duration(q.Since) * time.Second)
	}
	records, more, err := oversight.Newest(ctx, db, &f, maxAudited)
	if err != nil {
		return nil, err
	}
	slices.Reverse(records)
	return map[string]any{"records": append([]audit.Line{}, records...), "more": more}, nil
}
