package compliance

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/cmd/internal/oversight"
	"github.com/impossibledb/idb/txn/hlc"
)

// maxUses bounds the rows of Activity. The other lists come from the placement group's log, which is small.
const maxUses = 50_000

// Activity counts logins, denied requests, reads and writes.
type Activity struct {
	Section
	Uses []Use `json:"uses,omitempty"`
}

// Use is a repeated operation. Its Span goes from the first time to the last.
type Use struct {
	Operation
	Count uint64 `json:"count"`
	Span
}

// Operation is an audit record without its document ID, which can be personal data.
type Operation struct {
	User       string `json:"user,omitempty"`
	Address    string `json:"address,omitempty"`
	Protocol   string `json:"protocol,omitempty"` // empty: the cluster itself
	Kind       string `json:"kind"`
	Action     string `json:"action"`
	Collection string `json:"collection,omitempty"`
	Outcome    string `json:"outcome"`
}

// Event is one administrative operation.
type Event struct {
	At time.Time `json:"at"`
	Operation
	Detail string `json:"detail,omitempty"`
}

// Changes lists the administrative operations, including rejected ones.
type Changes struct {
	Section
	Permissions   []Event `json:"permissions,omitempty"`
	Configuration []Event `json:"configuration,omitempty"`
}

// Erasures lists the completed runs of idb privacy erase.
type Erasures struct {
	Section
	Events []Event `json:"events,omitempty"`
}

// Integrity is the result of verifying all retained records, also those outside the period.
type Integrity struct {
	Section
	Broken bool    `json:"broken"`
	Chains []Chain `json:"chains,omitempty"`
}

// Chain is the hash chain of one group. It has the records after the number After, up to Last.
type Chain struct {
	Name      string   `json:"name"`
	Records   uint64   `json:"records"`
	After     uint64   `json:"after"`
	AfterHash string   `json:"afterHash"`
	Last      uint64   `json:"last"`
	LastHash  string   `json:"lastHash"`
	Faults    []string `json:"faults,omitempty"`
}

// These match the operations that change who can access what.
var (
	permissionAction = regexp.MustCompile(`\b(users?|roles?|password|rights|provider|key|certificate|(de)?provision group)$`)
	policyChange     = regexp.MustCompile(` policy access$| access policy$`)
)

// published matches the rename of a temporary collection, into which $out or a branch has written.
var published = regexp.MustCompile(`(` + regexp.QuoteMeta(api.TemporaryPrefix) + `\S+) to ([^,]+)`)

// logReader distributes audit records to the sections of a report.
type logReader struct {
	*Report
	uses     map[Operation]*Use
	omitted  uint64            // operations beyond maxUses
	lost     uint64            // events that a node did not record
	targets  map[string]string // the final names of temporary collections
	switches []during[bool]    // changes of the setting AuditAll; only From is set
	oldest   time.Time         // of the chain being read
}

func (r *Report) readLog(ctx context.Context, db Cluster, topology *client.Topology) error {
	chains, _, err := oversight.Chains(ctx, db)
	if err != nil {
		return err
	}
	l := &logReader{Report: r, uses: map[Operation]*Use{}, targets: map[string]string{}}
	for _, chain := range chains {
		err := l.read(ctx, chain)
		if e, ok := errors.AsType[*client.Error](err); ok && e.Code == api.CodeNotAllowed {
			for _, s := range append(l.sectionsOf(chain), &l.Integrity.Section) {
				s.cannotRead("The audit log", err)
			}
			return nil
		}
		if err != nil {
			l.Integrity.cannotRead(fmt.Sprintf("The audit log of %s", chain), err)
			l.missing(chain, "could not be read")
		}
	}
	for _, use := range l.uses {
		r.Activity.Uses = append(r.Activity.Uses, *use)
	}
	slices.SortFunc(r.Activity.Uses, func(a, b Use) int {
		return cmp.Or(cmp.Compare(a.User, b.User), cmp.Compare(a.Collection, b.Collection), a.From.Compare(b.From),
			cmp.Compare(a.Action, b.Action), cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Outcome, b.Outcome))
	})
	if l.omitted > 0 {
		r.Activity.cannotRead(fmt.Sprintf("%d operations", l.omitted), fmt.Sprintf("the table is limited to %d rows (choose a shorter period)", maxUses))
	}
	if l.lost > 0 {
		r.Activity.gap("%d logins or denied requests were not recorded, because too many different ones arrived within a minute.", l.lost)
	}
	l.reportUnaudited(topology)
	return nil
}

func (l *logReader) read(ctx context.Context, chain oversight.Chain) error {
	l.oldest = l.Created
	verified, err := chain.Verify(ctx, l.add)
	if _, rejected := errors.AsType[*client.Error](err); rejected || ctx.Err() != nil {
		return err
	}
	c := Chain{
		Name: verified.Name, Records: verified.Records, After: verified.After.Number, Last: verified.End.Number,
		AfterHash: hex.EncodeToString(verified.After.Hash[:]), LastHash: hex.EncodeToString(verified.End.Hash[:]),
	}
	if err != nil { // a record cannot be decoded
		c.Faults = append(c.Faults, err.Error())
	}
	for _, f := range verified.Faults {
		c.Faults = append(c.Faults, f.String())
	}
	l.Integrity.Chains = append(l.Integrity.Chains, c)
	if len(c.Faults) > 0 {
		l.Integrity.Broken = true
		l.missing(chain, "is damaged")
	}
	if c.After > 0 && l.oldest.After(l.Period.From) {
		l.missing(chain, "has no records before "+timeText(l.oldest)+", because its retention limits removed them")
	}
	return nil
}

// sectionsOf returns the sections that are based on a chain.
func (l *logReader) sectionsOf(chain oversight.Chain) []*Section {
	if chain.Group == 0 {
		return []*Section{&l.Activity.Section, &l.Changes.Section, &l.Erasures.Section}
	}
	return []*Section{&l.Activity.Section}
}

func (l *logReader) missing(chain oversight.Chain, why string) {
	for _, s := range l.sectionsOf(chain) {
		s.gap("The audit log of %s %s.", chain, why)
	}
}

func (l *logReader) add(r *audit.Record) {
	at := hlc.Timestamp(r.Time).Time()
	if at.Before(l.oldest) {
		l.oldest = at
	}
	if r.Kind == audit.Admin && r.Code == api.CodeOK {
		l.follow(r, at)
	}
	if !l.Period.contains(at) {
		return
	}
	op := Operation{r.By.User(), r.By.Address(), r.By.Protocol(), r.Kind.String(), r.Action, r.Collection, "done"}
	if r.Code != api.CodeOK {
		op.Outcome = r.Code.String()
	}
	event := Event{at, op, r.Detail}
	switch {
	case r.Kind == audit.Log:
		l.lost += max(r.Times, 1)
	case r.Kind != audit.Admin:
		op.Collection = cmp.Or(l.targets[op.Collection], op.Collection)
		l.count(op, at, max(r.Times, 1))
	case r.Action == "erase":
		l.Erasures.Events = append(l.Erasures.Events, event)
	case permissionAction.MatchString(r.Action), policyChange.MatchString(r.Action + " " + r.Detail):
		l.Changes.Permissions = append(l.Changes.Permissions, event)
	default:
		l.Changes.Configuration = append(l.Changes.Configuration, event)
	}
}

// follow notes the changes that affect the report even if they are outside its period.
func (l *logReader) follow(r *audit.Record, at time.Time) {
	switch {
	case r.Action == audit.ActionAuditAll:
		l.switches = append(l.switches, during[bool]{r.Detail == api.AuditAllOn.String(), Span{From: at}})
	case r.Action == "rename collection":
		for _, names := range published.FindAllStringSubmatch(r.Detail, -1) {
			l.targets[names[1]] = names[2]
		}
	case r.Action == "raise the cluster level" && r.Detail == "4" && at.After(l.Period.From):
		l.Access.gap("The cluster kept no history of permissions before its upgrade at %s. Those of that time are shown for the earlier part of the period.", timeText(at))
	}
}

func (l *logReader) count(op Operation, at time.Time, times uint64) {
	use := l.uses[op]
	if use == nil {
		if len(l.uses) >= maxUses {
			l.omitted += times
			return
		}
		for _, s := range []*string{&op.User, &op.Address, &op.Protocol, &op.Action, &op.Collection} {
			*s = strings.Clone(*s) // otherwise it would retain a page of the log
		}
		use = &Use{Operation: op, Span: Span{at, at}}
		l.uses[op] = use
	}
	use.Count += times
	if at.Before(use.From) {
		use.From = at
	} else if at.After(use.Until) {
		use.Until = at
	}
}

// reportUnaudited names the parts of the period in which the setting AuditAll was off.
func (l *logReader) reportUnaudited(topology *client.Topology) {
	var audited []Span
	on, until := topology.Settings.AuditAll == api.AuditAllOn, l.Created
	for _, s := range slices.Backward(l.switches) {
		if s.value {
			audited = append(audited, Span{s.From, until})
		}
		on, until = !s.value, s.From
	}
	if on {
		audited = append(audited, Span{l.Period.From, until})
	}
	for _, s := range uncovered(l.Period, audited) {
		l.Activity.gap("From %s until %s, not all operations were audited (idb cluster settings --audit-all). Reads and writes were recorded only for collections that were audited individually.",
			timeText(s.From), timeText(s.Until))
	}
}
