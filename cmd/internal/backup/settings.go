package backup

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"slices"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// Operations are the cluster settings that client.Settings does not include.
type Operations struct {
	Leaders  client.Leaders      `json:"leaders"`
	Balance  client.Balance      `json:"balance"`
	Schedule client.CopySchedule `json:"schedule"`

	LeaderRegion string `json:"leaderRegion,omitempty"`
}

// settingNames are the fields of client.Settings as users know them.
var settingNames = map[string]string{
	"ExplicitCollections": "--explicit-collections",
	"RetentionSeconds":    "--retention (seconds)",
	"AuditSeconds":        "--audit-retention (seconds)",
	"AuditBytes":          "--audit-size (bytes)",
	"Limits":              "--user-rate, --user-requests, --user-live-queries and --limited-roles",
	"AuditAll":            "--audit-all",
	"Order":               "--insertion-order",
	"Quotas":              "--quota",
}

func denied(err error) bool { return exit.HasCode(err, api.CodeNotAllowed) }

// restoreSettings gives an empty cluster the settings of the backup. A cluster with collections
// keeps its own. Every setting that differs from the backup afterwards is named.
func restoreSettings(ctx context.Context, to Target, from *Copy, now *client.Topology, empty bool, say func(string, ...any)) error {
	want, have := from.Settings, now.Settings
	if want.OpenPorts == api.OpenPortsRefused && have.OpenPorts != api.OpenPortsRefused {
		say("not restored: the source cluster rejected unencrypted clients (when this one has users and TLS: idb cluster settings --open-ports refuse)")
	}
	want.OpenPorts = 0 // the restore's own connection may depend on it
	if empty {
		set, err := to.SetSettings(ctx, want)
		if errors.Is(err, client.ErrBadRequest) && want.Limits.Roles != "" { // a cluster with its own users may lack the roles
			others := want
			others.Limits = client.UserLimits{}
			set, err = to.SetSettings(ctx, others)
		}
		if denied(err) && want.More() {
			set, err = to.SetSettings(ctx, want.First())
		}
		if err == nil {
			have = set
		} else if !denied(err) {
			return err
		}
	} else {
		say("the cluster already has collections, so it keeps its settings")
	}
	have.OpenPorts = 0
	w, h := reflect.ValueOf(want), reflect.ValueOf(have)
	for i := range w.NumField() {
		if name := w.Type().Field(i).Name; !w.Field(i).Equal(h.Field(i)) {
			say("not restored: the setting %s was %v, and is %v in this cluster (idb cluster settings)", cmp.Or(settingNames[name], name), orDefault(w.Field(i)), orDefault(h.Field(i)))
		}
	}

	ops := from.Operations
	if ops == nil {
		say("not restored: this backup does not record the leader placement, the balancer mode or the backup schedule (idb cluster leaders, idb cluster balance, idb backup schedule)")
		return nil
	}
	// These two affect only performance, so a cluster that rejects them does not stop the restore.
	if ops.Leaders != now.Leaders {
		err := errors.ErrUnsupported
		if empty {
			_, err = to.SetLeaders(ctx, ops.Leaders)
		}
		if err != nil {
			say("not restored: the leader placement (idb cluster leaders %s)", ops.Leaders)
		}
	}
	if ops.LeaderRegion != "" && ops.LeaderRegion != now.LeaderRegion {
		say("not restored: the leader region, because regions belong to one cluster (idb cluster leaders %s --region %s)", ops.Leaders, ops.LeaderRegion)
	}
	if ops.Balance != now.Balance.Balance && (!empty || to.SetBalance(ctx, ops.Balance) != nil) {
		say("not restored: the balancer mode (idb cluster balance %s)", ops.Balance)
	}
	if s := ops.Schedule; s.Destination != "" && s != now.Copies.Schedule {
		say("not restored: the backup schedule, every %v to %s, because a destination belongs to one cluster (idb backup schedule)", time.Duration(s.EverySeconds)*time.Second, s.Destination)
	}
	return nil
}

// orDefault shows a number that was never set.
func orDefault(v reflect.Value) any {
	if v.CanUint() && v.IsZero() {
		return "the default"
	}
	return v.Interface()
}

// restoreAudit turns auditing of a collection on, after its documents are written.
func restoreAudit(ctx context.Context, to Target, p *part, say func(string, ...any)) error {
	all, err := to.Collections(ctx)
	if i := slices.IndexFunc(all, func(c client.CollectionInfo) bool { return c.Name == p.Name && !c.Dropping }); i >= 0 {
		err = to.SetAudit(ctx, p.Name, p.Audited|all[i].Audited) // the name may have had more
	}
	if denied(err) {
		say("not restored: auditing of %s, which this user has no permission to turn on (idb audit on %s)", p.Name, p.Name)
		return nil
	}
	return err
}

// restoreAccess comes last, because clients have to log in from then on.
func restoreAccess(ctx context.Context, to Target, from *Copy, o RestoreOptions) error {
	if o.NoUsers || len(o.Collections) > 0 {
		return nil
	}
	if from.NoAccess != "" {
		o.Say("not restored: users and roles, which are not in the backup because %s", from.NoAccess)
	}
	all := from.Access
	if all == nil || all.None() {
		return nil
	}
	err := to.RestoreAccess(ctx, all)
	switch {
	case errors.Is(err, client.ErrAlreadyExists):
		o.Say("not restored: users and roles, because the cluster already has users")
		if len(all.Directory)+len(all.Revoked) > 0 {
			o.Say("not restored, for the same reason: provisioned users and groups, and revoked certificates")
		}
	case errors.Is(err, client.ErrBadRequest) && len(all.Users) == 0:
		o.Say("not restored: %d roles and %d identity providers: %v", len(all.Roles), len(all.Providers), err)
	case err != nil:
		return err
	case len(all.Users) > 0:
		o.Say("restored users: %d; clients have to log in from now on", len(all.Users))
	}
	return nil
}
