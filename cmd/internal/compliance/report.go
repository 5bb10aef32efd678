// Package compliance builds the report of idb report from a cluster's catalog, audit log and backups.
//
// Evidence that cannot be read becomes a gap in its section, not an error. Memory does not grow with the
// logs of the shard groups: their records are counted, not kept.
package compliance

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"html/template"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/oversight"
)

// Cluster is the part of *client.DB that a report reads.
type Cluster interface {
	oversight.Log
	Now() client.Timestamp
	ExportAccess(ctx context.Context) (*api.AccessState, error)
	AccessRevisions(ctx context.Context) (api.Revisions, error)
	Describe(ctx context.Context, req api.DescribeRequest) ([]api.Descriptor, error)
	EncryptionStatus(ctx context.Context) ([]client.NodeEncryption, error)
}

// Options select the period and the backups.
type Options struct {
	Since     time.Time
	Until     time.Time    // zero, or in the future: now
	Backups   backup.Store // nil: no backups are verified
	BackupKey *backup.Key  // nil: only the checksums of encrypted backups are verified
	Version   string       // of idb
}

// Report is the evidence for a period. Its times are in UTC, with a precision of milliseconds.
type Report struct {
	Cluster string    `json:"cluster"`
	Version string    `json:"version"`
	Created time.Time `json:"created"`
	Period  Span      `json:"period"`
	Notice  string    `json:"notice"`

	Access     Access     `json:"access"`
	Activity   Activity   `json:"activity"`
	Changes    Changes    `json:"changes"`
	Encryption Encryption `json:"encryption"`
	Backups    Backups    `json:"backups"`
	Erasures   Erasures   `json:"erasures"`
	Integrity  Integrity  `json:"integrity"`
}

// Span is an interval that includes both ends.
type Span struct {
	From  time.Time `json:"from"`
	Until time.Time `json:"until"`
}

func (s Span) contains(t time.Time) bool { return !t.Before(s.From) && !t.After(s.Until) }

// overlap returns the common part of two spans. Spans that only touch have none.
func (s Span) overlap(other Span) (Span, bool) {
	if other.From.After(s.From) {
		s.From = other.From
	}
	if other.Until.Before(s.Until) {
		s.Until = other.Until
	}
	return s, s.From.Before(s.Until)
}

// Section is what all parts of a report have.
type Section struct {
	Title    string   `json:"title"`
	Controls Controls `json:"controls"`
	Gaps     []string `json:"gaps,omitempty"` // where evidence is missing

	unreadable bool
}

// Controls are the requirements that a section is evidence for.
type Controls struct {
	SOC2     string `json:"soc2"`     // Trust Services Criteria of 2017
	ISO27001 string `json:"iso27001"` // Annex A of the 2022 edition
	GDPR     string `json:"gdpr"`
}

func newSection(title, soc2, iso27001, gdpr string) Section {
	return Section{Title: title, Controls: Controls{soc2, iso27001, gdpr}}
}

func (s *Section) gap(format string, args ...any) {
	s.Gaps = append(s.Gaps, fmt.Sprintf(format, args...))
}

// cannotRead adds a gap that another run may close, such as one with more permissions.
func (s *Section) cannotRead(what string, cause any) {
	s.unreadable = true
	s.gap("%s could not be read: %v", what, cause)
}

// Sections returns the sections in order.
func (r *Report) Sections() []*Section {
	return []*Section{&r.Access.Section, &r.Activity.Section, &r.Changes.Section, &r.Encryption.Section, &r.Backups.Section, &r.Erasures.Section, &r.Integrity.Section}
}

// Unreadable reports whether some evidence could not be read.
func (r *Report) Unreadable() bool {
	return slices.ContainsFunc(r.Sections(), func(s *Section) bool { return s.unreadable })
}

// Build collects the evidence. It fails only if the cluster cannot be reached or ctx ends.
func Build(ctx context.Context, db Cluster, o Options) (*Report, error) {
	topology, err := db.Topology(ctx)
	if err != nil {
		return nil, err
	}
	now := db.Now().Time()
	r := &Report{
		Cluster: topology.ClusterID, Version: o.Version, Created: now, Period: Span{o.Since.UTC().Truncate(time.Millisecond), now},
		Notice: "This report is evidence for the controls that it names. It is not a certification, and it does not state that any control is met.",
	}
	if !o.Until.IsZero() && o.Until.Before(now) {
		r.Period.Until = o.Until.UTC().Truncate(time.Millisecond)
	}
	r.Access.Section = newSection("Who could access what", "CC6.1, CC6.3", "A.5.15, A.5.18, A.8.3", "Art. 25(2), 32(1)(b)")
	r.Activity.Section = newSection("Who accessed what", "CC7.2", "A.8.15, A.8.16", "Art. 5(2), 32(1)(b)")
	r.Changes.Section = newSection("Permission and configuration changes", "CC6.2, CC6.3, CC8.1", "A.5.18, A.8.2, A.8.32", "Art. 32(4)")
	r.Encryption.Section = newSection("Encryption", "CC6.1, CC6.7", "A.8.24", "Art. 32(1)(a)")
	r.Backups.Section = newSection("Backups", "A1.2, A1.3", "A.8.13", "Art. 32(1)(c), (d)")
	r.Erasures.Section = newSection("Erasures", "P4.3, C1.2", "A.8.10", "Art. 17")
	r.Integrity.Section = newSection("Integrity of the audit log", "CC7.2", "A.5.33, A.8.15", "Art. 5(2)")

	r.readAccess(ctx, db)
	r.readPolicies(ctx, db)
	if err := r.readLog(ctx, db, topology); err != nil {
		return nil, err
	}
	r.readEncryption(ctx, db, topology)
	r.readBackups(ctx, &topology.Copies, o)
	return r, ctx.Err()
}

// WriteJSON writes the report as one JSON object. Empty lists are omitted.
func (r *Report) WriteJSON(w io.Writer) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(r)
}

//go:embed report.html
var pageSource string

// WriteHTML writes the report as a page without scripts or external resources.
func (r *Report) WriteHTML(w io.Writer) error {
	page, err := template.New("report").Funcs(template.FuncMap{"time": timeText, "join": strings.Join}).Parse(pageSource)
	if err != nil {
		return err
	}
	return page.Execute(w, r)
}

func timeText(t time.Time) string { return t.Format(time.DateTime) }
