package cli

import (
	"os"
	"path/filepath"
	"strings"
)

// mostLines is how many lines a shell remembers.
const mostLines = 1000

// typedLines are the lines of a shell. They are kept in the user's state
// directory for the next shell.
type typedLines struct {
	path string // empty: they are not kept
	all  []string
}

// keptLines reads what earlier shells have kept.
func (a *app) keptLines() *typedLines {
	if a.stateDir() == "" {
		return &typedLines{}
	}
	l := &typedLines{path: filepath.Join(a.stateDir(), "history")}
	if b, err := os.ReadFile(l.path); err == nil {
		for line := range strings.Lines(string(b)) {
			l.Add(strings.TrimRight(line, "\n"))
		}
	}
	return l
}

// Add is term.History's.
func (l *typedLines) Add(line string) {
	if strings.TrimSpace(line) == "" || len(l.all) > 0 && l.all[len(l.all)-1] == line {
		return
	}
	if l.all = append(l.all, line); len(l.all) > mostLines {
		l.all = l.all[1:]
	}
}

// Len is term.History's.
func (l *typedLines) Len() int { return len(l.all) }

// At is term.History's.
func (l *typedLines) At(i int) string { return l.all[len(l.all)-1-i] }

// save keeps the lines. A shell without a place for them works all the same.
func (l *typedLines) save() {
	if l.path == "" {
		return
	}
	if err := os.MkdirAll(filepath.Dir(l.path), 0o700); err == nil {
		_ = os.WriteFile(l.path, []byte(strings.Join(l.all, "\n")+"\n"), 0o600)
	}
}
