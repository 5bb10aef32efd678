package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/txn/hlc"
)

func (a *app) collectionCommands() []*cli.Command {
	return []*cli.Command{{
		Name:  "collection",
		Usage: "create, alter, list, rename and drop collections",
		Description: `The first write to a collection, or its first index, creates it with default
options. Create it explicitly to set other options.

Examples:
  idb collection create orders --separator / --retention 720h
  idb collection list
  idb collection drop orders`,
		Subcommands: append([]*cli.Command{
			{
				Name: "create", ArgsUsage: "COLLECTION",
				Usage: "create a collection with options",
				Description: `Creates a collection. The separator and the unique constraints cannot be changed
later. The command succeeds if the collection already exists with the same options;
different options are a conflict.

With --separator, the part of the ID before the separator is the shard key, so
acme/order-1 and acme/order-2 are stored in the same partition.

Earlier versions of documents are kept for the cluster's retention period, unless
--retention or --keep-versions is given. A version is removed once neither option
retains it.

--unique adds a unique constraint on one field or on a comma-separated combination,
and can be given up to 8 times. Documents that have none of the fields are exempt;
null counts as a value.

With --insertion-order, queries without a sort return documents in the order of their
insertion. --capped-size also deletes the oldest documents beyond a size.

Examples:
  idb collection create users
  idb collection create accounts --unique email --unique country,phone.number
  idb collection create orders --separator /
  idb collection create ledger --retention forever
  idb collection create drafts --retention 24h --keep-versions 10
  idb collection create log --capped-size 64MiB --capped-documents 100000`,
				Flags: clientFlags(
					&cli.StringSliceFlag{Name: "unique", Usage: "`FIELDS`: add a unique constraint on these fields (repeatable)"},
					&cli.StringFlag{Name: "collation", Usage: "`JSON`: default collation of queries and indexes, such as {\"locale\":\"en\",\"strength\":2}"},
					&cli.StringFlag{Name: "separator", Usage: "`TEXT`: separator that ends the shard key within an ID"},
					&cli.StringFlag{Name: "retention", Usage: "`DURATION`: how long to keep earlier versions, or forever", DefaultText: "from the cluster"},
					&cli.UintFlag{Name: "keep-versions", Usage: "`N`: number of earlier versions to keep regardless of age"},
					insertionOrderFlag(), cappedSizeFlag(), cappedDocumentsFlag(),
				),
				Action: a.collectionCreate,
			},
			{
				Name: "alter", ArgsUsage: "COLLECTION",
				Usage: "change the retention, the order or the cap of a collection",
				Description: `Changes the given options and keeps the others. A longer retention does not bring
back versions that have expired. Insertion order and a cap cannot be removed. A new
cap deletes the oldest documents at once, a lower one at the next write.

Examples:
  idb collection alter drafts --retention 72h --keep-versions 5
  idb collection alter drafts --retention default`,
				Flags: clientFlags(
					&cli.StringFlag{Name: "retention", Usage: "`DURATION`: how long to keep earlier versions, forever, or default"},
					&cli.UintFlag{Name: "keep-versions", Usage: "`N`: number of earlier versions to keep regardless of age"},
					insertionOrderFlag(), cappedSizeFlag(), cappedDocumentsFlag(),
				),
				Action: a.collectionAlter,
			},
			{
				Name:  "list",
				Usage: "list the collections",
				Description: `Lists the collections with their document count, size and options.

Examples:
  idb collection list
  idb collection list -o json | jq -r .name
  idb collection list --dropped`,
				Flags:  clientFlags(outputFlag("table"), &cli.BoolFlag{Name: "dropped", Usage: "list the dropped collections that can be undropped"}),
				Action: a.onDB(a.collectionList),
			},
			{
				Name: "show", ArgsUsage: "COLLECTION",
				Usage: "show the options, document count and size of a collection",
				Description: `Prints the options, creation time, document count and size of a collection as JSON.

Examples:
  idb collection show users`,
				Flags:  clientFlags(),
				Action: a.onDB(a.collectionShow),
			},
			a.revertCommand(),
			{
				Name: "drop", ArgsUsage: "COLLECTION",
				Usage: "drop a collection with its documents and history",
				Description: `Drops a collection with its documents and their history. For its retention time,
idb collection undrop brings it back; idb collection purge frees its space sooner. On a
terminal, you confirm by typing the name, unless --yes is given.

Examples:
  idb collection drop drafts
  idb collection drop drafts --yes`,
				Flags:  clientFlags(&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "skip the confirmation prompt"}),
				Action: a.collectionDrop,
			},
		}, a.renameCommands()...),
	}, a.viewCommand(), a.streamCommand(), a.schemaCommand(), a.policyCommand(), a.referenceCommand()}
}

func (a *app) collectionCreate(c *cli.Context) error {
	opts := client.CollectionOptions{Separator: c.String("separator"), RetentionVersions: uint32(min(c.Uint("keep-versions"), 1<<32-1))}
	for _, fields := range c.StringSlice("unique") {
		opts.Unique = append(opts.Unique, client.Unique{Fields: strings.Split(fields, ",")})
	}
	var err error
	if opts.RetentionSeconds, err = retentionOf(c); err != nil {
		return err
	}
	if opts.CappedBytes, err = cappedSizeOf(c); err != nil {
		return err
	}
	opts.Order, opts.CappedDocuments = orderOf(c), c.Uint64("capped-documents")
	collation, err := queryWord(c.String("collation"), "--collation", `'{"locale":"en","strength":2}'`)
	if err != nil {
		return err
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) (err error) {
		var info client.CollectionInfo
		if collation != nil {
			info, err = db.CreateCollatedCollection(ctx, c.Args().First(), opts, collation)
		} else {
			info, err = db.CreateCollection(ctx, c.Args().First(), opts)
		}
		if err != nil {
			return err
		}
		if opts.Capped() { // the name may have kept a policy
			a.warnOfPolicy(ctx, db, info.Name)
		}
		view := newCollectionView(info)
		view.Collation = display.JSON(collation)
		return a.line(view)
	})
}

// retentionOf returns --retention in seconds; 0 is the cluster's.
func retentionOf(c *cli.Context) (uint64, error) {
	v := c.String("retention")
	switch d, err := time.ParseDuration(v); {
	case v == "" || v == "default":
		return 0, nil
	case v == "forever":
		return client.RetainForever, nil
	case err == nil && d >= time.Second:
		return uint64(d / time.Second), nil
	}
	return 0, exit.Usagef("idb collection %s: --retention %q: expected forever or a duration of at least 1s, such as 720h", c.Command.Name, v)
}

func (a *app) collectionAlter(c *cli.Context) error {
	var changes client.CollectionChanges
	seconds, err := retentionOf(c)
	if err != nil {
		return err
	}
	if c.IsSet("retention") {
		changes.RetentionSeconds = &seconds
	}
	if c.IsSet("keep-versions") {
		changes.RetentionVersions = new(uint32(min(c.Uint("keep-versions"), 1<<32-1)))
	}
	if changes.CappedBytes, err = cappedSizeOf(c); err != nil {
		return err
	}
	if c.IsSet("capped-documents") {
		changes.CappedDocuments = new(c.Uint64("capped-documents"))
	}
	if changes.InsertionOrder = c.Bool("insertion-order"); orderOf(c) == client.OrderByID {
		return exit.Usagef("idb collection alter: a collection keeps its insertion order (copy the documents into another one)")
	}
	if changes == (client.CollectionChanges{}) {
		return exit.Usagef("idb collection alter: give --retention, --keep-versions, --insertion-order, --capped-size or --capped-documents")
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		info, err := db.AlterCollection(ctx, c.Args().First(), changes)
		if err != nil {
			return err
		}
		if info.Options.Capped() {
			a.warnOfPolicy(ctx, db, info.Name)
		}
		return a.line(newCollectionView(info))
	})
}

// collectionView is a collection as JSON.
type collectionView struct {
	Name            string          `json:"name"`
	ID              uint32          `json:"id"`
	Separator       string          `json:"separator,omitempty"`
	Retention       string          `json:"retention,omitempty"` // empty: the cluster's
	KeepVersions    uint32          `json:"keepVersions,omitempty"`
	Unique          []string        `json:"unique,omitempty"`
	Collation       json.RawMessage `json:"collation,omitempty"`
	InsertionOrder  bool            `json:"insertionOrder,omitempty"`
	CappedBytes     uint64          `json:"cappedBytes,omitempty"`
	CappedDocuments uint64          `json:"cappedDocuments,omitempty"`
	Audited         string          `json:"audited,omitempty"`
	CreatedAt       string          `json:"createdAt"`
	Dropping        bool            `json:"dropping,omitempty"`
	Documents       *uint64         `json:"documents,omitempty"`
	DocumentBytes   *uint64         `json:"documentBytes,omitempty"`
}

func newCollectionView(info client.CollectionInfo) collectionView {
	v := collectionView{
		Name: info.Name, ID: info.ID, Separator: info.Options.Separator, KeepVersions: info.Options.RetentionVersions,
		CreatedAt: timeText(hlc.Timestamp(info.CreatedAt)), Dropping: info.Dropping,
		InsertionOrder: info.Options.InsertionOrder(), CappedBytes: info.Options.CappedBytes, CappedDocuments: info.Options.CappedDocuments,
	}
	for _, u := range info.Options.Unique {
		v.Unique = append(v.Unique, u.Name())
	}
	if info.Audited != 0 {
		v.Audited = info.Audited.String()
	}
	if s := info.Options.RetentionSeconds; s != 0 {
		v.Retention = display.Retention(s)
	}
	return v
}

// printList prints one JSON object a line, or the table, as --output says.
func printList[T any](a *app, c *cli.Context, lines []T, t table) error {
	if c.String("output") == "json" {
		return jsonLines(a, lines)
	}
	return a.printTable(t)
}

// line prints v as one line of JSON.
func (a *app) line(v any) error {
	enc := json.NewEncoder(a.out)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// jsonLines prints one JSON object a line.
func jsonLines[T any](a *app, all []T) error {
	for i := range all {
		if err := a.line(&all[i]); err != nil {
			return err
		}
	}
	return nil
}

func (a *app) collectionList(ctx context.Context, c *cli.Context, db *client.DB) error {
	if c.Bool("dropped") {
		return a.listDropped(ctx, c, db)
	}
	infos, err := db.Collections(ctx)
	if err != nil {
		return err
	}
	collations := defaultCollations(ctx, db) // first, because the counts may use up the time
	views := a.sizes(ctx, db, infos)
	for i := range views {
		views[i].Collation = collations[views[i].Name]
	}
	return printList(a, c, views, collectionTable(views))
}

// defaultCollations returns those that the user may see, by collection.
func defaultCollations(ctx context.Context, db *client.DB) map[string]json.RawMessage {
	descriptors, _ := db.Describe(ctx, api.DescribeRequest{Policies: true}) // an older server has none
	collations := map[string]json.RawMessage{}
	for i := range descriptors {
		if p := descriptors[i].Policy(api.PolicyCollation); p != nil {
			collations[descriptors[i].Collection.Name] = display.JSON(client.Raw(p.Body))
		}
	}
	return collations
}

func collectionTable(views []collectionView) table {
	t := table{head: []string{"NAME", "DOCUMENTS", "SIZE", "CREATED (UTC)", "OPTIONS"}, right: map[int]bool{1: true, 2: true}}
	for _, v := range views {
		documents, size := "?", "?"
		if v.Documents != nil {
			documents, size = display.Thousands(int64(*v.Documents)), columnBytes(*v.DocumentBytes)
		}
		t.rows = append(t.rows, []string{v.Name, documents, size, v.CreatedAt[:len("2026-05-01T12:00")], v.optionsText()})
	}
	return t
}

// countPatience is how long the list waits for counts: nodes keep them, so they
// come at once or not at all.
const countPatience = 5 * time.Second

// sizes are the collections with their documents and bytes. Those of a group
// that does not answer are left out, and that is said.
func (a *app) sizes(ctx context.Context, db *client.DB, infos []client.CollectionInfo) []collectionView {
	ctx, cancel := context.WithTimeout(ctx, countPatience)
	defer cancel()
	views, errs := make([]collectionView, len(infos)), make([]error, len(infos))
	var all sync.WaitGroup
	slots := make(chan struct{}, 16)
	for i, info := range infos {
		views[i] = newCollectionView(info)
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			stats, err := db.Collection(info.Name).Stats(ctx)
			if err == nil {
				views[i].Documents, views[i].DocumentBytes = &stats.Documents, &stats.Bytes
			}
			errs[i] = err
		})
	}
	all.Wait()
	missing := 0
	var last error
	for _, err := range errs {
		if err != nil && !errors.Is(err, client.ErrCollectionNotFound) { // that one was dropped since
			missing, last = missing+1, err
		}
	}
	if missing > 0 {
		a.say("could not count the documents of %s: %s", display.Plural(missing, "collection"), exit.OneLine(last))
	}
	return views
}

// optionsText has the options that are not as usual, as create takes them.
func (v collectionView) optionsText() string {
	var out []string
	add := func(flag, value string) {
		if value != "" {
			out = append(out, "--"+flag+" "+value)
		}
	}
	add("separator", v.Separator)
	add("retention", v.Retention)
	if v.KeepVersions > 0 {
		add("keep-versions", fmt.Sprint(v.KeepVersions))
	}
	for _, u := range v.Unique {
		add("unique", u)
	}
	add("collation", string(v.Collation))
	if v.CappedBytes > 0 {
		add("capped-size", fmt.Sprint(v.CappedBytes))
	} else if v.InsertionOrder {
		out = append(out, "--insertion-order")
	}
	if v.CappedDocuments > 0 {
		add("capped-documents", fmt.Sprint(v.CappedDocuments))
	}
	return orDash(strings.Join(out, " "))
}

func orDash(s string) string { return cmp.Or(s, "-") }

func (a *app) collectionShow(ctx context.Context, c *cli.Context, db *client.DB) error {
	info, err := db.DescribeCollection(ctx, c.Args().First())
	if err != nil {
		return err
	}
	v := newCollectionView(info)
	stats, err := db.Collection(info.Name).Stats(ctx)
	if err != nil {
		return err
	}
	v.Documents, v.DocumentBytes = &stats.Documents, &stats.Bytes
	if collation, _ := db.Collection(info.Name).DefaultCollation(ctx); collation != nil { // an older server has none
		v.Collation = display.JSON(collation)
	}
	return a.line(v)
}

func (a *app) collectionDrop(c *cli.Context) error {
	name := c.Args().First()
	if _, asks := display.Terminal(a.answers()); asks && !c.Bool("yes") {
		typed := a.prompt("drop " + name + " with all its documents and history? Type its name to confirm: ")
		if typed != name {
			return exit.Usagef("idb collection drop: %q is not %q; nothing was dropped", typed, name)
		}
	}
	return a.withDB(c, a.reportingConsumers(func(ctx context.Context, db *client.DB) error {
		err := db.DropCollection(ctx, name)
		return a.sayDone(err, "dropped %s", name)
	}))
}

// timeText is a timestamp's time, in UTC to the millisecond.
func timeText(t hlc.Timestamp) string { return t.Time().Format("2006-01-02T15:04:05.000Z") }
