package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/cmd/internal/health"
)

func (a *app) doctorCommand() *cli.Command {
	return &cli.Command{
		Name: "doctor", Category: proof,
		Usage: "find configuration and security problems, and suggest fixes",
		Description: `Inspects a running cluster for problems reported by its nodes, unauthenticated or
unencrypted ports, files readable by other users, certificates that expire soon,
unused or excessive permissions, indexes that have no effect or should be rebuilt,
and missing backups. Each finding includes the command that fixes it. Nothing is
changed.

--vulnerabilities compares the modules in this build with a vulnerability database:
OSV entries as JSON, or a zip file of them such as https://vuln.go.dev/vulndb.zip. A
match may be in code that idb never calls.

The exit code is 0 if there are no findings, and 1 otherwise.

Examples:
  idb doctor
  idb doctor --vulnerabilities vulndb.zip
  idb doctor -o json`,
		Flags: clientFlags(
			&cli.StringFlag{Name: "vulnerabilities", Usage: "`FILE`: vulnerability database to check this build against", DefaultText: "not checked"},
			outputFlag("text"),
		),
		Action: a.doctor,
	}
}

// finding is something that the doctor would change.
type finding struct {
	What string `json:"what"`
	Do   string `json:"do,omitempty"` // empty: What says it
}

// soon is how long before its end a certificate is to be renewed.
const soon = 30 * 24 * time.Hour

func (a *app) doctor(c *cli.Context) error {
	format := c.String("output")
	all := a.ownSecrets()
	if file := c.String("vulnerabilities"); file != "" {
		info, ok := debug.ReadBuildInfo()
		if !ok {
			return errors.New("this binary has no build information")
		}
		found, err := vulnerabilities(file, modulesOf(info))
		if err != nil {
			return err
		}
		all = append(all, found...)
	} else {
		a.say("this build was not checked for known vulnerabilities (pass a database with --vulnerabilities)")
	}
	err := a.withDB(c, func(ctx context.Context, db *client.DB) error {
		status, err := db.Status(ctx)
		if err != nil {
			return err
		}
		for _, p := range health.Of(status).Problems {
			f := finding{Do: p.Command}
			p.Command = ""
			f.What = p.String()
			all = append(all, f)
		}
		all = append(all, a.openPorts(ctx, status.Topology.Nodes)...)
		indexes, err := checkIndexes(ctx, db, status.Topology.Collections)
		if err != nil {
			indexes = []finding{{What: "indexes were not checked: " + err.Error()}}
		}
		all = append(all, indexes...)
		access, err := db.ExportAccess(ctx)
		if no := (*client.Error)(nil); errors.As(err, &no) && no.Code == api.CodeNotAllowed {
			all = append(all, finding{"users and roles were not checked: " + err.Error(), ""})
			return nil
		}
		if err != nil {
			return err
		}
		users, roles := access.Users, access.Roles
		all = append(all, judgeUsers(users)...)
		all = append(all, judgeRoles(users, roles, status.Topology.Collections)...)
		return nil
	})
	if err != nil {
		return err
	}
	if format == "json" {
		if err := jsonLines(a, all); err != nil {
			return err
		}
	} else {
		for _, f := range all {
			fmt.Fprintln(a.out, f.What)
			if f.Do != "" {
				fmt.Fprintln(a.out, "    "+f.Do)
			}
		}
	}
	if len(all) == 0 {
		a.say("no problems found")
		return nil
	}
	return &saidError{exitFault}
}

func judgeUsers(users []client.User) (all []finding) {
	if len(users) == 0 {
		return []finding{{"there are no users, so anyone who can reach a port has full access", "idb user create NAME --role admin"}}
	}
	admins := 0
	for _, u := range users {
		if len(u.Roles) == 0 {
			all = append(all, finding{fmt.Sprintf("user %s has no role and therefore no permissions", u.Name), "idb user roles " + u.Name + " ROLE..., or idb user drop " + u.Name})
		}
		if slices.Contains(u.Roles, "admin") {
			admins++
		}
	}
	if admins == 1 {
		all = append(all, finding{"there is one admin: if that password is lost, users can no longer be managed", "idb user create NAME --role admin"})
	}
	return all
}

// judgeRoles finds rights that nobody uses, and those of all collections that a user has by a role
// that is built in.
func judgeRoles(users []client.User, roles []client.Role, collections []client.CollectionInfo) (all []finding) {
	for _, r := range roles {
		if !slices.ContainsFunc(users, func(u client.User) bool { return slices.Contains(u.Roles, r.Name) }) {
			all = append(all, finding{fmt.Sprintf("no user has the role %s", r.Name), "idb role drop " + r.Name})
		}
		for i := range r.Grants {
			g := &r.Grants[i]
			if !slices.ContainsFunc(collections, func(c client.CollectionInfo) bool { return g.Covers(c.Name) }) && !g.Covers("") {
				revoke := fmt.Sprintf("idb role revoke %s %s --on %s", r.Name, g.Rights, shellWord(g.On))
				if g.Prefix != "" {
					revoke += " --prefix " + shellWord(g.Prefix)
				}
				all = append(all, finding{
					fmt.Sprintf("the role %s has permissions on %s, which does not exist: they will apply to any collection created with that name", r.Name, g.On),
					revoke,
				})
			}
		}
	}
	for _, u := range users {
		if slices.Contains(u.Roles, "admin") && len(u.Roles) > 1 {
			all = append(all, finding{fmt.Sprintf("user %s is an admin, and needs no other role", u.Name), "idb user roles " + u.Name + " admin"})
			continue
		}
		for _, name := range []string{"writer", "owner"} {
			if slices.Contains(u.Roles, name) {
				all = append(all, finding{
					fmt.Sprintf("user %s can modify every existing and future collection through the built-in role %s", u.Name, name),
					fmt.Sprintf("idb role grant %s-%s read,write --on COLLECTION, then idb user roles %[1]s %[1]s-%[2]s", u.Name, name),
				})
			}
		}
	}
	return all
}

// ownSecrets finds files of this command's user that others on this machine may read.
func (a *app) ownSecrets() (all []finding) {
	for _, name := range []string{"IDB_PASSWORD_FILE", "IDB_TLS_KEY"} {
		file := a.getenv(name)
		if info, err := os.Stat(file); file != "" && err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o077 != 0 {
			all = append(all, finding{fmt.Sprintf("other local users can read %s (%s)", file, name), "chmod go= " + file})
		}
	}
	return all
}

// openPorts connects to every node as a stranger would.
func (a *app) openPorts(ctx context.Context, nodes []api.NodeInfo) (all []finding) {
	store, err := certs.Open(a.certificates())
	if err != nil {
		return []finding{{What: err.Error()}}
	}
	for _, n := range nodes {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		if hello(ctx, certs.TCP, n.ClientAddr) == nil {
			all = append(all, finding{
				fmt.Sprintf("node %s accepts connections that are not encrypted", n.ID),
				fmt.Sprintf("idb cert node %s, then start the node with --tls-ca, --tls-cert and --tls-key", n.ID),
			})
		}
		if nc, err := store.Dial(certs.TCP, false)(ctx, n.ClientAddr); err == nil {
			if end := certs.Until(nc); time.Until(end) < soon {
				all = append(all, finding{fmt.Sprintf("the certificate of node %s expires on %s", n.ID, end.Format(time.DateOnly)), "idb cert node " + n.ID})
			}
			_ = nc.Close()
		}
		cancel()
	}
	return all
}

// hello is nil if a node takes a client that connects so.
func hello(ctx context.Context, dial certs.Dialer, addr string) error {
	nc, err := dial(ctx, addr)
	if err != nil {
		return err
	}
	c := wire.NewConn(nc, wire.ConnOptions{})
	defer c.Close()
	_, err = c.Handshake(ctx, api.Hello{Client: clientName})
	return err
}
