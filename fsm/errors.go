package fsm

import (
	"errors"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
)

var (
	// ErrNewer means that an entry, a row or a stream was written by a newer release. Nothing is damaged. Run the
	// newer release again.
	ErrNewer = mvcc.ErrNewer
	// ErrDamaged means that data is corrupt: no release can have written it. The replica must not continue.
	ErrDamaged = mvcc.ErrDamaged
	// ErrDiverged means that this replica's state differs from the leader's. It must not serve requests.
	ErrDiverged = errors.New("fsm: this replica's state differs from the leader's")
	// ErrHalted means that an earlier Apply or Install has failed, and the state machine has stopped.
	ErrHalted = errors.New("fsm: the machine is halted")
)

// Error is a rejected read. Code determines what the caller may do next, and the router builds the message.
type Error struct {
	Code    api.Code
	Version uint64          // of the document, where one is known
	Epoch   placement.Epoch // of the group, for CodeStaleEpoch
	Detail  string
}

func (e *Error) Error() string {
	if e.Detail != "" {
		return "fsm: " + e.Detail
	}
	return fmt.Sprintf("fsm: refused with code %d", e.Code)
}

func newError(code api.Code, detail string) *Error { return &Error{Code: code, Detail: detail} }
