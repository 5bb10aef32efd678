package cli

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	utf16 "golang.org/x/text/encoding/unicode"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/transfer"
)

func (a *app) documentCommands() []*cli.Command {
	ifVersion := &cli.Uint64Flag{Name: "if-version", Usage: "`N`: write only if the document is at this version"}
	returned := &cli.BoolFlag{Name: "return", Usage: "print the full document after the write"}
	file := &cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "`FILE`: read the JSON from a file (- for standard input)"}
	at := []cli.Flag{
		&cli.Uint64Flag{Name: "version", Usage: "`N`: read this version"},
		atFlag(),
	}
	noBody := &cli.BoolFlag{Name: "no-body", Usage: "print IDs, versions and timestamps only"}
	return []*cli.Command{
		{
			Name: "put", ArgsUsage: "COLLECTION [ID] [DOCUMENT]",
			Usage: "create or replace a document",
			Description: `Writes a JSON document and prints its ID and version. The document comes from the
last argument, --file or standard input. Its ID comes from the ID argument or the
_id field; if neither is given, idb generates one. The metadata fields _version,
_createdAt and _updatedAt are ignored on input.

Write binary data as {"$bytes":"base64"} and dates as {"$date":"RFC 3339"}.

Examples:
  idb put users u17 '{"name":"Ada","langs":["go"]}'
  idb put users '{"_id":"u17","name":"Ada"}'
  idb put users '{"name":"Ada"}'                        # generates an ID
  idb get users u17 | idb put archive u17
  idb put users u17 '{"name":"Ada"}' --if-absent        # exit code 5 if it exists
  idb put users u17 '{"name":"Ada L."}' --if-version 3  # exit code 5 if it changed`,
			Flags: clientFlags(
				file, ifVersion,
				&cli.BoolFlag{Name: "if-absent", Usage: "write only if the document does not exist"},
				&cli.BoolFlag{Name: "if-present", Usage: "write only if the document exists"},
				returned,
			),
			Action: a.put,
		},
		{
			Name: "get", ArgsUsage: "COLLECTION ID...",
			Usage: "read documents by ID",
			Description: `Prints the documents, one per line, in the order of the arguments. Missing documents
are reported on standard error, and the exit code is 4.

Examples:
  idb get users u17
  idb get users u17 u18 u19
  idb get users u17 --version 2
  idb get users u17 --at 10m                    # as of ten minutes ago
  idb get users u17 --at 2026-05-01T12:00:00Z
  idb get users u17 --no-body                   # check existence and version`,
			Flags:  clientFlags(append(at, noBody)...),
			Action: a.get,
		},
		{
			Name: "update", ArgsUsage: "COLLECTION [ID] [OPERATORS]",
			Usage: "update one document, or all documents that match a filter",
			Description: `Applies update operators to a document and prints its new version. The operators are
JSON and come from the last argument, --file or standard input:

  $set $unset $inc $mul $min $max $rename $currentDate
  $push (with $each $position $slice $sort) $addToSet $pull $pullAll $pop $bit

Use dot notation for nested fields ("address.city") and array elements ("tags.0",
"tags.$[]"). The update can also be a pipeline. See docs/updates.md.

With --where FILTER, all matching documents are updated atomically. The update can
then also be a replacement document (see docs/updates.md).

Examples:
  idb update users u17 '{"$set":{"address.city":"London"},"$inc":{"logins":1}}'
  idb update users u17 '{"$push":{"log":{"$each":["in"],"$slice":-10}}}'
  idb update counters hits '{"$inc":{"n":1}}' --upsert  # creates it if missing
  idb update users --where '{"city":"Paris"}' '{"$set":{"country":"FR"}}'`,
			Flags: clientFlags(append(whereFlags(),
				file, ifVersion,
				&cli.BoolFlag{Name: "upsert", Usage: "create the document if it does not exist"},
				&cli.StringFlag{Name: "array-filters", Usage: "`JSON`: filters for $[name] elements, such as [{\"low.grade\":{\"$lt\":50}}]"},
				returned,
			)...),
			Action: a.update,
		},
		{
			Name: "delete", ArgsUsage: "COLLECTION [ID...]",
			Usage: "delete documents",
			Description: `Deletes documents by ID. If one does not exist, the others are still deleted and the
exit code is 4. Earlier versions remain readable for the retention period. With
--where FILTER, all matching documents are deleted atomically.

Examples:
  idb delete users u17
  idb delete users u17 --if-version 3
  idb delete users u17 u18 u19
  idb delete users --where '{"lastSeen":{"$lt":{"$date":"2020-01-01T00:00:00Z"}}}'`,
			Flags:  clientFlags(append(whereFlags(), ifVersion)...),
			Action: a.delete,
		},
		{
			Name: "restore", ArgsUsage: "COLLECTION ID VERSION",
			Usage: "restore an earlier version of a document",
			Description: `Writes an earlier version of a document as its new current version. This also
recovers a deleted document. To restore a backup, see idb backup restore.

Examples:
  idb history users u17
  idb restore users u17 4`,
			Flags:  clientFlags(ifVersion, returned),
			Action: a.restore,
		},
		{
			Name: "history", ArgsUsage: "COLLECTION ID",
			Usage: "list the versions of a document, newest first",
			Description: `Prints the retained versions of a document, newest first, one per line. A deletion
appears as a version with "_deleted":true.

Examples:
  idb history users u17
  idb history users u17 --limit 3 --no-body`,
			Flags:  clientFlags(limitFlag(), noBody, &cli.Uint64Flag{Name: "before", Usage: "`N`: list only versions older than this one"}),
			Action: a.history,
		},
		{
			Name: "scan", ArgsUsage: "COLLECTION",
			Usage: "print documents in ID order",
			Description: `Prints documents in ID order from a consistent snapshot. If --limit ends the scan
early, a cursor is printed on standard error. Pass it to --cursor to continue from
the same snapshot, even after nodes have restarted.

Examples:
  idb scan users
  idb scan cities --prefix NZ/ --limit 10
  idb scan cities --prefix NZ/ --limit 10 --cursor AQ...
  idb scan orders --reverse --limit 5
  idb scan users --at 1h | jq .name`,
			Flags: clientFlags(
				prefixFlag(), limitFlag(),
				&cli.StringFlag{Name: "cursor", Usage: "`CURSOR`: resume from this cursor"},
				&cli.BoolFlag{Name: "reverse", Usage: "scan in descending ID order"},
				atFlag(), noBody,
			),
			Action: a.scan,
		},
		{
			Name: "count", ArgsUsage: "COLLECTION [FILTER]",
			Usage: "count documents",
			Description: `Prints the number of documents. The total for a collection is stored, so reading it
needs no scan. With --prefix or a filter (see idb find), the matching documents are
counted.

Examples:
  idb count cities
  idb count cities --prefix NZ/
  idb count cities '{"region":"Otago"}'`,
			Flags:  clientFlags(append(planFlags(), prefixFlag(), collationFlag(), staleFlag())...),
			Action: a.count,
		},
	}
}

func atFlag() cli.Flag {
	return &cli.StringFlag{Name: "at", Usage: "`TIME`: read as of an RFC 3339 time, or a duration ago (90s, 2h)"}
}

func limitFlag() cli.Flag {
	return &cli.UintFlag{Name: "limit", Usage: "`N`: maximum number of results", DefaultText: "all"}
}

func prefixFlag() cli.Flag {
	return &cli.StringFlag{Name: "prefix", Usage: "`TEXT`: include only IDs with this prefix"}
}

// readTimeOf reads a flag with a time, or how long ago.
func readTimeOf(c *cli.Context, flag string, now time.Time) (t time.Time, set bool, err error) {
	v := c.String(flag)
	if v == "" {
		return t, false, nil
	}
	if ago, err := time.ParseDuration(strings.TrimPrefix(v, "-")); err == nil && ago >= 0 {
		return now.Add(-ago), true, nil
	}
	if t, err := time.Parse(time.RFC3339Nano, v); err == nil {
		return t, true, nil
	}
	return t, false, exit.Usagef("%s: --%s %q: expected a time such as 2026-05-01T12:00:00Z, or a duration ago such as 10m", c.Command.HelpName, flag, v)
}

// longAgo is a flag's time as how long ago, if it is one.
func longAgo(c *cli.Context, flag string) (time.Duration, bool) {
	ago, err := time.ParseDuration(strings.TrimPrefix(c.String(flag), "-"))
	return ago, err == nil
}

// earliestTimestamp stands for all times up to the start of 1970. The timestamp 0 means that a request has none.
const earliestTimestamp client.Timestamp = 1

// timestampAgo returns the timestamp of a duration before the servers' time.
func timestampAgo(db *client.DB, ago time.Duration) client.Timestamp {
	return max(db.Now().Add(-ago), earliestTimestamp)
}

// byServers has "how long ago" count from the servers' time, now that it is
// known: this machine's clock may be another.
func byServers(c *cli.Context, db *client.DB, opts []client.ReadOption) []client.ReadOption {
	if ago, ok := longAgo(c, "at"); ok {
		opts = append(opts, client.AtTimestamp(timestampAgo(db, ago)))
	}
	return opts
}

// input reads the JSON of put and update: the word, the file, or standard
// input. word is empty where it was not given; an empty word is an error, for
// standard input may be for the next command.
func (a *app) input(c *cli.Context, word string) (doc.Raw, error) {
	return a.inputFrom(c, word, c.String("file"))
}

// inputFrom is input for a command that names its file in another way.
func (a *app) inputFrom(c *cli.Context, word, file string) (doc.Raw, error) {
	var text []byte
	var name string
	switch {
	case word != "" && file != "":
		return nil, exit.Usagef("%s: the JSON was given both as an argument and with --file", c.Command.HelpName)
	case word != "" && word != "-":
		text, name = []byte(word), "the JSON"
	case file != "" && file != "-":
		f, err := os.Open(file)
		if err != nil {
			return nil, exit.Refusedf("%s cannot be read: %w", file, exit.Bare(err))
		}
		defer f.Close()
		if text, err = readAll(f); err != nil {
			return nil, exit.Refusedf("%s: %w", file, exit.Bare(err))
		}
		name = file
	default:
		if file == "" && c.Args().Get(c.NArg()-1) == "" {
			return nil, exit.Refusedf("the JSON argument is empty (is a shell variable unset?)")
		}
		if _, isTerminal := display.Terminal(a.In); isTerminal && word == "" && file == "" {
			return nil, exit.Usagef("%s: missing JSON (pass it as the last argument, with --file, or on standard input; usage: %s %s)", c.Command.HelpName, c.Command.HelpName, c.Command.ArgsUsage)
		}
		var err error
		if text, err = readAll(a.In); err != nil {
			return nil, exit.Refusedf("standard input: %w", exit.Bare(err))
		}
		name = "standard input"
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return nil, exit.Refusedf("%s is empty: expected a JSON object", name)
	}
	raw, err := doc.Form2.FromJSON(text)
	if err != nil && !bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) {
		example := `'{"name":"Ada"}'`
		if c.Command.Name == "update" {
			example = `'{"$set":{"name":"Ada"}}'`
		}
		return nil, exit.Refusedf("%s is not a JSON object: it starts with %q (example: %s)", name, firstWord(text), example)
	}
	if err != nil {
		return nil, exit.With(docExit(err), fmt.Errorf("%s: %w", name, err))
	}
	return raw, nil
}

// firstWord is how a text begins, for an error.
func firstWord(text []byte) string {
	text = bytes.TrimSpace(text)
	word := []rune(strings.Fields(string(text[:min(len(text), 256)]))[0])
	return string(word[:min(len(word), 24)])
}

// byteOrderMark is what some editors begin a file of UTF-8 with.
var byteOrderMark = []byte("\xef\xbb\xbf")

// readAll reads one document's text.
func readAll(r io.Reader) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(r, transfer.MaxLineBytes+1))
	if err == nil && len(b) > transfer.MaxLineBytes {
		err = fmt.Errorf("larger than %s", display.Bytes(transfer.MaxLineBytes))
	}
	if err == nil && (bytes.HasPrefix(b, []byte("\xff\xfe")) || bytes.HasPrefix(b, []byte("\xfe\xff"))) { // as PowerShell writes files
		return utf16.UTF16(utf16.LittleEndian, utf16.ExpectBOM).NewDecoder().Bytes(b)
	}
	return bytes.TrimPrefix(b, byteOrderMark), err
}

// conditions are the write options that flags ask for.
func conditions(c *cli.Context) (opts []client.WriteOption, err error) {
	if c.IsSet("if-version") {
		if c.Uint64("if-version") == 0 {
			return nil, exit.Usagef("%s: --if-version 0: versions start at 1 (use --if-absent to require a new document)", c.Command.HelpName)
		}
		opts = append(opts, client.IfVersion(c.Uint64("if-version")))
	}
	if c.Bool("if-absent") && (c.Bool("if-present") || c.IsSet("if-version")) {
		return nil, exit.Usagef("%s: --if-absent cannot be combined with another condition", c.Command.HelpName)
	}
	if c.Bool("if-absent") {
		opts = append(opts, client.IfAbsent())
	}
	if c.Bool("if-present") {
		opts = append(opts, client.IfPresent())
	}
	if c.Bool("return") {
		opts = append(opts, client.ReturnDoc())
	}
	return opts, nil
}

// readID reads an ID as people write it.
func readID(text string) (string, error) {
	if text == "" {
		return "", exit.Refusedf("the ID argument is empty (is a shell variable unset?)")
	}
	id, err := doc.ParseID(text)
	if err != nil {
		return "", exit.With(docExit(err), err)
	}
	return id, nil
}

func readIDs(words []string) (ids []string, err error) {
	ids = make([]string, len(words))
	for i := range words {
		if ids[i], err = readID(words[i]); err != nil {
			return nil, err
		}
	}
	return ids, nil
}

func (a *app) put(c *cli.Context) error {
	words := c.Args().Slice()[1:]
	var id, text string
	if n := len(words); n == 2 || n == 1 && strings.HasPrefix(strings.TrimSpace(words[0]), "{") {
		text, words = words[n-1], words[:n-1]
	}
	opts, err := conditions(c)
	if err == nil && len(words) > 0 {
		id, err = readID(words[0])
	}
	if err != nil {
		return err
	}
	raw, err := a.input(c, text)
	if err != nil {
		return err
	}
	own, _, err := doc.Form2.SplitMeta(raw)
	if err != nil {
		return exit.With(docExit(err), fmt.Errorf("the document: %w", err))
	}
	made := id == "" && own == ""
	switch {
	case made && (c.IsSet("if-version") || c.Bool("if-present")):
		return exit.Usagef("idb put: --if-version and --if-present require an ID (pass it before the document, or as _id)")
	case made:
		id = client.NewID()
	case id == "":
		id = own
	case own != "" && own != id:
		return exit.Refusedf("the document's _id %s does not match the ID argument %s (omit one, or make them equal)", doc.FormatID(own), doc.FormatID(id))
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		do := db.Collection(c.Args().First()).Put
		if made {
			do = db.Collection(c.Args().First()).Insert
		}
		res, err := do(ctx, id, raw, opts...)
		if err != nil {
			return err
		}
		return a.written(id, res)
	})
}

func (a *app) update(c *cli.Context) error {
	if where, err := byWhere(c, "if-version", "return"); where || err != nil {
		if err == nil {
			err = a.updateWhere(c)
		}
		return err
	}
	if c.Args().Len() < 2 {
		return exit.Usagef("%s: ID is missing (usage: %s COLLECTION ID [OPERATORS], or --where FILTER instead of the ID)", c.Command.HelpName, c.Command.HelpName)
	}
	collection := c.Args().Get(0)
	id, err := readID(c.Args().Get(1))
	if err != nil {
		return err
	}
	opts, err := conditions(c)
	if err != nil {
		return err
	}
	filters, err := arrayFilters(c)
	if err != nil {
		return err
	}
	if filters != nil {
		opts = append(opts, client.WithArrayFilters(filters...))
	}
	ops, err := a.input(c, c.Args().Get(2))
	if err != nil {
		return err
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		do := db.Collection(collection).Update
		if c.Bool("upsert") {
			do = db.Collection(collection).Upsert
		}
		res, err := do(ctx, id, ops, opts...)
		if err != nil {
			return err
		}
		return a.written(id, res)
	})
}

func (a *app) restore(c *cli.Context) error {
	collection := c.Args().Get(0)
	id, err := readID(c.Args().Get(1))
	if err != nil {
		return err
	}
	version, err := strconv.ParseUint(c.Args().Get(2), 10, 64)
	if err != nil || version == 0 {
		return exit.Usagef("idb restore: version %q: expected an integer of at least 1 (idb history %s %s lists the versions)", c.Args().Get(2), collection, c.Args().Get(1))
	}
	opts, err := conditions(c)
	if err != nil {
		return err
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		res, err := db.Collection(collection).Restore(ctx, id, version, opts...)
		if err != nil {
			return err
		}
		return a.written(id, res)
	})
}

func (a *app) delete(c *cli.Context) error {
	if where, err := byWhere(c, "if-version"); where || err != nil {
		if err == nil {
			err = a.deleteWhere(c)
		}
		return err
	}
	if c.Args().Len() < 2 {
		return exit.Usagef("%s: ID is missing (usage: %s COLLECTION ID..., or --where FILTER instead of IDs)", c.Command.HelpName, c.Command.HelpName)
	}
	ids, err := readIDs(c.Args().Slice()[1:])
	if err != nil {
		return err
	}
	opts, err := conditions(c)
	if err != nil {
		return err
	}
	if len(ids) > 1 && c.IsSet("if-version") {
		return exit.Usagef("idb delete: --if-version requires exactly one ID")
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		coll := db.Collection(c.Args().First())
		var failed many
		done := false
		for _, id := range ids {
			res, err := coll.Delete(ctx, id, opts...)
			if err != nil {
				if err := failed.add(a, err, len(ids)); err != nil {
					return exit.Partly(err, done)
				}
				continue
			}
			done = true
			if err := a.written(id, res); err != nil {
				return err
			}
		}
		return failed.result(len(ids))
	})
}

// many gathers the failures of a command on several documents.
type many struct{ errs []error }

// add notes a failure of one document. A failure that the next document would
// meet too is answered: the command ends.
func (m *many) add(a *app, err error, of int) error {
	switch exit.Code(err) {
	case exit.NotFound, exit.Conflict, exit.Refused, exit.Limit:
		m.errs = append(m.errs, err)
		if of > 1 {
			a.say("%s", withName(exit.OneLine(err)))
		}
		return nil
	}
	return err
}

// result is the error of the whole: the one failure, or how many there were.
func (m *many) result(of int) error {
	switch {
	case len(m.errs) == 0:
		return nil
	case of == 1:
		return m.errs[0]
	}
	code := exit.Code(m.errs[0])
	for _, err := range m.errs[1:] {
		if exit.Code(err) != code {
			code = exit.Incomplete
		}
	}
	return exit.With(code, fmt.Errorf("%d of %d failed", len(m.errs), of))
}

func (a *app) get(c *cli.Context) error {
	collection := c.Args().First()
	ids, err := readIDs(c.Args().Slice()[1:])
	if err != nil {
		return err
	}
	opts, err := readOptions(c)
	if err != nil {
		return err
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		opts = byServers(c, db, opts)
		var failed many
		for len(ids) > 0 {
			n := min(len(ids), api.MaxItems)
			err := a.getSome(ctx, db.Collection(collection), ids[:n], opts, &failed, c.NArg()-1)
			if err != nil {
				return err
			}
			ids = ids[n:]
		}
		return failed.result(c.NArg() - 1)
	})
}

func readOptions(c *cli.Context) (opts []client.ReadOption, err error) {
	at, set, err := readTimeOf(c, "at", time.Now())
	if err != nil {
		return nil, err
	}
	if set {
		opts = append(opts, client.AtTime(at))
	}
	if c.IsSet("version") {
		if set {
			return nil, exit.Usagef("%s: --version and --at are mutually exclusive", c.Command.HelpName)
		}
		if c.Uint64("version") == 0 {
			return nil, exit.Usagef("%s: --version 0: versions start at 1", c.Command.HelpName)
		}
		opts = append(opts, client.AtVersion(c.Uint64("version")))
	}
	if c.Bool("no-body") {
		opts = append(opts, client.NoBody())
	}
	if c.IsSet("limit") {
		if c.Uint("limit") == 0 {
			return nil, exit.Usagef("%s: --limit 0: must be at least 1", c.Command.HelpName)
		}
		opts = append(opts, client.Limit(int(min(c.Uint("limit"), 1<<31-1))))
	}
	if v := c.String("prefix"); v != "" {
		opts = append(opts, client.Prefix(v))
	}
	if c.Bool("reverse") {
		opts = append(opts, client.Reverse())
	}
	if c.IsSet("before") {
		opts = append(opts, client.Before(c.Uint64("before")))
	}
	if v := c.String("cursor"); v != "" {
		raw, err := base64.RawURLEncoding.DecodeString(v)
		if err != nil {
			return nil, exit.Refusedf("--cursor: invalid cursor (pass the complete cursor that the previous command printed)")
		}
		opts = append(opts, client.FromCursor(raw))
	}
	return opts, nil
}

func (a *app) getSome(ctx context.Context, coll *client.Collection, ids []string, opts []client.ReadOption, failed *many, of int) error {
	if of == 1 { // its error says more than that it is not there
		d, err := coll.Get(ctx, ids[0], opts...)
		if err != nil {
			return err
		}
		return a.print(d)
	}
	docs, err := coll.GetMany(ctx, ids, opts...)
	if err != nil {
		return err
	}
	for i, d := range docs {
		if d == nil {
			missing := exit.With(exit.NotFound, fmt.Errorf("%s/%s: not found", coll.Name(), doc.FormatID(ids[i])))
			if err := failed.add(a, missing, of); err != nil {
				return err
			}
			continue
		}
		if err := a.print(d); err != nil {
			return err
		}
	}
	return nil
}

// print writes a document as one line of JSON.
func (a *app) print(d *client.Document) error {
	b := d.AppendJSON(a.out.AvailableBuffer())
	if d.Deleted {
		b = append(b[:len(b)-1], `,"_deleted":true}`...)
	}
	_, err := a.out.Write(append(b, '\n'))
	return err
}

// written prints what a write did: the document, if it was asked for, or its
// ID, version and times.
func (a *app) written(id string, res client.Result) error {
	if res.Doc != nil {
		return a.print(res.Doc)
	}
	value, err := doc.IDValue(id)
	if err != nil {
		return err
	}
	view := struct {
		ID        json.RawMessage `json:"_id"`
		Version   uint64          `json:"_version"`
		CreatedAt string          `json:"_createdAt,omitempty"`
		UpdatedAt string          `json:"_updatedAt"`
		Created   bool            `json:"created,omitempty"`
	}{ID: doc.Form2.AppendJSON(nil, value), Version: res.Version, UpdatedAt: timeText(res.Timestamp), Created: res.Created}
	if res.CreatedAt != 0 {
		view.CreatedAt = timeText(res.CreatedAt)
	}
	return a.line(view)
}

func (a *app) history(c *cli.Context) error {
	id, err := readID(c.Args().Get(1))
	if err != nil {
		return err
	}
	opts, err := readOptions(c)
	if err != nil {
		return err
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		opts = byServers(c, db, opts)
		for d, err := range db.Collection(c.Args().Get(0)).History(ctx, id, opts...) {
			if err != nil {
				return err
			}
			if err := a.print(d); err != nil {
				return err
			}
		}
		return nil
	})
}

func (a *app) count(c *cli.Context) error {
	opts, err := readOptions(c)
	if err == nil {
		opts, err = appendLevel(opts, c)
	}
	if err != nil {
		return err
	}
	filter, err := filterWord(c, 1)
	if err != nil {
		return err
	}
	collation, err := queryWord(c.String("collation"), "--collation", `'{"locale":"en","strength":1}'`)
	if err != nil {
		return err
	} else if collation != nil && filter != nil {
		opts = append(opts, client.Collation(collation))
	}
	if a.tx != nil {
		return a.countInTx(c, filter, opts)
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		opts = append(byServers(c, db, opts), a.indexOptions(c)...)
		coll := db.Collection(c.Args().First())
		var n uint64
		var err error
		if filter == nil {
			n, err = coll.Count(ctx, opts...)
		} else {
			stop := a.follow(ctx, db)
			n, err = coll.CountWhere(ctx, filter, opts...)
			stop()
		}
		if err != nil {
			return err
		}
		if _, err = fmt.Fprintln(a.out, n); err != nil {
			return err
		}
		return a.tellIndexes(c)
	})
}

func (a *app) scan(c *cli.Context) error {
	opts, err := readOptions(c)
	if err != nil {
		return err
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		opts = byServers(c, db, opts)
		it := db.Collection(c.Args().First()).Iterator(opts...)
		for it.Next(ctx) {
			if err := a.print(it.Document()); err != nil {
				return err
			}
		}
		if err := it.Err(); err != nil {
			return err
		}
		return a.tellCursor(it)
	})
}
