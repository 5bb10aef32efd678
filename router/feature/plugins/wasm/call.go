package wasm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/impossibledb/idb/client/doc"
)

// ABI is the version of the guest interface.
const ABI = 1

// Kind is an extension point.
type Kind string

const (
	Function  Kind = "function"
	Hook      Kind = "hook"
	Trigger   Kind = "trigger"
	Procedure Kind = "procedure"
	Merge     Kind = "merge"
)

// Handler is an entry point that a guest implements.
type Handler struct {
	Kind Kind
	Name string
}

// Call is one call of a handler.
type Call struct {
	Kind     Kind
	Name     string
	Input    doc.Raw // nil: null
	Settings doc.Raw // nil: an empty object
	// Pool separates callers. An instance can remember what it has seen, so it serves only calls with the
	// same Pool.
	Pool   string
	Now    time.Time // the guest's clock, which stands still during the call; zero: the current time
	Limits Limits
	// Host serves the guest's requests; nil denies them. args is an object in canonical form, and a nil
	// reply is null. An error is final: Host is not called again, and the call returns that error.
	Host func(ctx context.Context, op string, args doc.Raw) (doc.Raw, error)
	// Log receives lines of valid UTF-8 without control characters. It may be nil.
	Log func(line string)
}

// Limits bound one call. A zero field has the value of DefaultLimits.
type Limits struct {
	Fuel        int64 // about one unit per instruction
	MemoryBytes int
	OutputBytes int // of the result, and of each request to the host
	LogBytes    int // further output is dropped
	HostCalls   int
}

// DefaultLimits are the limits of a call that sets none.
var DefaultLimits = Limits{Fuel: 200_000_000, MemoryBytes: 64 << 20, OutputBytes: 16 << 20, LogBytes: 16 << 10, HostCalls: 10_000}

func (l Limits) withDefaults() Limits {
	d := &DefaultLimits
	return Limits{cmp.Or(l.Fuel, d.Fuel), cmp.Or(l.MemoryBytes, d.MemoryBytes), cmp.Or(l.OutputBytes, d.OutputBytes),
		cmp.Or(l.LogBytes, d.LogBytes), cmp.Or(l.HostCalls, d.HostCalls)}
}

// Result is the outcome of a call. Fuel is also set if the call fails.
type Result struct {
	Value doc.Raw // canonical in Form2; null if the guest set none
	Fuel  int64
}

// ErrClosed is the error of a call after Close. The guest has not run.
var ErrClosed = errors.New("wasm: the module is closed")

// Reason says why a module or a call has failed.
type Reason string

const (
	Invalid       Reason = "invalid"  // the module cannot be a plugin
	Rejected      Reason = "rejected" // the guest has returned an error
	Trapped       Reason = "trapped"
	OutOfFuel     Reason = "out_of_fuel"
	OutOfMemory   Reason = "out_of_memory"
	StackOverflow Reason = "stack_overflow"
	TooLarge      Reason = "too_large"  // too much output, or too many requests
	BadOutput     Reason = "bad_output" // the result or a request is malformed
	Denied        Reason = "denied"     // the guest made a request, and the call has no Host
	Busy          Reason = "busy"       // running guests use the runtime's whole memory; a retry may succeed
)

// Error is a failure of a guest.
type Error struct {
	Reason  Reason
	Message string // valid UTF-8 without control characters
}

func (e *Error) Error() string { return e.Message }

func errorf(reason Reason, format string, args ...any) error {
	return &Error{reason, fmt.Sprintf(format, args...)}
}
