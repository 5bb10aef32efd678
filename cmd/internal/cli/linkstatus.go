package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// linkLagWarning is the lag from which idb doctor reports a link.
const linkLagWarning = time.Minute

var ruleLinks = rule{"links", levelWarning, "A link is failing, paused or behind, or has parked changes or conflicts"}

func linkLag(link *client.LinkInfo) time.Duration {
	return time.Duration(link.LagMillis) * time.Millisecond
}

func linkTime(ts uint64) string {
	if ts == 0 {
		return "(none yet)"
	}
	return client.Timestamp(ts).Time().UTC().Format("2006-01-02T15:04:05.000Z")
}

// idJSON is the _id of a document whose stored ID the server has checked.
func idJSON(id string) json.RawMessage {
	value, _ := doc.IDValue(id)
	return valueJSON(value)
}

func (a *app) linkList(ctx context.Context, c *cli.Context, db *client.DB) error {
	status, err := db.Links(ctx)
	if err != nil {
		return err
	}
	t := table{head: []string{"NAME", "SOURCE", "STATE", "LAG", "CHANGES", "PARKED", "ERROR"}}
	for _, l := range status.Links {
		source := cmp.Or(l.Spec.SourceName, l.SourceCluster)
		t.rows = append(t.rows, []string{l.Name, source, l.State, linkLag(&l).String(), display.Thousands(int64(l.Changes)), display.Thousands(int64(l.Parked)), l.Error})
	}
	return printList(a, c, status.Links, t)
}

func (a *app) linkStatus(ctx context.Context, c *cli.Context, db *client.DB) error {
	status, err := db.Links(ctx)
	if err != nil {
		return err
	}
	if name := c.Args().First(); name != "" {
		if status.Links = slices.DeleteFunc(status.Links, func(l client.LinkInfo) bool { return l.Name != name }); len(status.Links) == 0 {
			return exit.With(exit.NotFound, fmt.Errorf("this cluster is not the target of a link %q (see idb link list)", name))
		}
	}
	if c.String("output") == "json" {
		return a.printJSON(status)
	}
	show := func(about, format string, args ...any) {
		fmt.Fprintf(a.out, "%-10s %s\n", about, fmt.Sprintf(format, args...))
	}
	mode := "writable"
	if status.Standby {
		mode = "read-only standby"
	}
	show("cluster", "%s, %s", cmp.Or(status.ClusterName, status.Cluster), mode)
	show("conflicts", "%d", status.ConflictCount)
	for _, p := range status.Peers {
		show("peer", "%s, link %s, %s, has confirmed %s", cmp.Or(p.ClusterName, p.Cluster), p.Link, p.State, linkTime(p.Passed))
	}
	for _, l := range status.Links {
		fmt.Fprintln(a.out)
		show("link", "%s, %s, lag %v", l.Name, l.State, linkLag(&l))
		show("source", "%s at %s", cmp.Or(l.Spec.SourceName, l.SourceCluster), strings.Join(l.Addresses, ","))
		show("applied", "up to %s; %s, %d parked", linkTime(l.Applied), display.Plural(int(l.Changes), "change"), l.Parked)
		if l.Spec.Standby {
			show("standby", "%s", standbyText(&l.Spec))
		}
		if l.Spec.All {
			show("collection", "all")
		}
		for _, collection := range l.Spec.Collections {
			show("collection", "%s", linkCollectionText(collection))
		}
		for _, warning := range l.Warnings {
			show("WARNING", "%s", display.Printable(warning))
		}
		if l.Error != "" {
			show("ERROR", "%s", display.Printable(l.Error))
		}
	}
	return nil
}

func standbyText(spec *client.LinkSpec) string {
	switch {
	case spec.Users:
		return "exact, with users"
	case spec.Exact:
		return "exact"
	}
	return "merging"
}

func linkCollectionText(c client.LinkCollection) string {
	parts := append([]string{display.Printable(c.Name)}, c.Rules...)
	if c.Owner != "" {
		parts = append(parts, "owned by "+c.Owner)
	}
	if len(c.Filter) > 0 {
		parts = append(parts, "filter "+string(valueJSON(c.Filter)))
	}
	return strings.Join(parts, ", ")
}

func (a *app) linkParked(ctx context.Context, c *cli.Context, db *client.DB) (err error) {
	if c.Bool("discard") && c.Bool("retry") {
		return exit.Usagef("%s: --discard and --retry are mutually exclusive", c.Command.HelpName)
	}
	if c.Bool("discard") {
		return db.DiscardParked(ctx, c.Args().First())
	}
	var left uint64
	if c.Bool("retry") {
		if left, err = db.RetryParked(ctx, c.Args().First()); err != nil {
			return err
		}
	}
	for p, err := range db.ParkedChanges(ctx, c.Args().First()) {
		if err == nil {
			err = a.line(map[string]any{"transaction": p.Transaction, "collection": p.Collection, "id": idJSON(p.Document), "document": valueJSON(p.Body), "reason": p.Reason})
		}
		if err != nil {
			return err
		}
	}
	if left > 0 {
		return exit.With(exit.Incomplete, fmt.Errorf("still parked: %s", display.Plural(int(left), "change")))
	}
	return nil
}

func (a *app) linkVerify(ctx context.Context, c *cli.Context, db *client.DB) error {
	var compared, changing, different int
	for page, err := range db.VerifyLink(ctx, c.Args().First()) {
		if err != nil {
			return err
		}
		compared, changing, different = compared+int(page.Compared), changing+int(page.Changing), different+len(page.Differences)
		for _, d := range page.Differences {
			if err := a.line(map[string]any{"collection": d.Collection, "id": idJSON(d.Document), "kind": d.Kind}); err != nil {
				return err
			}
		}
	}
	a.say("compared %s: %s", display.Plural(compared, "document"), display.Plural(different, "difference"))
	if changing > 0 {
		a.say("skipped %s that kept changing", display.Plural(changing, "document"))
	}
	if different > 0 {
		return &exit.Said{Code: exit.Fault}
	}
	return nil
}

// checkLinks is a part of idb doctor.
func (k *checkup) checkLinks(ctx context.Context, db *client.DB, collections []client.CollectionInfo) {
	status, err := db.Links(ctx)
	if err != nil {
		if slices.ContainsFunc(collections, func(c client.CollectionInfo) bool { return c.Name == api.LinkRecords }) {
			k.add(ruleSkipped, finding{What: "links were not checked: " + err.Error()})
		}
		return
	}
	for _, l := range status.Links {
		switch {
		case l.State == api.LinkFailing:
			k.add(ruleLinks, finding{fmt.Sprintf("link %s is failing: %s", l.Name, l.Error), "idb link status " + l.Name})
		case l.State == api.LinkPaused:
			k.add(ruleLinks, finding{fmt.Sprintf("link %s is paused", l.Name), "idb link resume " + l.Name})
		case l.State == api.LinkPromoting:
			k.add(ruleLinks, finding{fmt.Sprintf("the promotion that ends link %s was interrupted", l.Name), "idb link promote"})
		case linkLag(&l) >= linkLagWarning:
			k.add(ruleLinks, finding{fmt.Sprintf("link %s is %v behind its source", l.Name, linkLag(&l).Round(time.Second)), "idb link status " + l.Name})
		}
		if l.Parked > 0 {
			k.add(ruleLinks, finding{fmt.Sprintf("link %s has %s", l.Name, display.Plural(int(l.Parked), "parked change")), "idb link parked " + l.Name})
		}
	}
	if status.ConflictCount > 0 {
		k.add(ruleLinks, finding{"the cluster has " + display.Plural(int(status.ConflictCount), "unresolved conflict"), "idb conflict list"})
	}
}
