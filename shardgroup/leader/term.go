package leader

import (
	"encoding/binary"
	"fmt"

	"github.com/impossibledb/idb/fsm/mutant"
)

// EncodeTerm encodes the term that is stored with a log entry: the term that the proposer believed it led when it
// assigned the entry's timestamps.
func EncodeTerm(term uint64) []byte { return binary.BigEndian.AppendUint64(nil, term) }

// IsStale reports whether every replica must drop an entry because its encoded term differs from its term in the log.
// Otherwise a node that lost and regained leadership without noticing could write below a timestamp that the leader
// in between has closed.
func IsStale(encodedTerm []byte, term uint64) (bool, error) {
	if len(encodedTerm) != 8 {
		return false, fmt.Errorf("its stamp has %d bytes instead of 8 (damaged, or written by another version)", len(encodedTerm))
	}
	return binary.BigEndian.Uint64(encodedTerm) != term && !mutant.On(mutant.VoidApplied), nil
}
