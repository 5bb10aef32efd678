package cli

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router"
)

func (a *app) shellCommand() *cli.Command {
	return &cli.Command{
		Name:  "shell",
		Usage: "start an interactive shell",
		Description: `Runs idb commands interactively, without the "idb" prefix. JSON needs no shell
quoting and can span lines. Field names need no quotes, strings can use single
quotes, and trailing commas are allowed. Values can be ObjectId("…"), ISODate("…"),
NumberDecimal("…"), NumberLong("…"), UUID("…") or /regex/i. A date without a zone is
in UTC. Tab completes commands, collections, field names and operators.

  begin, commit, rollback   control a transaction
  \explain COMMAND          show the query plan
  \watch 2s COMMAND         repeat a command until Ctrl-C
  \history COLLECTION ID    list the versions of a document
  exit, quit, \q, Ctrl-D    leave the shell; an open transaction is rolled back

Inside a transaction, use the operations listed by idb txn --help, and the queries
find, count, distinct and aggregate. Queries see the transaction's own writes.

The shell also reads commands from standard input, and then stops at the first
error.

Examples:
  idb shell
  idb> find cities {country: "NZ"} --sort name --limit 3
  idb> aggregate cities [{$sortByCount: "$country"}] -o table`,
		Flags:  clientFlags(),
		Action: a.shell,
	}
}

// shell is a session.
type shell struct {
	app    *app
	addr   string
	screen io.Writer

	tx     *scriptRun // nil: no transaction is open
	db     *client.DB // of the transaction
	fields map[string][]string
}

func (a *app) shell(c *cli.Context) error {
	s := &shell{app: a, addr: a.addr(c), screen: a.Out, fields: map[string][]string{}}
	defer s.end(c.Context)
	if _, ok := display.Terminal(a.In); ok {
		if _, err := a.login(s.addr); err != nil { // commands have no terminal to ask for the password
			return err
		}
		return s.talk(c.Context)
	}
	lines := bufio.NewScanner(a.In)
	lines.Buffer(nil, maxScript)
	mark := string(byteOrderMark) // before the first line, perhaps
	return s.read(func(more bool) (string, error) {
		if lines.Scan() {
			text := strings.TrimPrefix(lines.Text(), mark)
			mark = ""
			return text, nil
		}
		if err := lines.Err(); err != nil {
			return "", err
		}
		return "", io.EOF
	}, func(text string) error { return s.run(c.Context, text) })
}

// read takes commands from lines, and runs each until one fails.
func (s *shell) read(next func(more bool) (string, error), run func(text string) error) error {
	var lines strings.Builder
	begun := "" // stands for these lines when the next one is looked at: there may be a great many
	for {
		line, err := next(lines.Len() > 0)
		if errors.Is(err, io.EOF) && lines.Len() > 0 {
			_, _, err := shellWords(lines.String())
			return err
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		lines.WriteString(line)
		_, _, err = shellWords(begun + line)
		if open := (*openError)(nil); errors.As(err, &open) {
			lines.WriteByte('\n')
			begun = open.begun
			continue
		}
		text := lines.String()
		lines.Reset()
		begun = ""
		switch strings.TrimSuffix(strings.TrimSpace(text), ";") {
		case `\q`, "exit", "quit", "exit()", "quit()":
			return nil
		}
		if err := run(text); err != nil {
			return err
		}
	}
}

// shellWords takes a command apart. JSON objects and arrays are words, made strict JSON, and so
// is what stands between quotes. whole is false if it goes on in the next line.
func shellWords(text string) (words []string, whole bool, err error) {
	for {
		text = strings.TrimLeftFunc(text, unicode.IsSpace)
		if text == "" || text[0] == '#' {
			return words, true, nil
		}
		end := strings.IndexFunc(text, unicode.IsSpace)
		switch text[0] {
		case '{', '[', '"':
			if end, err = jsonEnd(text); err != nil {
				return words, errors.Is(err, errOpenQuote), exit.Refusedf("%w", err)
			}
			word := text[:end]
			if plain := ""; word[0] == '"' {
				if json.Unmarshal([]byte(word), &plain) != nil { // "C:\data" is meant as it stands
					plain = word[1 : end-1]
				}
				word = plain
			} else {
				word = strictJSON(word)
			}
			words = append(words, word)
		case '\'':
			if end = strings.IndexByte(text[1:], '\''); end < 0 {
				return words, false, exit.Refusedf("%w", &openError{"'", "unterminated quote: " + firstLine(text)})
			}
			words = append(words, text[1:1+end])
			end += 2
		default:
			if end < 0 {
				end = len(text)
			}
			words = append(words, strictID(text[:end]))
		}
		text = text[end:]
	}
}

// run runs one command.
func (s *shell) run(ctx context.Context, text string) error {
	words, _, err := shellWords(text)
	if err != nil || len(words) == 0 {
		return err
	}
	if words[0] == "idb" && len(words) > 1 { // pasted from a command line
		words, text = words[1:], strings.TrimPrefix(strings.TrimSpace(text), "idb")
	}
	switch words[0] {
	case "begin":
		return s.begin(ctx)
	case "commit", "rollback":
		return s.decide(ctx, words[0] == "commit")
	case "shell":
		return exit.Usagef("already in the shell")
	case `\explain`:
		words = append(words[1:], "--explain")
	case `\history`:
		words[0] = "history"
	case `\watch`:
		return s.watch(ctx, words[1:])
	}
	if s.tx != nil && !slices.Contains(transactionalCommands, words[0]) {
		return s.operate(ctx, text)
	}
	if words[0] == "idb" {
		words = words[1:]
	}
	return s.command(ctx, words)
}

// transactionalCommands are the commands that work inside a transaction, besides the operations of a script.
var transactionalCommands = []string{"find", "count", "distinct", "aggregate", "help"}

func (s *shell) command(ctx context.Context, words []string) error {
	p := s.app.Process
	p.Args, p.In, p.Out, p.keyboard = words, strings.NewReader(""), s.screen, p.In
	p.Environ = append(p.Environ[:len(p.Environ):len(p.Environ)], "IDB_ADDR="+s.addr)
	if s.tx != nil {
		p.tx = s.tx.tx
	}
	if code := Main(ctx, p); code != 0 {
		return &exit.Said{Code: code}
	}
	return nil
}

func (s *shell) watch(ctx context.Context, words []string) error {
	if len(words) < 2 {
		return exit.Usagef(`\watch: expected a duration and a command, as in \watch 2s count cities`)
	}
	every, err := time.ParseDuration(words[0])
	if err != nil || every <= 0 {
		return exit.Usagef(`\watch %s: expected a duration such as 2s`, words[0])
	}
	for ctx.Err() == nil {
		if err := s.command(ctx, words[1:]); err != nil && ctx.Err() == nil {
			return err
		}
		router.Pause(ctx, every)
	}
	return nil
}

func (s *shell) begin(ctx context.Context) error {
	if s.tx != nil {
		return exit.Usagef("a transaction is already open (use commit or rollback)")
	}
	db, err := s.app.connect(ctx, s.addr)
	if err != nil {
		return err
	}
	s.db, s.tx = db, &scriptRun{tx: db.Begin()}
	return nil
}

// operate runs operations of the open transaction, and prints what they read.
func (s *shell) operate(ctx context.Context, text string) error {
	ops, err := (&scriptReader{rest: text, line: 1, counted: true, relaxed: true}).parse()
	if err != nil {
		return err
	}
	for i := range ops {
		if err := s.tx.do(ctx, &ops[i]); err != nil {
			return err
		}
		for _, d := range s.tx.results[len(s.tx.results)-1].Documents {
			if d != nil {
				fmt.Fprintln(s.screen, d)
			}
		}
		s.tx.results, s.tx.bytes = nil, 0
	}
	return nil
}

func (s *shell) decide(ctx context.Context, commit bool) error {
	if s.tx == nil {
		return exit.Usagef("no transaction is open (use begin)")
	}
	tx := s.tx.tx
	s.tx = nil
	defer s.db.Close()
	if !commit {
		tx.Rollback(ctx)
		return nil
	}
	_, err := tx.Commit(ctx)
	return err
}

func (s *shell) end(ctx context.Context) {
	if s.tx != nil {
		_ = s.decide(context.WithoutCancel(ctx), false) // a rollback does not fail
	}
}

// talk reads from a terminal.
func (s *shell) talk(ctx context.Context) error {
	in, ok := s.app.In.(*os.File)
	if !ok {
		return errors.New("standard input is not a terminal")
	}
	// Ctrl-C ends a command, not the shell.
	signal.Ignore(os.Interrupt)
	t := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{&keys{in}, display.Unfiltered(s.app.Out)}, "")
	kept := s.app.keptLines()
	t.History = kept
	t.AutoCompleteCallback = func(line string, pos int, key rune) (string, int, bool) {
		if key != '\t' {
			return "", 0, false
		}
		return s.complete(ctx, t, line, pos)
	}
	fmt.Fprintf(s.app.Out, "idb at %s. Type help to list the commands, or exit to leave.\n", s.addr)
	return s.read(func(more bool) (string, error) {
		switch {
		case more:
			t.SetPrompt("  ... ")
		case s.tx != nil:
			t.SetPrompt("idb (transaction)> ")
		default:
			t.SetPrompt("idb> ")
		}
		if columns, ok := display.Terminal(in); ok {
			_ = t.SetSize(columns, 24) // only the width counts
		}
		old, err := term.MakeRaw(int(in.Fd()))
		if err != nil {
			return "", err
		}
		defer func() { _ = term.Restore(int(in.Fd()), old) }()
		return t.ReadLine()
	}, func(text string) error {
		kept.save()
		ctx, stop := signal.NotifyContext(ctx, os.Interrupt)
		defer func() {
			stop()
			signal.Ignore(os.Interrupt)
		}()
		begun := time.Now()
		err := s.run(ctx, text)
		if said := (*exit.Said)(nil); err != nil && !errors.As(err, &said) {
			fmt.Fprintln(s.app.Err, withName(exit.OneLine(err)))
		}
		if took := time.Since(begun); err == nil && strings.TrimSpace(text) != "" {
			s.app.say("(%s)", took.Round(100*time.Microsecond))
		}
		return nil
	})
}

// keys are what a terminal in raw mode gives. Ctrl-C empties the line, as in other shells.
type keys struct{ io.Reader }

func (k *keys) Read(p []byte) (int, error) {
	n, err := k.Reader.Read(p)
	for i, b := range p[:n] {
		if b == 3 {
			p[i] = 21 // Ctrl-U
		}
	}
	return n, err
}

// complete goes on with the word before the cursor. If there are several ways, it lists them.
func (s *shell) complete(ctx context.Context, screen io.Writer, line string, pos int) (string, int, bool) {
	before := line[:pos]
	part, all := s.candidates(ctx, before)
	var fit []string
	for _, c := range all {
		if strings.HasPrefix(c, part) && display.Escape(c) == c { // the line editor writes to the terminal itself
			fit = append(fit, c)
		}
	}
	if len(fit) == 0 {
		return "", 0, false
	}
	common := fit[0]
	for _, c := range fit[1:] {
		for !strings.HasPrefix(c, common) {
			common = common[:len(common)-1]
		}
	}
	if len(fit) > 1 && common == part {
		fmt.Fprintln(screen, strings.Join(fit, "  "))
	}
	before = before[:len(before)-len(part)] + common
	return before + line[pos:], len(before), true
}

// jsonNames are operators that are completed beside the fields of documents.
var jsonNames = strings.Fields(`$eq $ne $gt $gte $lt $lte $in $nin $exists $regex $and $or $nor $not $elemMatch $all $size $type $expr
	$match $group $sort $limit $skip $project $set $unset $unwind $lookup $count $sortByCount $facet $bucket $replaceWith $unionWith $setWindowFields
	$sum $avg $min $max $first $last $push $addToSet $inc $pull $currentDate`)

// candidates are the words that may stand where a text ends, and what is there of one.
func (s *shell) candidates(ctx context.Context, text string) (part string, all []string) {
	words, _, err := shellWords(text)
	if err != nil { // within JSON
		part = text[strings.LastIndexAny(text, "\"{[,: \n")+1:]
		if len(words) > 1 {
			all = append(all, s.fieldsOf(ctx, words[1])...)
		}
		return part, append(all, jsonNames...)
	}
	if text == "" || unicode.IsSpace(rune(text[len(text)-1])) {
		words = append(words, "")
	}
	part = words[len(words)-1]
	var out bytes.Buffer
	p := s.app.Process
	p.Args, p.Out, p.Err = append([]string{completeCommand, "--"}, words...), &out, io.Discard
	p.Environ = append(p.Environ[:len(p.Environ):len(p.Environ)], "IDB_ADDR="+s.addr)
	Main(ctx, p)
	for line := range strings.Lines(out.String()) {
		name, _, _ := strings.Cut(strings.TrimRight(line, "\n"), "\t")
		all = append(all, name)
	}
	return part, all
}

// fieldsOf are the names of fields that some documents of a collection have.
func (s *shell) fieldsOf(ctx context.Context, collection string) []string {
	if names, ok := s.fields[collection]; ok {
		return names
	}
	ctx, cancel := context.WithTimeout(ctx, completionPatience)
	defer cancel()
	db, err := s.app.connect(ctx, s.addr)
	if err != nil {
		return nil
	}
	defer db.Close()
	names, seen := []string{}, map[string]bool{}
	for d, err := range db.Collection(collection).Find(ctx, nil, client.Limit(30), client.Snapshot()) {
		if err != nil {
			return nil
		}
		for it := d.Body().Iter(); it.Next(); {
			if name := string(it.Key()); !seen[name] {
				seen[name] = true
				names = append(names, name)
			}
		}
	}
	s.fields[collection] = names
	return names
}
