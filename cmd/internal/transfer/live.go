package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// LiveSummary is what `idb import --from … -o json` prints at the end.
type LiveSummary struct {
	From        string  `json:"from"`
	Collections int     `json:"collections"`
	Documents   int64   `json:"documents"`
	Changes     int64   `json:"changes"`
	Refused     int64   `json:"refused"`
	Compared    int64   `json:"compared"`
	Different   int64   `json:"different"`
	Missing     int     `json:"missingDefinitions"` // indexes, views and options
	Seconds     float64 `json:"seconds"`
}

// LiveOptions describe the source of a live import.
type LiveOptions struct {
	URI         string
	Dial        certs.Dialer // nil: TCP
	Names       []string     // of the collections; empty: all
	Once        bool         // catch up, and end
	Replace     bool         // make the target equal to the source
	SkipCompare bool
	Summarize   func(*LiveSummary) error // is called at the end
}

// Live copies a running MongoDB deployment, and follows its changes.
func (m *Importer) Live(ctx context.Context, o LiveOptions) (err error) {
	from, err := openLiveSource(ctx, o.URI, m.Timeout, o.Dial)
	if err != nil {
		return err
	}
	defer from.close()
	if from.standalone {
		return exit.Refusedf("the source %s %s", from.hosts, standaloneText)
	}
	fromIDB := from.isIDB(ctx)
	if fromIDB {
		m.say("the source is idb: access policies, references, auditing and other features that MongoDB lacks are not imported (idb link create copies them)")
	}
	closing, err := m.open(ctx)
	defer func() { err = errors.Join(err, closing()) }()
	if err != nil {
		return err
	}
	live := &liveCopy{
		db: m.db, from: from, fromIDB: fromIDB, names: o.Names, once: o.Once, replace: o.Replace,
		bypass: m.Bypass, compares: !o.SkipCompare, workers: m.Workers, timeout: m.Timeout, rejects: m.rejects,
	}
	started := time.Now()
	bar := display.StartLine(m.Err, func(int) string { return live.progress(time.Since(started)) })
	defer bar.Close()
	live.report = bar.Line
	err = live.run(ctx)
	bar.Close()
	sum := live.summary(time.Since(started))
	if err := o.Summarize(&sum); err != nil {
		return err
	}
	switch {
	case err != nil && ctx.Err() != nil:
		if live.replace {
			return exit.With(exit.Interrupted, errors.New("interrupted; run the same command without --replace to resume (--replace starts over)"))
		}
		return exit.With(exit.Interrupted, errors.New("interrupted; run the same command again to resume"))
	case err != nil:
		return err
	}
	m.say("%s: %s and %s copied in %.1f s", from.hosts, display.Plural(int(sum.Documents), "document"), display.Plural(int(sum.Changes), "change"), sum.Seconds)
	if live.compares {
		m.say("%s: %s compared, %s different", from.hosts, display.Plural(int(sum.Compared), "document"), display.Thousands(sum.Different))
	}
	if !live.once && slices.ContainsFunc(live.sorted(), func(p *livePart) bool { return p.deferredTTL }) {
		m.say("TTL indexes delete nothing until you run the same command with --once")
	}
	return live.incomplete()
}

// incomplete returns an error unless the target has all that the source has.
func (m *liveCopy) incomplete() error {
	sum := m.summary(0)
	var parts []string
	if sum.Refused > 0 {
		parts = append(parts, display.Plural(int(sum.Refused), "document")+" rejected (correct the cause and run again)")
	}
	if sum.Different > 0 {
		parts = append(parts, display.Plural(int(sum.Different), "document")+" different (--replace makes the target equal to the source)")
	}
	if sum.Missing > 0 {
		parts = append(parts, display.Plural(sum.Missing, "definition")+" not imported")
	}
	if len(parts) == 0 {
		return nil
	}
	return exit.With(exit.Incomplete, fmt.Errorf("the import from %s is incomplete: %s", m.from.hosts, strings.Join(parts, ", ")))
}

// progress is one state as a line.
func (m *liveCopy) progress(elapsed time.Duration) string {
	text := fmt.Sprintf("%s   %s documents", m.from.hosts, display.Thousands(m.documents.Load()))
	changes, behind := m.changes.Load(), m.behind.Load()
	if changes > 0 {
		text += fmt.Sprintf("   %s changes", display.Thousands(changes))
	}
	if behind > 0 {
		text += fmt.Sprintf("   %s behind", display.Duration(time.Duration(behind)*time.Second))
	}
	if n := m.compared.Load(); n > 0 {
		text += fmt.Sprintf("   %s compared", display.Thousands(n))
	}
	if m.indexing.Load() {
		text += "   building indexes"
	}
	return text
}

func (m *liveCopy) summary(elapsed time.Duration) LiveSummary {
	s := LiveSummary{From: m.from.hosts, Collections: len(m.parts), Documents: m.documents.Load(), Changes: m.changes.Load(), Seconds: float64(elapsed.Milliseconds()) / 1000}
	s.Compared, s.Missing = m.compared.Load(), len(m.problems)
	for _, p := range m.parts {
		for _, reported := range p.rejected {
			s.Refused += int64(max(reported, 1))
		}
		s.Different += int64(len(p.differences) + p.unlisted)
		s.Missing += len(p.problems)
	}
	return s
}
