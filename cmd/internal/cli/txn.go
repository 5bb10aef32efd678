package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

func (a *app) txnList() *cli.Command {
	return &cli.Command{
		Name:  "list",
		Usage: "list active transactions and lock waits",
		Description: `Lists the unfinished transactions known to the leaders of all shard groups:

  open       not yet committing; it may hold locks
  prepared   its participants have voted, and the outcome is not yet decided
  committed  decided, but not yet resolved on all participants

It also lists lock waits: who waits, for which transaction, and for how long. A
transaction that is past its deadline is aborted by the next operation that it
blocks. Single-document operations hold no locks and appear only as waiters.

The list is not a consistent snapshot, because each leader is queried separately.
Groups that do not respond within two seconds are reported, and the exit code is 9.

Examples:
  idb txn list
  idb txn list -o json | jq '.waits[] | {waiter, holder, document}'`,
		Flags: clientFlags(outputFlag("table")),
		Action: a.onDB(func(ctx context.Context, c *cli.Context, db *client.DB) error {
			list, err := db.Transactions(ctx)
			if err != nil {
				return err
			}
			v := newTxnListView(list)
			if c.String("output") == "json" {
				err = a.printJSON(v)
			} else {
				err = v.writeTable(a.out)
			}
			if err != nil {
				return err
			}
			return v.incomplete()
		}),
	}
}

func (a *app) txnShow() *cli.Command {
	return &cli.Command{
		Name: "show", ArgsUsage: "ID",
		Usage: "show the votes, locks and waiters of a transaction",
		Description: `Shows one transaction by the ID from an error message or from idb txn list: its
coordinator partition and outcome, each participant's vote, its locks (up to 1,000
documents per group), its deadline and its waiters.

The outcome of a finished transaction is retained as long as request IDs are, which
is at least a few minutes. The exit code is 4 if the transaction is unknown.

Examples:
  idb txn show 19a3de1230000-5f0c9a1b2c3d
  idb txn show 19a3de1230000-5f0c9a1b2c3d -o json | jq .state`,
		Flags: clientFlags(outputFlag("text")),
		Action: a.onDB(func(ctx context.Context, c *cli.Context, db *client.DB) error {
			id := c.Args().First()
			list, err := db.FindTransaction(ctx, id)
			if err != nil {
				return err
			}
			v := newTxnListView(list)
			if len(list.Txns) == 0 {
				if err := v.incomplete(); err != nil {
					return exit.With(exit.Unavailable, fmt.Errorf("transaction %s was not found, but %w", id, err))
				}
				return exit.With(exit.NotFound, fmt.Errorf("transaction %s was not found: it never started, left no record, or its record has expired", id))
			}
			if c.String("output") == "json" {
				err = a.printJSON(struct {
					*txnView
					Waits   []waitView    `json:"waits"`
					Missing []missingView `json:"missing"`
				}{&v.Transactions[0], v.Waits, v.Missing})
			} else {
				err = v.writeOne(a.out)
			}
			if err != nil {
				return err
			}
			return v.incomplete()
		}),
	}
}

func (a *app) txnAbort() *cli.Command {
	return &cli.Command{
		Name: "abort", ArgsUsage: "ID",
		Usage: "abort an undecided transaction and release its locks",
		Description: `Aborts a transaction unless it is already decided, notifies its participants and
prints the outcome. The client receives ErrTxAborted, and Transact retries it.

The exit code is 0 if the transaction is aborted, 5 if it had already committed (its
remaining locks are resolved), and 4 if it is unknown.

A transaction that holds locks but has not started to commit has no coordinator
partition yet. Its locks are released, but it can still commit.

Examples:
  idb txn list
  idb txn abort 19a3de1230000-5f0c9a1b2c3d`,
		Flags: clientFlags(outputFlag("text")),
		Action: a.onDB(func(ctx context.Context, c *cli.Context, db *client.DB) error {
			reply, err := db.AbortTransaction(ctx, c.Args().First())
			if err != nil {
				return err
			}
			v := newAbortView(reply)
			if reply.State == api.TxnUnknown {
				return exit.With(exit.NotFound, errors.New(v.sentence()))
			}
			err = a.printResult(c, v, v.sentence()+"\n")
			if err == nil && reply.State == api.TxnCommitted {
				err = &exit.Said{Code: exit.Conflict}
			}
			return err
		}),
	}
}

// txnListView is what `idb txn list` shows. It is also its JSON.
type txnListView struct {
	Transactions []txnView     `json:"transactions"`
	Waits        []waitView    `json:"waits"`
	LeftOut      uint32        `json:"leftOut"`
	Missing      []missingView `json:"missing"`
}

type txnView struct {
	ID           string    `json:"id"`
	State        string    `json:"state"`
	Began        string    `json:"began"`
	AgeMillis    int64     `json:"ageMillis"`
	FirstAttempt string    `json:"firstAttempt,omitempty"`
	Client       string    `json:"client,omitempty"` // who has locked documents up front
	Home         *homeView `json:"home"`             // null: not known yet
	Participants uint32    `json:"participants"`
	Reads        uint32    `json:"reads"`
	Writes       uint32    `json:"writes"`
	Locks        uint32    `json:"locks"`
	Deadline     string    `json:"deadline,omitempty"`
	// Left is how long it has until then; below 0 once it is over.
	Left      *int64     `json:"leftMillis,omitempty"`
	Committed string     `json:"committed,omitempty"` // time of its commit
	Timestamp uint64     `json:"timestamp,omitempty"` // the same, exactly
	WaitsFor  []string   `json:"waitsFor"`
	Parts     []partView `json:"parts"`
}

type homeView struct {
	Group     string `json:"group"`
	Partition uint32 `json:"partition"`
}

type partView struct {
	Group     string     `json:"group"`
	Partition uint32     `json:"partition"`
	State     string     `json:"state"`
	Timestamp uint64     `json:"timestamp,omitempty"`
	Reads     uint32     `json:"reads"`
	Writes    uint32     `json:"writes"`
	Locks     uint32     `json:"locks"`
	Documents []heldView `json:"documents,omitempty"`
}

type heldView struct {
	How        string `json:"how"` // write, read, range, lock
	Collection string `json:"collection"`
	ID         string `json:"id,omitempty"` // of a range: its prefix
	From       string `json:"from,omitempty"`
	To         string `json:"to,omitempty"`
	Left       uint64 `json:"leftMillis,omitempty"` // of a lock
}

type waitView struct {
	Waiter     string `json:"waiter,omitempty"` // empty: a single write
	Holder     string `json:"holder"`
	What       string `json:"what"` // write, lock, prepare, decide, commit
	Millis     int64  `json:"millis"`
	Group      string `json:"group"`
	Collection string `json:"collection"`
	Document   string `json:"document"`
}

type missingView struct {
	Group string `json:"group"`
	Error string `json:"error"`
}

var heldNames = map[uint8]string{api.HoldWrite: "write", api.HoldRead: "read", api.HoldRange: "range", api.HoldFront: "lock"}

var waitNames = map[uint8]string{api.WaitWrite: "write", api.WaitLock: "lock", api.WaitPrepare: "prepare", api.WaitDecide: "decide", api.WaitCommit: "commit"}

func groupName(g uint32) string { return placement.GroupID(g).String() }

func newTxnListView(l *client.TransactionList) *txnListView {
	v := &txnListView{Transactions: []txnView{}, Waits: []waitView{}, LeftOut: l.LeftOut, Missing: missingViews(l.Missing)}
	now := hlc.Timestamp(l.Now).Time()
	waits := map[string][]string{}
	for i := range l.Waits {
		w := &l.Waits[i]
		x := waitView{
			Holder: w.For.String(), What: waitNames[w.What], Millis: int64(w.Micros / 1000), Group: groupName(w.Group),
			Collection: w.Collection, Document: doc.FormatID(w.Document),
		}
		if w.ID != (api.RequestID{}) {
			x.Waiter = w.ID.String()
			waits[x.Waiter] = append(waits[x.Waiter], x.Holder)
		}
		v.Waits = append(v.Waits, x)
	}
	for i := range l.Txns {
		x := &l.Txns[i]
		began := hlc.Timestamp(x.ID.Time)
		t := txnView{
			ID: x.ID.String(), State: x.State.String(), Began: timeText(began), AgeMillis: max(now.Sub(began.Time()).Milliseconds(), 0), Client: x.Client,
			Participants: x.Participants, Reads: x.Reads, Writes: x.Writes, Locks: x.Locks, WaitsFor: waits[x.ID.String()], Parts: []partView{},
		}
		if t.WaitsFor == nil {
			t.WaitsFor = []string{}
		}
		if x.Born != 0 && x.Born != x.ID.Time {
			t.FirstAttempt = timeText(hlc.Timestamp(x.Born))
		}
		if x.Home != api.NoPartition {
			t.Home = &homeView{groupName(x.HomeGroup), x.Home}
		}
		if x.Deadline != 0 {
			left := hlc.Timestamp(x.Deadline).Time().Sub(now).Milliseconds()
			t.Deadline, t.Left = timeText(hlc.Timestamp(x.Deadline)), &left
		}
		if x.State == api.TxnCommitted {
			t.Committed, t.Timestamp = timeText(hlc.Timestamp(x.Time)), x.Time
		}
		for j := range x.Parts {
			p := &x.Parts[j]
			pv := partView{Group: groupName(p.Group), Partition: p.Partition, State: p.State.String(), Timestamp: p.Time, Reads: p.Reads, Writes: p.Writes, Locks: p.Locks}
			for k := range p.Documents {
				d := &p.Documents[k]
				pv.Documents = append(pv.Documents, heldView{heldNames[d.How], d.Collection, doc.FormatID(d.ID), doc.FormatID(d.From), doc.FormatID(d.To), d.Expires})
			}
			t.Parts = append(t.Parts, pv)
		}
		v.Transactions = append(v.Transactions, t)
	}
	return v
}

func missingViews(all []api.TxnMissing) []missingView {
	out := []missingView{}
	for _, m := range all {
		out = append(out, missingView{groupName(m.Group), m.Error})
	}
	return out
}

// incomplete is an error if a group did not answer.
func (v *txnListView) incomplete() error {
	if len(v.Missing) == 0 {
		return nil
	}
	groups := commaList(v.Missing, func(m missingView) string { return m.Group })
	return exit.With(exit.Incomplete, fmt.Errorf("%s did not respond, so the list is incomplete", groups))
}

// span is a duration in milliseconds, for eyes.
func span(millis int64) string {
	if millis < 1000 {
		return fmt.Sprintf("%dms", millis)
	}
	if millis < 60_000 {
		return fmt.Sprintf("%.1fs", float64(millis)/1000)
	}
	return upText(uint64(millis / 1000))
}

func (t *txnView) homeText() string {
	if t.Home == nil {
		return "-"
	}
	return fmt.Sprintf("%s partition %d", t.Home.Group, t.Home.Partition)
}

func (t *txnView) deadlineText() string {
	switch {
	case t.Left == nil:
		return "-"
	case *t.Left < 0:
		return span(-*t.Left) + " ago"
	}
	return "in " + span(*t.Left)
}

// holdsText is "2 writes, 1 read".
func holdsText(writes, reads, locks uint32) string {
	var out []string
	for _, x := range []struct {
		n    uint32
		what string
	}{{writes, "write"}, {reads, "read"}, {locks, "lock"}} {
		if x.n > 0 {
			out = append(out, display.Plural(int(x.n), x.what))
		}
	}
	return orDash(strings.Join(out, ", "))
}

// writeTable prints the list for eyes.
func (v *txnListView) writeTable(w io.Writer) error {
	var b strings.Builder
	if len(v.Transactions) == 0 {
		b.WriteString("no active transactions\n")
	} else {
		t := table{head: []string{"ID", "STATE", "AGE", "DEADLINE", "HOLDS"}, right: map[int]bool{2: true}}
		for i := range v.Transactions {
			x := &v.Transactions[i]
			t.rows = append(t.rows, []string{x.ID, x.State, span(x.AgeMillis), x.deadlineText(), holdsText(x.Writes, x.Reads, x.Locks)})
		}
		t.write(&b)
	}
	writeSection(&b, "Waits", v.Waits)
	if v.LeftOut > 0 {
		fmt.Fprintf(&b, "\nand %s more (not listed)\n", display.Thousands(int64(v.LeftOut)))
	}
	writeSection(&b, "Not responding", v.Missing)
	_, err := io.WriteString(w, b.String())
	return err
}

func (w waitView) String() string {
	who := "a single write"
	if w.Waiter != "" {
		who = fmt.Sprintf("%s (%s)", w.Waiter, w.What)
	}
	return fmt.Sprintf("%s has waited %s for %s: %s/%s", who, span(w.Millis), w.Holder, w.Collection, w.Document)
}

func (m missingView) String() string { return m.Group + ": " + m.Error }

// stateText says more of a state than its name.
func (t *txnView) stateText() string {
	switch t.State {
	case "open":
		return "open: not yet committing"
	case "prepared":
		return "prepared: the outcome is not yet decided"
	case "committed":
		return "committed at " + t.Committed + fmt.Sprintf(" (timestamp %d)", t.Timestamp)
	case "resolved":
		return "finished: it holds no locks, and its outcome is not recorded here"
	case "expired":
		return "expired: its record is no longer retained, and it has not committed since"
	}
	return t.State
}

// writeOne prints everything about the first transaction.
func (v *txnListView) writeOne(w io.Writer) error {
	var b strings.Builder
	x := &v.Transactions[0]
	fmt.Fprintf(&b, "transaction %s\n", x.ID)
	row := func(name, value string) { fmt.Fprintf(&b, "  %-14s %s\n", name, value) }
	row("state", x.stateText())
	row("began", fmt.Sprintf("%s, %s ago", x.Began, span(x.AgeMillis)))
	if x.FirstAttempt != "" {
		row("first attempt", x.FirstAttempt)
	}
	if x.Client != "" {
		row("client", x.Client)
	}
	row("coordinator", x.homeText())
	row("deadline", x.deadlineText())
	row("holds", holdsText(x.Writes, x.Reads, x.Locks))
	if len(x.Parts) > 0 {
		b.WriteByte('\n')
		t := table{head: []string{"GROUP", "PARTITION", "STATE", "HOLDS"}, right: map[int]bool{1: true}}
		for i := range x.Parts {
			p := &x.Parts[i]
			t.rows = append(t.rows, []string{p.Group, fmt.Sprint(p.Partition), p.State, holdsText(p.Writes, p.Reads, p.Locks)})
		}
		t.write(&b)
		if n := int(x.Participants) - len(x.Parts); n > 0 {
			fmt.Fprintf(&b, "and %d more\n", n)
		}
	}
	t := table{head: []string{"TYPE", "DOCUMENT", "GROUP", "PARTITION"}, right: map[int]bool{3: true}}
	for i := range x.Parts {
		p := &x.Parts[i]
		for _, d := range p.Documents {
			t.rows = append(t.rows, []string{d.How, d.text(), p.Group, fmt.Sprint(p.Partition)})
		}
	}
	if len(t.rows) > 0 {
		b.WriteByte('\n')
		t.write(&b)
	}
	writeSection(&b, "Waits", v.Waits)
	writeSection(&b, "Not responding", v.Missing)
	_, err := io.WriteString(w, b.String())
	return err
}

func (d *heldView) text() string {
	switch d.How {
	case "range":
		s := d.Collection + "/" + d.ID + "*"
		if d.From != "" {
			s += " from " + d.From
		}
		if d.To != "" {
			s += " to " + d.To
		}
		return s
	case "lock":
		return fmt.Sprintf("%s/%s (%s left)", d.Collection, d.ID, span(int64(d.Left)))
	}
	return d.Collection + "/" + d.ID
}

// abortView is what `idb txn abort` shows.
type abortView struct {
	ID        string        `json:"id"`
	State     string        `json:"state"`
	Already   bool          `json:"already"` // it was decided before
	Timestamp uint64        `json:"timestamp,omitempty"`
	Committed string        `json:"committed,omitempty"`
	Resolved  uint32        `json:"resolved"`
	Unlocked  uint32        `json:"unlocked"`
	Missing   []missingView `json:"missing"`
}

func newAbortView(r *client.AbortReply) *abortView {
	v := &abortView{ID: r.ID.String(), State: r.State.String(), Already: r.Already, Resolved: r.Resolved, Unlocked: r.Unlocked, Missing: missingViews(r.Missing)}
	if r.State == api.TxnCommitted {
		v.Timestamp, v.Committed = r.Time, timeText(hlc.Timestamp(r.Time))
	}
	return v
}

// sentence says what has become of the transaction.
func (v *abortView) sentence() string {
	s := "transaction " + v.ID
	switch v.State {
	case "aborted":
		if v.Already {
			s += " was already aborted"
		} else {
			s += " is aborted"
		}
	case "committed":
		s += " had already committed at " + v.Committed
	case "expired":
		s += " has expired: its record is no longer retained, and it can no longer commit"
	case "open":
		s += " has not started to commit and can still commit"
	case "resolved":
		s += " has finished; its outcome is not recorded here"
	default:
		return s + " was not found: it never started, left no record, or its record has expired"
	}
	var more []string
	if v.Resolved > 0 {
		more = append(more, display.Plural(int(v.Resolved), "partition")+" resolved")
	}
	if v.Unlocked > 0 {
		more = append(more, display.Plural(int(v.Unlocked), "lock")+" released")
	}
	for _, m := range v.Missing {
		more = append(more, m.Group+" did not respond")
	}
	if len(more) > 0 {
		s += ": " + strings.Join(more, ", ")
	}
	return s
}
