package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/cmd/internal/proof/chaos"
)

// Process is what the command line knows of the process it runs in, so that a
// test can be one.
type Process struct {
	Args    []string // without the program's name
	Environ []string // "NAME=value"
	In      io.Reader
	Out     io.Writer
	Err     io.Writer
	// Dial opens the connections of the Go client and of a live import. Nil means TCP.
	Dial certs.Dialer

	password string    // of IDB_USER, once it is known; a shell's commands have it from the shell
	addrFlag string    // the value of --addr; a shell's commands have it from the shell
	keyboard io.Reader // where a shell's commands, whose In is empty, get answers to their questions

	tx *client.Tx // the shell's open transaction, in which a query runs; nil: none
}

// answers is where somebody may answer a question.
func (p *Process) answers() io.Reader {
	if p.keyboard != nil {
		return p.keyboard
	}
	return p.In
}

// app is one run of the command line.
type app struct {
	Process
	out *bufio.Writer // Out, flushed when the command ends

	uses []client.IndexUse // with --explain
}

// Main runs one command line and answers the exit code. Cancelling ctx is the
// user's Ctrl-C: a node shuts down in order, other commands stop.
func Main(ctx context.Context, p Process) int {
	p.Out, p.Err = display.Filter(p.Out), display.Filter(p.Err)
	a := &app{Process: p, out: bufio.NewWriterSize(p.Out, 64<<10)}
	err := a.run(ctx)
	if flushErr := a.out.Flush(); err == nil && flushErr != nil {
		err = fmt.Errorf("standard output: %w (the command completed, but its output was lost)", exit.Bare(flushErr))
	}
	code := exit.Code(err)
	saidNothing := code != exit.Interrupted || err != nil && err.Error() == context.Canceled.Error()
	if err != nil && ctx.Err() != nil && code != exit.Unknown && code != exit.Incomplete && saidNothing {
		err, code = errInterrupted, exit.Interrupted
	}
	if said := (*exit.Said)(nil); err != nil && !errors.As(err, &said) {
		fmt.Fprintln(p.Err, withName(exit.OneLine(err)))
	}
	return code
}

// withName begins a message with who says it, unless it does already.
func withName(message string) string {
	if strings.HasPrefix(message, "idb ") || strings.HasPrefix(message, "idb: ") {
		return message
	}
	return "idb: " + message
}

var errInterrupted = errors.New("interrupted")

func (a *app) run(ctx context.Context) error {
	root := a.root()
	tree := &cli.Command{Name: "idb", Usage: root.Usage, Description: root.Description, Subcommands: root.Commands, Flags: root.Flags}
	if len(a.Args) > 0 && a.Args[0] == completeCommand {
		return a.complete(ctx, tree, a.Args[1:])
	}
	if ran, err := chaos.Stub(a.Args); ran {
		return err
	}
	if len(a.Args) == 1 && a.Args[0] == "--version" {
		return a.version()
	}
	l, err := arrange(tree, a.Args)
	if err != nil {
		return suggestBackupRestore(l, err)
	}
	switch {
	case l.help || len(l.path) == 0 && len(a.Args) == 0:
		return writeHelp(a.out, l)
	case len(l.cmd.Subcommands) > 0 && l.cmd.Action == nil:
		return exit.Usagef("%s: missing subcommand (see %s --help)", l.name(), l.name())
	}
	if err := checkWords(l); err != nil {
		return suggestBackupRestore(l, err)
	}
	for _, flag := range l.flags {
		if addr, ok := strings.CutPrefix(flag, "--addr="); ok {
			a.addrFlag = addr
		}
	}
	return root.RunContext(ctx, l.argv())
}

// root is the whole tree. urfave/cli parses and dispatches; help, unknown
// words and errors are ours.
func (a *app) root() *cli.App {
	root := &cli.App{
		// A comma is part of what a flag says, as in --unique country,code.
		DisableSliceFlagSeparator: true,
		Name:                      "idb",
		Usage:                     "the ImpossibleDB document database",
		Description: `idb is the server, the administration tool and the command-line client of a sharded,
Raft-replicated document database. To try it:

  idb dev                                  start a local development cluster
  idb put users ada '{"name":"Ada"}'       in another terminal
  idb get users ada

Documents are written to standard output, one JSON object per line. Messages go to
standard error. Run idb COMMAND --help for details and examples.`,
		Writer:         io.Discard,
		ErrWriter:      io.Discard,
		HideHelp:       true,
		HideVersion:    true,
		ExitErrHandler: func(*cli.Context, error) {},
		OnUsageError:   usageError,
		Commands: slices.Concat(
			a.nodeCommands(),
			[]*cli.Command{a.starterCommand()},
			a.clusterCommands(),
			a.documentCommands(),
			a.queryCommands(),
			[]*cli.Command{a.watchCommand()},
			[]*cli.Command{a.consumerCommand(), a.sinkCommand()},
			[]*cli.Command{a.linkCommand(), a.conflictCommand()},
			a.txnCommands(),
			a.collectionCommands(),
			a.indexCommands(),
			a.jobCommands(),
			[]*cli.Command{a.branchCommand(), a.diffCommand()},
			[]*cli.Command{a.migrateCommand()},
			[]*cli.Command{a.pluginCommand(), a.registryCommand()},
			[]*cli.Command{a.importCommand(), a.exportCommand()},
			a.backupCommands(),
			[]*cli.Command{a.privacyCommand(), a.vaultCommand()},
			a.certCommands(),
			a.userCommands(),
			[]*cli.Command{a.keyCommand()},
			a.accessCommands(),
			a.loginCommands(),
			a.auditCommands(),
			a.operateCommands(),
			a.proofCommands(),
			[]*cli.Command{a.askCommand(), a.mcpCommand()},
			a.otherCommands(),
		),
	}
	prepareCommands("idb", root.Commands)
	return root
}

// prepareCommands sets what all commands below the command parent have in common.
func prepareCommands(parent string, cmds []*cli.Command) {
	for _, c := range cmds {
		c.HideHelp = true
		c.OnUsageError = usageError
		c.Aliases = aliases(parent, c.Name)
		prepareCommands(parent+" "+c.Name, c.Subcommands)
	}
}

// usageError words what urfave/cli found: with flags and words checked before,
// that is a value of the wrong form.
func usageError(c *cli.Context, err error, _ bool) error {
	msg := err.Error()
	if rest, ok := strings.CutPrefix(msg, "invalid value "); ok {
		// invalid value "x" for flag -limit: parse error
		value, rest, _ := strings.Cut(rest, " for flag -")
		flag, why, _ := strings.Cut(rest, ": ")
		why = strings.TrimPrefix(why, "parse error")
		if i := strings.LastIndex(why, ": "); i >= 0 {
			why = why[i+2:]
		}
		want := "invalid value"
		for _, f := range c.Command.Flags {
			if slices.Contains(f.Names(), flag) {
				want = wantOf(f)
			}
		}
		if why == "value out of range" {
			want = why
		}
		return exit.Usagef("%s: --%s %s: %s", c.Command.HelpName, flag, value, want)
	}
	return exit.Usagef("%s: %s", c.Command.HelpName, msg)
}

func wantOf(f cli.Flag) string {
	switch f.(type) {
	case *cli.BoolFlag:
		return "expected true or false"
	case *cli.IntFlag, *cli.Int64Flag, *cli.UintFlag, *cli.Uint64Flag:
		return "expected an integer"
	case *cli.DurationFlag:
		return "expected a duration such as 500ms, 10s or 24h"
	}
	return "invalid value"
}

// checkWords compares the number of words with the command's ArgsUsage:
// "COLLECTION ID [DOCUMENT]" is two or three, "ID..." one or more.
func checkWords(l line) error {
	least, most := 0, 0
	var missing string
	for w := range strings.FieldsSeq(l.cmd.ArgsUsage) {
		optional := strings.HasPrefix(w, "[")
		if !optional {
			least++
			if least > len(l.words) && missing == "" {
				missing = strings.TrimRight(w, ",.")
			}
		}
		most++
		if strings.HasSuffix(strings.TrimSuffix(w, "]"), "...") {
			most = 1 << 20
		}
	}
	usage := strings.TrimSpace(l.name() + " " + l.cmd.ArgsUsage)
	switch {
	case missing != "":
		return exit.Usagef("%s: %s is missing (usage: %s)", l.name(), missing, usage)
	case len(l.words) > most:
		return exit.Usagef("%s: unexpected argument %q (usage: %s; quote arguments that contain spaces)", l.name(), l.words[most], usage)
	}
	return nil
}

// getenv is a variable of the process. The last one of a name counts: a shell adds its own.
func (a *app) getenv(name string) string {
	for _, e := range slices.Backward(a.Environ) {
		if n, v, _ := strings.Cut(e, "="); n == name {
			return v
		}
	}
	return ""
}

// say writes a line for eyes.
func (a *app) say(format string, args ...any) {
	fmt.Fprintf(a.Err, format+"\n", args...)
}

// sayDone confirms an action unless it has failed, and returns its error.
func (a *app) sayDone(err error, format string, args ...any) error {
	if err == nil {
		a.say(format, args...)
	}
	return err
}

const defaultTimeout = 15 * time.Second

// clientFlags are the flags of every command that talks to a cluster.
func clientFlags(more ...cli.Flag) []cli.Flag {
	return append(more,
		&cli.StringFlag{Name: "addr", Usage: "`HOST:PORT,...`: one or more cluster nodes (IDB_ADDR)", DefaultText: node.DefaultClientAddr},
		&cli.DurationFlag{Name: "timeout", Usage: "`DURATION`: time limit for the command (IDB_TIMEOUT)", DefaultText: defaultTimeout.String()},
	)
}

// addr is the cluster to talk to.
func (a *app) addr(c *cli.Context) string {
	return cmp.Or(c.String("addr"), a.getenv("IDB_ADDR"), node.DefaultClientAddr)
}

// timeout is how long a command may take; 0 is no bound.
func (a *app) timeout(c *cli.Context, def time.Duration) (time.Duration, error) {
	if c.IsSet("timeout") {
		if d := c.Duration("timeout"); d > 0 {
			return d, nil
		}
		return 0, exit.Usagef("%s: --timeout %v: must be greater than 0", c.Command.HelpName, c.Duration("timeout"))
	}
	if v := a.getenv("IDB_TIMEOUT"); v != "" {
		d, err := time.ParseDuration(v)
		if err != nil || d <= 0 {
			return 0, exit.Usagef("environment: IDB_TIMEOUT %q is not a duration (for example 10s)", v)
		}
		return d, nil
	}
	return def, nil
}

// withDB runs f with a client of the cluster, within the command's timeout.
func (a *app) withDB(c *cli.Context, f func(ctx context.Context, db *client.DB) error) error {
	limit, err := a.timeout(c, defaultTimeout)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context, limit)
	defer cancel()
	db, err := a.dial(ctx, c)
	if err != nil {
		return err
	}
	defer db.Close()
	return a.explain(c, f(ctx, db))
}

// withStream is withDB for what may last: the timeout bounds each request.
func (a *app) withStream(c *cli.Context, f func(ctx context.Context, db *client.DB) error) error {
	limit, err := a.timeout(c, defaultTimeout)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context, limit)
	db, err := a.dial(ctx, c, client.WithTimeout(limit))
	cancel()
	if err != nil {
		return err
	}
	defer db.Close()
	return a.explain(c, f(c.Context, db))
}

// dbAction is a command that checks nothing before it connects.
type dbAction func(context.Context, *cli.Context, *client.DB) error

// onDB runs a command under withDB.
func (a *app) onDB(f dbAction) cli.ActionFunc {
	return func(c *cli.Context) error {
		return a.withDB(c, func(ctx context.Context, db *client.DB) error { return f(ctx, c, db) })
	}
}

// onStream runs a command under withStream.
func (a *app) onStream(f dbAction) cli.ActionFunc {
	return func(c *cli.Context) error {
		return a.withStream(c, func(ctx context.Context, db *client.DB) error { return f(ctx, c, db) })
	}
}

const (
	// clientName is how the command line presents itself to servers.
	clientName = "idb-cli"
	// dialPatience is how long a command without a timeout of its own looks for
	// a first node: somebody is waiting at a prompt.
	dialPatience = 3 * time.Second
)

// dial connects. The caller closes.
func (a *app) dial(ctx context.Context, c *cli.Context, opts ...client.Option) (*client.DB, error) {
	return a.dialTo(ctx, c, a.addr(c), opts...)
}

// secretInAddress matches the credentials that only the SDKs accept. Commands print their address.
var secretInAddress = regexp.MustCompile(`^[^/?@]*:[^/?@]*@|[?&]token=`)

// connect connects with the user and the certificates that the environment names. The caller closes.
func (a *app) connect(ctx context.Context, addr string, opts ...client.Option) (*client.DB, error) {
	if secretInAddress.MatchString(strings.TrimPrefix(addr, "idb://")) {
		return nil, exit.Usagef("a password or token does not belong in an address, where others can see it: " +
			"use password_file or token_file")
	}
	opts = append(opts, a.transport(addr)...)
	user, err := a.login(addr)
	if err != nil {
		return nil, err
	}
	if user != nil {
		opts = append(opts, user)
	}
	// What a tool that traces sets for the programs that it runs.
	if parent := a.getenv("TRACEPARENT"); parent != "" {
		opts = append(opts, client.WithTraceparent(func(context.Context) string { return parent }))
	}
	return a.dialLoggedIn(ctx, addr, opts)
}

// transport returns the connection options that do not depend on the user.
func (a *app) transport(addr string) []client.Option {
	opts := []client.Option{client.WithName(ownName)}
	if a.Dial != nil {
		opts = append(opts, client.WithDialer(a.Dial))
	}
	if f := a.certificates(addr); !f.None() {
		opts = append(opts, client.WithTLS(f))
	}
	return opts
}

// certificates are those that nodes take from the environment too.
func (a *app) certificates(addr string) certs.Files {
	return certs.Files{
		CA:   a.clientSetting(addr, "IDB_TLS_CA"),
		Cert: a.clientSetting(addr, "IDB_TLS_CERT"),
		Key:  a.clientSetting(addr, "IDB_TLS_KEY"),
	}
}

// dialer connects as connect does, to one node.
func (a *app) dialer() (certs.Dialer, error) {
	f := a.certificates(a.addrFlag)
	if f.None() {
		return certs.TCP, nil
	}
	store, err := certs.Open(f)
	if err != nil {
		return nil, exit.Usagef("%w", err)
	}
	return store.Dial(certs.TCP, true), nil
}

func (a *app) dialTo(ctx context.Context, c *cli.Context, addr string, opts ...client.Option) (*client.DB, error) {
	if !c.IsSet("timeout") && a.getenv("IDB_TIMEOUT") == "" {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, dialPatience)
		defer cancel()
	}
	db, err := a.connect(ctx, addr, opts...)
	if err == nil {
		return db, nil
	}
	if exit.Code(err) == exit.Fault { // the address itself: Dial answers a plain error
		return nil, exit.Usagef("%s", strings.TrimPrefix(err.Error(), "client: "))
	}
	switch {
	case exit.Code(err) != exit.Unavailable: // a node has responded, so the address is right
	case c.String("addr") == "" && a.getenv("IDB_ADDR") == "":
		err = fmt.Errorf("%w; set --addr or IDB_ADDR to connect to another cluster, or start a local one with idb dev", err)
	case !strings.Contains(addr, ","):
		err = fmt.Errorf("%w; if the cluster has other nodes, list them in --addr or IDB_ADDR (one reachable node is enough)", err)
	}
	return nil, err
}

func (a *app) version() error {
	_, err := fmt.Fprintf(a.out, "idb %s %s/%s %s commit %s\n", node.Version, runtime.GOOS, runtime.GOARCH, runtime.Version(), cmp.Or(node.Commit, "unknown"))
	return err
}

func (a *app) otherCommands() []*cli.Command {
	return []*cli.Command{
		a.completionCommand(),
		a.shellCommand(),
		{
			Name:  "version",
			Usage: "print the version",
			Description: `Prints the version of idb, the commit it was built from, the platform and the Go
version.

Examples:
  idb version`,
			Action: func(*cli.Context) error { return a.version() },
		},
	}
}
