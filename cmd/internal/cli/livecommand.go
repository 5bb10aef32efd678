package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
)

// liveSummary is what `idb import --from … -o json` prints at the end.
type liveSummary struct {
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

// liveImport is idb import --from.
func (a *app) liveImport(c *cli.Context, m *importer) (err error) {
	for _, flag := range []string{"folder", "id", "on-conflict", "dry-run", "stop-on-error", "format", "encoding", "delimiter", "header", "decimal", "types", "sheet"} {
		if c.IsSet(flag) {
			return usagef("idb import: --%s applies to files, not to --from", flag)
		}
	}
	for _, flag := range []string{"once", "replace", "skip-compare", "rejects", "bypass-validation"} {
		if c.IsSet(flag) && c.Bool("check") {
			return usagef("idb import: --check copies nothing, so it cannot have --%s", flag)
		}
	}
	uri, err := a.sourceURI(c)
	if err != nil {
		return err
	}
	from, err := openLiveSource(c.Context, uri, m.patience, a.Dial)
	if err != nil {
		return err
	}
	defer from.close()
	if c.Bool("check") {
		return a.checkSource(c, m, from)
	} else if from.standalone {
		return refusedf("the source %s %s", from.hosts, standaloneText)
	}
	closing, err := m.open(c)
	defer func() { err = errors.Join(err, closing()) }()
	if err != nil {
		return err
	}
	live := &liveCopy{
		app: a, db: m.db, from: from, names: c.Args().Slice(), once: c.Bool("once"), replace: c.Bool("replace"),
		bypass: m.bypass, compares: !c.Bool("skip-compare"), workers: m.workers, patience: m.patience, rejects: m.rejects,
	}
	started := time.Now()
	bar := startLine(a.Err, func(int) string { return live.progress(time.Since(started)) })
	defer bar.Close()
	live.report = bar.line
	err = live.run(c.Context)
	bar.Close()
	sum := live.summary(time.Since(started))
	if m.json {
		if err := json.NewEncoder(m.out).Encode(sum); err != nil {
			return err
		}
	}
	switch {
	case err != nil && c.Context.Err() != nil:
		if live.replace {
			return withCode(exitInterrupted, errors.New("interrupted; run the same command without --replace to resume (--replace starts over)"))
		}
		return withCode(exitInterrupted, errors.New("interrupted; run the same command again to resume"))
	case err != nil:
		return err
	}
	a.say("%s: %s and %s copied in %.1f s", from.hosts, plural(int(sum.Documents), "document"), plural(int(sum.Changes), "change"), sum.Seconds)
	if live.compares {
		a.say("%s: %s compared, %s different", from.hosts, plural(int(sum.Compared), "document"), thousands(sum.Different))
	}
	if !live.once && slices.ContainsFunc(live.sorted(), func(p *livePart) bool { return p.deferredTTL }) {
		a.say("TTL indexes delete nothing until you run the same command with --once")
	}
	return live.incomplete()
}

// sourceURI returns --from with the password from a file or from the environment.
func (a *app) sourceURI(c *cli.Context) (uri string, err error) {
	password := a.getenv("IDB_FROM_PASSWORD")
	if file := cmp.Or(c.String("from-password-file"), a.getenv("IDB_FROM_PASSWORD_FILE")); file != "" {
		if password, err = a.readPassword(file); err != nil {
			return "", err
		}
	}
	if password == "" {
		return c.String("from"), nil
	}
	return withPassword(c.String("from"), password)
}

// incomplete returns an error unless the target has all that the source has.
func (m *liveCopy) incomplete() error {
	sum := m.summary(0)
	var parts []string
	if sum.Refused > 0 {
		parts = append(parts, plural(int(sum.Refused), "document")+" rejected (correct the cause and run again)")
	}
	if sum.Different > 0 {
		parts = append(parts, plural(int(sum.Different), "document")+" different (--replace makes the target equal to the source)")
	}
	if sum.Missing > 0 {
		parts = append(parts, plural(sum.Missing, "definition")+" not imported")
	}
	if len(parts) == 0 {
		return nil
	}
	return withCode(exitIncomplete, fmt.Errorf("the import from %s is incomplete: %s", m.from.hosts, strings.Join(parts, ", ")))
}

// progress is one state as a line.
func (m *liveCopy) progress(elapsed time.Duration) string {
	text := fmt.Sprintf("%s   %s documents", m.from.hosts, thousands(m.documents.Load()))
	changes, behind := m.changes.Load(), m.behind.Load()
	if changes > 0 {
		text += fmt.Sprintf("   %s changes", thousands(changes))
	}
	if behind > 0 {
		text += fmt.Sprintf("   %s behind", shortDuration(time.Duration(behind)*time.Second))
	}
	if n := m.compared.Load(); n > 0 {
		text += fmt.Sprintf("   %s compared", thousands(n))
	}
	if m.indexing.Load() {
		text += "   building indexes"
	}
	return text
}

func (m *liveCopy) summary(elapsed time.Duration) liveSummary {
	s := liveSummary{From: m.from.hosts, Collections: len(m.parts), Documents: m.documents.Load(), Changes: m.changes.Load(), Seconds: float64(elapsed.Milliseconds()) / 1000}
	s.Compared, s.Missing = m.compared.Load(), len(m.problems)
	for _, p := range m.parts {
		s.Refused += int64(len(p.rejected))
		s.Different += int64(len(p.differences) + p.unlisted)
		s.Missing += len(p.problems)
	}
	return s
}
