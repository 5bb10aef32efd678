package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/health"
)

func (a *app) doctorCommand() *cli.Command {
	return &cli.Command{
		Name:  "doctor",
		Usage: "find configuration and security problems, and suggest fixes",
		Description: `Inspects a running cluster for problems reported by its nodes, unauthenticated or
unencrypted ports, files readable by other users, certificates that expire soon,
unused or excessive permissions, access policies with gaps, indexes that have no effect
or should be rebuilt, missing backups, and plugins that a registry has yanked. Each
finding includes the command that fixes it. Nothing is changed.

It also warns of unused users and API keys, old encryption keys, unencrypted nodes and
backups, and personal data or secrets in unencrypted fields. For the latter it reads a
sample of each collection. It prints the names of fields, and never their values.

--vulnerabilities compares the modules in this build with a vulnerability database:
OSV entries as JSON, or a zip file of them such as https://vuln.go.dev/vulndb.zip. A
match may be in code that idb never calls.

The exit code is 1 if there is a finding other than a warning, and with --strict if there
is any finding.

Examples:
  idb doctor
  idb doctor --strict --unused-after 30d
  idb doctor --vulnerabilities vulndb.zip
  idb doctor -o sarif > doctor.sarif`,
		Flags: clientFlags(
			&cli.BoolFlag{Name: "strict", Usage: "exit with code 1 also for warnings"},
			&cli.UintFlag{Name: "sample", Usage: "`N`: documents to inspect per collection; 0 reads none", Value: 200},
			&cli.StringFlag{Name: "unused-after", Usage: "`DURATION` without a login after which a user or API key is unused", Value: "45d"},
			&cli.StringFlag{Name: "rotate-after", Usage: "`DURATION` after which an encryption key should be rotated", Value: "365d"},
			&cli.StringFlag{Name: "vulnerabilities", Usage: "`FILE`: vulnerability database to check this build against", DefaultText: "not checked"},
			outputFlag("text", "json", "sarif"),
		),
		Action: a.doctor,
	}
}

// finding is something that the doctor would change.
type finding struct {
	What string `json:"what"`
	Do   string `json:"do,omitempty"` // empty: What says it
}

// rule is a class of findings.
type rule struct {
	ID          string `json:"rule"`
	Level       string `json:"level"`
	description string
}

// The levels of rules, as SARIF names them. Scripts rely on the exit code, so new rules are warnings.
const (
	levelError   = "error"
	levelWarning = "warning"
)

var (
	ruleFiles         = rule{"file-permissions", levelError, "A secret file is readable by other users"}
	ruleVulnerability = rule{"vulnerability", levelError, "The build contains a module with a known vulnerability"}
	ruleHealth        = rule{"cluster-health", levelError, "The cluster reports a problem"}
	ruleTLS           = rule{"tls", levelError, "A port is unencrypted, or its certificate expires soon"}
	ruleIndexes       = rule{"indexes", levelWarning, "An index has no effect or should be rebuilt"}
	rulePermissions   = rule{"permissions", levelError, "Users or permissions are missing, unused or too broad"}
	rulePolicies      = rule{"access-policy", levelWarning, "An access policy protects less than it seems to"}
	ruleStaleUser     = rule{"stale-user", levelWarning, "A user has not logged in for a long time"}
	ruleStaleKey      = rule{"stale-key", levelWarning, "A key is unused, expired or old, or never expires"}
	rulePlainNode     = rule{"unencrypted-node", levelWarning, "A node stores unencrypted files"}
	rulePlainBackup   = rule{"unencrypted-backup", levelWarning, "Scheduled backups are not encrypted"}
	rulePersonalData  = rule{"personal-data", levelWarning, "An unencrypted field contains personal data"}
	ruleSecret        = rule{"stored-secret", levelWarning, "An unencrypted field contains secrets"}
	ruleYanked        = rule{"yanked-plugin", levelError, "An installed plugin has an advisory"}
	ruleSkipped       = rule{"not-checked", levelWarning, "A check could not be completed"}
)

// diagnosis is a finding with its rule.
type diagnosis struct {
	finding
	rule
}

// checkup is one run of idb doctor.
type checkup struct {
	sample                   int
	unusedAfter, rotateAfter time.Duration
	now                      time.Time
	cluster                  string
	found                    []diagnosis
}

func (k *checkup) add(r rule, findings ...finding) {
	for _, f := range findings {
		k.found = append(k.found, diagnosis{f, r})
	}
}

func (k *checkup) failed(strict bool) bool {
	return slices.ContainsFunc(k.found, func(d diagnosis) bool { return strict || d.Level == levelError })
}

// soon is how long before its end a certificate is to be renewed.
const soon = 30 * 24 * time.Hour

func (a *app) doctor(c *cli.Context) error {
	k := &checkup{sample: int(min(c.Uint("sample"), math.MaxInt32)), now: time.Now()}
	for flag, d := range map[string]*time.Duration{"unused-after": &k.unusedAfter, "rotate-after": &k.rotateAfter} {
		var ok bool
		if *d, ok = parseLifetime(c.String(flag)); !ok {
			return exit.Usagef("idb doctor: --%s %q: expected a duration of at least 1s, such as 12h or 90d", flag, c.String(flag))
		}
	}
	k.add(ruleFiles, a.ownSecrets()...)
	if file := c.String("vulnerabilities"); file != "" {
		info, ok := debug.ReadBuildInfo()
		if !ok {
			return errors.New("this binary has no build information")
		}
		found, err := vulnerabilities(file, modulesOf(info))
		if err != nil {
			return err
		}
		k.add(ruleVulnerability, found...)
	} else {
		a.say("this build was not checked for known vulnerabilities (pass a database with --vulnerabilities)")
	}
	err := a.withDB(c, func(ctx context.Context, db *client.DB) error { return a.examine(ctx, db, k) })
	if err = cmp.Or(err, c.Context.Err()); err != nil {
		return err
	}
	if err := a.printCheckup(k, c.String("output")); err != nil {
		return err
	}
	switch {
	case len(k.found) == 0:
		a.say("no problems found")
	case k.failed(c.Bool("strict")):
		return &exit.Said{Code: exit.Fault}
	default:
		a.say("no problems found, apart from %s (--strict fails on warnings)", display.Plural(len(k.found), "warning"))
	}
	return nil
}

// listCollections completes the topology of a large catalog.
func listCollections(ctx context.Context, db *client.DB, t *client.Topology) error {
	if t.Unlisted == 0 {
		return nil
	}
	all, err := db.Collections(ctx)
	if err == nil {
		t.Collections, t.Unlisted = all, 0
	}
	return err
}

// examine runs the checks that need the cluster.
func (a *app) examine(ctx context.Context, db *client.DB, k *checkup) error {
	status, err := db.Status(ctx)
	if err != nil {
		return err
	}
	topology := &status.Topology
	k.cluster = topology.ClusterID
	for _, p := range health.Of(status).Problems {
		f := finding{Do: p.Command}
		p.Command = ""
		f.What = p.String()
		k.add(ruleHealth, f)
	}
	k.add(ruleTLS, a.openPorts(ctx, topology.Nodes)...)
	if err := listCollections(ctx, db, topology); err != nil {
		k.add(ruleHealth, finding{"collections were not checked: " + err.Error(), "run idb doctor again"})
	}
	indexes, err := checkIndexes(ctx, db, topology.Collections)
	if err != nil {
		indexes = []finding{{"indexes were not checked: " + err.Error(), "run idb doctor again"}}
	}
	k.add(ruleIndexes, indexes...)
	access, err := db.ExportAccess(ctx)
	switch {
	case exit.HasCode(err, api.CodeNotAllowed):
		k.add(rulePermissions, finding{"users and roles were not checked: " + err.Error(), "run idb doctor as a user with the users permission"})
	case err != nil:
		return err
	default:
		k.add(rulePermissions, judgeUsers(access.Users)...)
		k.add(rulePermissions, judgeRoles(access.Users, access.Roles, topology.Collections)...)
		k.checkLogins(ctx, db, access)
	}
	k.checkEncryption(ctx, db, &topology.Copies.Schedule)
	k.checkPolicies(ctx, db, topology.Collections)
	k.checkLinks(ctx, db, topology.Collections)
	k.checkDocuments(ctx, db, topology.Collections)
	k.checkPlugins(ctx, a.catalog(db))
	return nil
}

func (a *app) printCheckup(k *checkup, format string) error {
	switch format {
	case "json":
		return jsonLines(a, k.found)
	case "sarif":
		return a.printJSON(sarifOf(k))
	}
	for _, d := range k.found {
		if d.Level == levelWarning {
			fmt.Fprint(a.out, "warning: ")
		}
		fmt.Fprintln(a.out, d.What)
		if d.Do != "" {
			fmt.Fprintln(a.out, "    "+d.Do)
		}
	}
	return nil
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
				revoke := fmt.Sprintf("idb role revoke %s %s --on %s", r.Name, g.Rights, display.ShellWord(g.On))
				if g.Prefix != "" {
					revoke += " --prefix " + display.ShellWord(g.Prefix)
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
	store, err := certs.Open(a.certificates(a.addrFlag))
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
