package index

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// Checker is a Kind that cannot index some documents. A write of such a document is rejected, and a build that finds
// one fails. Check runs in Apply, under the same rules as Keys. Keys must accept these documents too, because a
// transaction may have been prepared before the index existed.
type Checker interface {
	// Check returns nil if the document fits.
	Check(x *Index, body doc.Raw) *Misfit
}

// Misfit is the reason why a document cannot be indexed.
type Misfit struct {
	Mongo  int32 // MongoDB's code for it; 0: none
	Reason string
}

const (
	// maxMisfitText leaves space for the code in a recorded response, which has 255 bytes.
	maxMisfitText = 236
	misfitCode    = " (code "
)

// Checks reports whether some documents may not fit the index.
func (x *Index) Checks() bool {
	_, ok := x.kind.(Checker)
	return ok
}

// Misfit returns the reason why a document cannot be indexed, or "" if it can or the filter excludes it. MisfitCode
// extracts MongoDB's code from the text.
func (x *Index) Misfit(id string, body doc.Raw) string {
	kind, ok := x.kind.(Checker)
	if !ok || len(body) == 0 {
		return ""
	}
	if body = x.Indexed(id, body); !x.holds(&x.partial, body) {
		return ""
	}
	m := kind.Check(x, body)
	if m == nil {
		return ""
	}
	return x.MisfitText(m)
}

// MisfitText formats the result of Misfit. Clients recognize a failed build by its first words.
func (x *Index) MisfitText(m *Misfit) string {
	text := fmt.Sprintf("does not fit the index %.48s: %s", x.spec.Name, m.Reason)
	if len(text) > maxMisfitText {
		text = strings.ToValidUTF8(text[:maxMisfitText], "")
	}
	if m.Mongo == 0 {
		return text
	}
	return fmt.Sprintf("%s%s%d)", text, misfitCode, m.Mongo)
}

// MisfitCode is MongoDB's code at the end of a text of Index.Misfit; 0: it has none.
func MisfitCode(text string) uint32 {
	at := strings.LastIndex(text, misfitCode)
	if at < 0 {
		return 0
	}
	code, _ := strconv.ParseUint(strings.TrimSuffix(text[at+len(misfitCode):], ")"), 10, 31)
	return uint32(code)
}
