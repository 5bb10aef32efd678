// Package display formats numbers, names and progress for a terminal, and keeps data from controlling it.
package display

import (
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
	"unicode"

	"golang.org/x/term"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
)

// Thousands writes 171075 as 171,075.
func Thousands(n int64) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// Bytes writes a size for eyes: 3.1 MiB.
func Bytes(n uint64) string {
	if n < 1024 {
		return fmt.Sprintf("%d B", n)
	}
	f, unit := float64(n)/1024, 0
	for f >= 1023.95 && unit < 4 {
		f, unit = f/1024, unit+1
	}
	return fmt.Sprintf("%.1f %ciB", f, "KMGTP"[unit])
}

// Plural writes a number of things.
func Plural(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return Thousands(int64(n)) + " " + what + "s"
}

// Duration writes 720h for 720h0m0s.
func Duration(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// Terminal says whether a stream is one, and its width.
func Terminal(stream any) (columns int, ok bool) {
	if s, filtered := stream.(*screen); filtered {
		stream = s.terminal
	}
	f, isFile := stream.(*os.File)
	if !isFile || !term.IsTerminal(int(f.Fd())) {
		return 0, false
	}
	columns, _, err := term.GetSize(int(f.Fd()))
	if err != nil || columns < 20 {
		columns = 80
	}
	return columns, true
}

// Printable quotes a name that would break the line or control the terminal.
func Printable(name string) string {
	if strings.ContainsFunc(name, unicode.IsControl) {
		return strconv.Quote(name)
	}
	return name
}

// Nearest is the candidate within an edit distance worth suggesting, or "".
func Nearest(word string, candidates []string) string {
	best, bound := "", 1+len(word)/3
	for _, c := range candidates {
		if d := placement.Edits(word, c); d <= bound {
			best, bound = c, d-1
		}
	}
	return best
}

// Retention writes a retention in seconds as its flag takes it.
func Retention(seconds uint64) string {
	if seconds == api.RetainForever {
		return "forever"
	}
	return Duration(time.Duration(min(seconds, 1<<32)) * time.Second)
}

// JSON converts an option that is a doc.Raw or nil.
func JSON(v any) json.RawMessage {
	if raw, ok := v.(doc.Raw); ok {
		return doc.Form2.AppendJSON(nil, raw)
	}
	return nil
}

// ShellWord quotes a word that a shell would not take as it is.
func ShellWord(s string) string {
	plain := func(r rune) bool {
		return r >= '0' && r <= '9' || r >= 'A' && r <= 'Z' || r >= 'a' && r <= 'z' || strings.ContainsRune("_-./,:@%+=", r)
	}
	if s != "" && strings.IndexFunc(s, func(r rune) bool { return !plain(r) }) < 0 {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
