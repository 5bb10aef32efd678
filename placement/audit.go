package placement

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
)

// The placement group's hash chain of audit records (client/audit) has logins, denied requests and administration. A
// command with a principal (Command.By) is recorded with its outcome, in the entry that applies it. Logins and denied
// requests arrive in Record commands. The chain is part of the snapshot, but not of the state that watchers receive.

// Record appends audit records of one node. A repeated batch has no effect.
type Record struct {
	Node    NodeID
	Batch   uint64 // larger than that of the node's previous batch
	Records []audit.Record
}

// SetAudit sets which operations on a collection are audited. It is applied at most once per Request.
type SetAudit struct {
	Request    api.RequestID
	Collection string
	Audit      api.Audited
}

func (c *SetAudit) apply(s *State) *Result {
	if c.Audit == 0 {
		if r := s.unprotect(c.Collection, func(kept *Collection) { kept.Audit = AuditOf{} }); r != nil {
			return r
		}
	}
	old, rejection := s.collection(c.Collection)
	switch {
	case rejection != nil:
		return rejection
	case s.Level < Level2:
		return reject(api.CodeUnavailable, "%s: there is no audit log while some nodes run an older version (upgrade them, then retry)", c.Collection)
	case c.Audit&^(api.AuditReads|api.AuditWrites) != 0:
		return reject(api.CodeUnsupported, "%s: this cluster does not know what to record for %d (upgrade it)", c.Collection, c.Audit)
	case s.Settings.Audits(old.Name) && (c.Audit == 0 || old.Audit.Own()&^c.Audit != 0):
		return reject(api.CodeBadRequest, "%s: auditing cannot be lowered while the cluster audits all operations (idb cluster settings --audit-all=false)", c.Collection)
	}
	if old.Audit.Own() == c.Audit {
		return &Result{Collection: old.Info()}
	}
	changed := s.alter(old)
	changed.Audit, changed.IndexesAt, changed.Unheard = s.auditOf(old, c.Audit), s.Catalog, s.groupIDs()
	if c.Audit&api.AuditWrites&^old.Audit.Audited != 0 { // writes that were routed earlier may lack their principal
		s.Epoch++
		changed.Epoch = s.Epoch
	}
	return s.put(changed)
}

// auditName returns the collection's name if groups must audit its writes, and otherwise "".
func (c *Collection) auditName() string {
	if c.Audit.Audited&api.AuditWrites == 0 {
		return ""
	}
	return c.Name
}

// Audits reports whether some collection is audited, or all new ones will be.
func (v *View) Audits() bool { return v.audits }

// maxAuditBytes bounds the chain, because all members have it in memory and in their snapshots.
const maxAuditBytes = 16 << 20

// auditLog is the chain of audit records.
type auditLog struct {
	kept, head audit.Head // the last record that was removed, and the newest one
	list       [][]byte   // the records in their stored form
	bytes      uint64
	batches    []nodeBatch // the last Record of each node, in the order of their names
	// markers give the age of records in elapsed time, because timestamps can jump by years. They are in order, and
	// the last one has the total elapsed time.
	markers []auditTimeMarker
}

// auditTimeMarker has the number of the last record after a number of elapsed seconds.
type auditTimeMarker struct{ elapsed, last uint64 }

// AgeAudit advances the elapsed time of the audit log, in seconds, and removes the records that are older than the
// settings allow. The leader measures the time (Service.AgeAudit).
type AgeAudit struct{ Elapsed uint64 }

func (*AgeAudit) traits() traits {
	return traits{kind: kindAgeAudit, version: accessVersion, level: Level1}
}

// apply is not reached, because Machine.step applies the command to the audit log.
func (*AgeAudit) apply(*State) *Result { return rejectEmpty() }

func (c *AgeAudit) fields(f *codec) { number(f, &c.Elapsed) }

// maxAuditMarkers bounds the time markers. The leader adds one per sixteenth of the maximum age, and at least one per
// hour.
const maxAuditMarkers = 64

// auditMarkersPerAge is how many markers within the maximum age are retained, from Level5 on. A new marker replaces
// the last one if that is closer to its predecessor. Otherwise hourly markers would be evicted before they expire.
const auditMarkersPerAge = 32

type nodeBatch struct {
	node  NodeID
	batch uint64
}

// addBatch appends the records of a batch, unless it was appended before.
func (l *auditLog) addBatch(c *Record, s *api.Settings) {
	i, found := slices.BinarySearchFunc(l.batches, c.Node, func(b nodeBatch, n NodeID) int { return strings.Compare(string(b.node), string(n)) })
	switch {
	case !found:
		l.batches = slices.Insert(slices.Clone(l.batches), i, nodeBatch{c.Node, c.Batch})
	case l.batches[i].batch >= c.Batch:
		return
	default:
		l.batches[i].batch = c.Batch
	}
	for i := range c.Records {
		l.add(&c.Records[i], s)
	}
}

// add appends a record, and removes the oldest ones if there are too many bytes.
func (l *auditLog) add(r *audit.Record, s *api.Settings) {
	stored := l.head.Append(nil, r)
	l.list = append(l.list, stored)
	l.bytes += uint64(len(stored))
	for most, _ := s.AuditLimits(); len(l.list) > 1 && l.bytes > min(most, maxAuditBytes) && l.removeFirst(); {
	}
}

func (l *auditLog) removeFirst() bool {
	old, _, err := audit.ReadStored(l.list[0])
	if err != nil {
		return false // cannot happen: the record was encoded here
	}
	l.kept = old.Head()
	l.bytes -= uint64(len(l.list[0]))
	l.list[0] = nil
	l.list = l.list[1:]
	return true
}

// expire adds a time marker, and removes the records that have reached the maximum age. A late command from a deposed
// leader has no effect.
func (l *auditLog) expire(c *AgeAudit, s *State) {
	if c.Elapsed <= l.elapsed() {
		return
	}
	_, age := s.Settings.AuditLimits()
	markers := slices.Clone(l.markers)
	if n := len(markers); s.Level >= Level5 && n >= 2 {
		gap := markers[n-1].elapsed - markers[n-2].elapsed
		if gap < uint64(age/time.Second)/auditMarkersPerAge {
			markers = markers[:n-1]
		}
	}
	markers = append(markers, auditTimeMarker{c.Elapsed, l.head.Number})
	past := 0 // markers that have reached the maximum age
	for past < len(markers) && markers[past].elapsed+uint64(age/time.Second) <= c.Elapsed {
		past++
	}
	if past > 0 {
		for len(l.list) > 0 && l.kept.Number < markers[past-1].last && l.removeFirst() {
		}
	}
	l.markers = markers[max(past, len(markers)-maxAuditMarkers):]
}

func (l *auditLog) elapsed() uint64 {
	if len(l.markers) == 0 {
		return 0
	}
	return l.markers[len(l.markers)-1].elapsed
}

// auditAge returns the elapsed time of the last marker, and whether the audit log has records.
func (m *Machine) auditAge() (elapsed uint64, hasRecords bool) {
	m.applying.Lock()
	defer m.applying.Unlock()
	return m.audit.elapsed(), len(m.audit.list) > 0
}

// AgeAudit periodically proposes the AgeAudit command, until ctx ends. leads reports whether this node leads the
// placement group. Every member measures the time since the last marker, so that a new leader can continue. Time
// during which all members were down is not counted, so records are then retained longer.
func (s *Service) AgeAudit(ctx context.Context, leads func() bool) {
	known, since := uint64(0), time.Now()
	for {
		_, age := s.View().Settings.AuditLimits()
		every := min(max(age/16, time.Second), time.Hour)
		select {
		case <-time.After(min(every, time.Minute)):
		case <-ctx.Done():
			return
		}
		m := s.machine.Load()
		if m == nil {
			continue // not a member
		}
		elapsed, hasRecords := m.auditAge()
		if elapsed != known {
			known, since = elapsed, time.Now()
		}
		if passed := time.Since(since); hasRecords && passed >= every && leads() {
			// A failed proposal is retried at the next tick.
			_, _ = s.Propose(ctx, Command{AgeAudit: &AgeAudit{elapsed + uint64(passed/time.Second)}})
		}
	}
}

// actionOther is recorded for a command without a description.
const actionOther = "change the catalog"

// fromLevel3 describes a command that has no description of its own in the records of earlier levels.
func fromLevel3(s *State, action, detail string) (string, string, string) {
	if s.Level < Level3 {
		return actionOther, "", ""
	}
	return action, "", detail
}

// record appends the audit record of a command that has a principal.
func (m *Machine) record(s *State, c *Command, r *Result) {
	if c.By == "" || s.Level < Level2 || r.Code == api.CodeUnavailable {
		return
	}
	if c.DropAll != nil {
		m.recordDrops(s, c, r)
		return
	}
	rec := audit.Record{Time: c.At, Kind: audit.Admin, By: c.By, Code: r.Code, Action: actionOther}
	if op, ok := c.operation().(describer); ok {
		rec.Action, rec.Collection, rec.Detail = op.describe(s)
	}
	rec.Collection, rec.Detail = audit.Clean(rec.Collection, api.MaxCollectionBytes), audit.Clean(rec.Detail, 1000)
	m.audit.add(&rec, &s.Settings)
}

func (c *SetAccess) describeFirst(s *State) (action, collection, detail string) {
	switch c.Change {
	case api.AccessCreateUser:
		return "create user", "", fmt.Sprint(c.User.Name, ", roles ", c.User.Roles)
	case api.AccessSetPassword:
		return "change password", "", c.User.Name
	case api.AccessSetRoles:
		return "change roles", "", fmt.Sprint(c.User.Name, ", roles ", c.User.Roles)
	case api.AccessDropUser:
		return "drop user", "", c.User.Name
	case api.AccessDropRole:
		return "drop role", "", c.Role.Name
	case api.AccessSetRole:
		for _, g := range c.Role.Grants {
			detail += fmt.Sprintf(", %s on %s", s.namedPermissions(g.Rights), g.On)
		}
		return "change role", "", c.Role.Name + detail
	}
	return "change users", "", ""
}

// Audit returns the audit records from the number from on, up to about maxBytes.
func (m *Machine) Audit(from uint64, maxBytes int) *api.AuditPage {
	m.applying.Lock()
	defer m.applying.Unlock()
	l := &m.audit
	kept, head := l.kept, l.head // copied, because the page is encoded while Apply continues
	page := &api.AuditPage{
		Kept: kept.Number, KeptHash: kept.Hash[:], Last: head.Number, LastHash: head.Hash[:], Bytes: l.bytes,
	}
	if from <= l.kept.Number {
		from = l.kept.Number + 1
	}
	for i := from - l.kept.Number - 1; i < uint64(len(l.list)) && len(page.Records) < maxBytes; i++ {
		page.Records = append(page.Records, l.list[i]...)
	}
	return page
}

// auditLog visits the chain, which ends the record of a snapshot that has one: kept, head, the nodes' batches, the
// time markers, and the records.
func (f *codec) auditLog(l *auditLog) {
	if !f.since(accessVersion, l.head.Number != 0) {
		return
	}
	appendHead := func(dst []byte, h *audit.Head) []byte { return audit.AppendHead(dst, *h) }
	custom(f, &l.kept, appendHead, audit.ReadHead)
	custom(f, &l.head, appendHead, audit.ReadHead)
	each(f, &l.batches, func(b *nodeBatch) {
		f.nodeID(&b.node)
		number(f, &b.batch)
	})
	each(f, &l.markers, func(m *auditTimeMarker) { number(f, &m.elapsed, &m.last) })
	for _, stored := range l.list {
		f.out = append(f.out, stored...)
	}
	for len(f.in.B) > 0 {
		_, rest, err := audit.ReadStored(f.in.B)
		if err != nil {
			f.in.Fail(err)
			return
		}
		stored := slices.Clone(f.in.Take(len(f.in.B) - len(rest)))
		l.list = append(l.list, stored)
		l.bytes += uint64(len(stored))
	}
}

// audits visits the auditing of collections, and the settings that the first releases lacked. It follows the users
// and roles.
func (f *codec) audits(s *State, all []*Collection) {
	f.moreSettings(&s.Settings)
	for _, c := range all {
		number(f, &c.Audit.Audited)
		number(f, &c.Epoch)
		f.groupIDs(&c.Unheard)
	}
}

// audited reports whether codec.audits has anything to encode.
func (s *State) audited(all []*Collection) bool {
	return s.Settings.More() || slices.ContainsFunc(all, func(c *Collection) bool { return c.Audit.Audited != 0 || c.Epoch != 0 || len(c.Unheard) > 0 })
}

func (f *codec) moreSettings(s *api.Settings) {
	number(f, &s.OpenPorts)
	number(f, &s.AuditSeconds, &s.AuditBytes)
}

func (c *SetAudit) fields(f *codec) {
	f.request(&c.Request)
	f.text(&c.Collection)
	number(f, &c.Audit)
}

func (c *SetAudit) traits() traits {
	return traits{
		kind: kindSetAudit, version: accessVersion, level: Level1,
		request: &c.Request, name: c.Collection, revises: (*State).collectionPart,
	}
}

func (c *SetAudit) describe(*State) (action, collection, detail string) {
	return "audit collection", c.Collection, c.Audit.String()
}

func (c *Record) fields(f *codec) {
	f.nodeID(&c.Node)
	number(f, &c.Batch)
	each(f, &c.Records, func(r *audit.Record) { custom(f, r, audit.AppendEvent, audit.ReadEvent) })
}

// attributed visits a command with its principal.
func (f *codec) attributed(c *Command) {
	by, at, inner := string(c.By), c.At, *c
	inner.By = ""
	f.since(accessVersion, true)
	f.text(&by)
	number(f, &at)
	f.require(by != "", "a command of nobody")
	f.nested(&inner, kindBy)
	inner.By, inner.At = audit.By(by), at
	set(f, c, inner)
}

func (*Record) traits() traits {
	return traits{kind: kindRecord, version: accessVersion, level: Level1}
}

// apply is not reached, because Machine.step applies the command to the audit log.
func (*Record) apply(*State) *Result { return rejectEmpty() }

func (c *SetAccess) describe(s *State) (action, collection, detail string) {
	if c.Change == api.AccessReplaceRole && s.Level >= Level5 {
		c = &SetAccess{AccessRequest: api.AccessRequest{Change: api.AccessSetRole, Role: c.Role}}
	}
	action, collection, detail = c.describeFirst(s)
	if s.Level >= Level3 {
		action, detail = c.describeMore(s, action, detail)
	}
	switch {
	case s.Level < Level4:
	case c.Change == api.AccessRevokeCertificates:
		action, detail = "revoke certificate", fmt.Sprint(c.All.Revoked)
	case c.editsRoles():
		action, detail = "grant roles", fmt.Sprint(c.User.Name, ", roles ", c.User.Roles)
		if c.Change == api.AccessRevokeRoles {
			action = "revoke roles"
		}
	case c.isOfKey():
		action, detail = c.describeKey()
	}
	return action, collection, detail
}

// describeMore adds the details that audit records have from Level3 on.
func (c *SetAccess) describeMore(s *State, action, detail string) (string, string) {
	switch c.Change {
	case api.AccessSetRole, api.AccessGrant, api.AccessRevoke:
		switch c.Change {
		case api.AccessGrant:
			action = "grant rights"
		case api.AccessRevoke:
			action = "revoke rights"
		}
		detail = c.Role.Name
		for _, g := range c.Role.Grants {
			if detail += fmt.Sprintf(", %s on %s", s.namedPermissions(g.Rights), g.On); g.Prefix != "" {
				detail += fmt.Sprintf(" (%s…)", g.Prefix)
			}
		}
	case api.AccessSetProvider:
		p := &c.Provider
		detail = fmt.Sprint(p.Name, " at ", p.Issuer)
		if p.SCIM != "" {
			detail += ", SCIM by " + p.SCIM
		}
		for _, r := range p.Roles {
			detail += fmt.Sprintf(", %s gets %s", r.Group, r.Role)
		}
		return "change provider", detail
	case api.AccessDropProvider:
		return "drop provider", c.Provider.Name
	case api.AccessRestore:
		all := &c.All
		return "restore users", fmt.Sprintf("%d users, %d roles, %d providers", len(all.Users), len(all.Roles), len(all.Providers))
	}
	return action, detail
}
