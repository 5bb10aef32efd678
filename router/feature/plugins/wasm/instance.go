package wasm

import (
	"container/list"
	"context"
	"errors"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/experimental"

	"github.com/impossibledb/idb/client/doc"
)

const (
	// tickFuel is the fuel between two ticks: about 30 µs, or some milliseconds if every load misses the cache.
	tickFuel = 100_000
	// maxMessageBytes bounds a guest's error message and each line of its log.
	maxMessageBytes = 1024
)

// instance is one guest with its memory. It runs one call at a time.
type instance struct {
	key           poolKey
	guest         api.Module
	entry         api.Function
	fuel, stack   api.MutableGlobal
	self          context.Context // has no deadline: it only leads the host functions to the instance
	memory        []byte
	operand       [1]uint64
	monotonic     uint64 // the guest's monotonic clock, in nanoseconds
	interrupted   bool   // the guest did not return, so its state is undefined
	reservedBytes int

	idleSince time.Time     // guarded by the pool's mutex
	element   *list.Element // likewise

	execution
}

// execution is the state of the running call.
type execution struct {
	ctx    context.Context // wazero passes self to the host functions instead
	call   Call
	limits Limits

	pending   []byte // what the guest can read: the input, or the last reply
	output    []byte
	failure   error  // the first error of the host; it decides the outcome
	rejection *Error // what the guest has passed to fail

	usedFuel    int64 // before the current grant
	grantedFuel int32
	sliceStart  time.Time
	hostCalls   int
	loggedBytes int
	line        []byte // of standard output, not yet ended
}

type instanceKey struct{}

// start instantiates the module and runs its initialization. That has its own fuel and no Host, so a call's
// outcome does not depend on whether its instance is new.
func (in *instance) start(ctx context.Context, c *Call, limits Limits) error {
	m := in.key.module
	if m.memoryBytes > limits.MemoryBytes {
		return errOutOfMemory(limits)
	}
	if err := m.runtime.pool.reserve(in, m.overheadBytes+m.memoryBytes); err != nil {
		return err
	}
	limits.Fuel = max(limits.Fuel, DefaultLimits.Fuel)
	in.begin(ctx, &Call{Now: c.Now, Log: c.Log}, limits)
	in.memory = make([]byte, m.memoryBytes)
	in.self = context.WithValue(context.Background(), instanceKey{}, in)

	e, _ := engine() // it has compiled the module
	allocator := experimental.MemoryAllocatorFunc(func(_, _ uint64) experimental.LinearMemory { return in })
	config := wazero.NewModuleConfig().WithName("").WithStartFunctions()
	guest, err := e.InstantiateModule(experimental.WithMemoryAllocator(in.self, allocator), m.compiled, config)
	if err != nil {
		if _, closed := m.runtime.pool.take(poolKey{module: m}); closed != nil {
			return closed
		}
		return errorf(Invalid, "the module cannot be instantiated: %s", printable([]byte(err.Error())))
	}
	in.guest, in.entry = guest, guest.ExportedFunction(exportCall)
	in.fuel = guest.ExportedGlobal(exportFuel).(api.MutableGlobal)
	in.stack = guest.ExportedGlobal(exportStack).(api.MutableGlobal)
	for _, name := range []string{exportStart, exportInitialize} {
		if f := guest.ExportedFunction(name); f != nil {
			if err := in.run(f); err != nil {
				return err
			}
		}
	}
	return nil
}

func (in *instance) begin(ctx context.Context, c *Call, limits Limits) {
	in.execution = execution{ctx: ctx, call: *c, limits: limits, sliceStart: time.Now()}
	if c.Now.IsZero() {
		in.call.Now = in.sliceStart
	}
}

// invoke passes the message [handler, input] to the guest, and checks its result.
func (in *instance) invoke(ctx context.Context, c *Call, limits Limits) (Result, error) {
	in.begin(ctx, c, limits)
	defer func() { in.execution = execution{} }()
	handler := string(c.Kind)
	if c.Name != "" {
		handler += "/" + c.Name
	}
	message := doc.AppendArrayHead(make([]byte, 0, len(handler)+len(c.Input)+8), 2)
	in.pending = append(doc.AppendString(message, handler), orNull(c.Input)...)
	in.operand[0] = uint64(len(in.pending))
	if err := in.run(in.entry); err != nil {
		return Result{Fuel: in.usedFuel}, err
	}
	value, err := doc.Canonicalize(orNull(in.output), doc.Limits{MaxBytes: limits.OutputBytes, Form: doc.Form2})
	if err != nil {
		return Result{Fuel: in.usedFuel}, errorf(BadOutput, "the result is not a valid value: %s", printable([]byte(err.Error())))
	}
	return Result{value, in.usedFuel}, nil
}

func (in *instance) run(f api.Function) error {
	in.grant()
	trap := f.CallWithStack(in.self, in.operand[:])
	in.settle()
	in.flushLine()
	in.interrupted = trap != nil
	switch {
	case in.failure != nil:
		return in.failure
	case trap != nil && in.rejection != nil: // the guest libraries report a panic so
		return errorf(Trapped, "trapped: %s", in.rejection.Message)
	case trap != nil && trap.Error() == "stack overflow": // wazero's own limit
		return errStackOverflow
	case trap != nil:
		cause, _, _ := strings.Cut(strings.TrimPrefix(trap.Error(), "wasm error: "), "\n")
		return errorf(Trapped, "trapped: %s", cause)
	case in.rejection != nil:
		return in.rejection
	}
	return nil
}

var (
	errAborted       = errors.New("aborted")
	errStackOverflow = errorf(StackOverflow, "exceeded the limit of nested calls")
)

func errOutOfMemory(l Limits) error {
	return errorf(OutOfMemory, "exceeded the memory limit of %d bytes", l.MemoryBytes)
}

// abort ends the guest from within a host function. wazero recovers the panic.
func (in *instance) abort(err error) {
	if in.failure == nil {
		in.failure = err
	}
	panic(errAborted)
}

// grant gives the guest fuel until the next tick.
func (in *instance) grant() {
	in.grantedFuel = int32(min(tickFuel, in.limits.Fuel-in.usedFuel))
	in.fuel.Set(api.EncodeI32(in.grantedFuel))
}

// settle adds what the guest has used of its grant to usedFuel.
func (in *instance) settle() {
	left := api.DecodeI32(in.fuel.Get())
	in.usedFuel += int64(in.grantedFuel) - int64(left)
	in.grantedFuel = left
}

// tick runs when the guest has used up its grant or its stack.
func (in *instance) tick() {
	in.settle()
	if api.DecodeI32(in.stack.Get()) < 0 {
		in.abort(errStackOverflow)
	}
	if in.usedFuel > in.limits.Fuel {
		in.abort(errorf(OutOfFuel, "exceeded the fuel limit of %d instructions", in.limits.Fuel))
	}
	if now := time.Now(); now.Sub(in.sliceStart) >= timeSlice {
		in.key.module.runtime.pacer.wait(in.ctx, now, now.Sub(in.sliceStart))
		in.sliceStart = time.Now()
	}
	if err := in.ctx.Err(); err != nil {
		in.abort(err)
	}
	in.grant()
}

// charge pays for work of the host.
func (in *instance) charge(fuel int) {
	left := int64(api.DecodeI32(in.fuel.Get())) - int64(fuel)
	if left >= 0 {
		in.fuel.Set(uint64(left))
		return
	}
	in.usedFuel += int64(fuel)
	in.tick()
}

// Reallocate implements experimental.LinearMemory. It ends a guest that exceeds its limit, because guests
// report a failed memory.grow as an anonymous trap.
func (in *instance) Reallocate(size uint64) []byte {
	if size > uint64(in.limits.MemoryBytes) {
		in.abort(errOutOfMemory(in.limits))
	}
	if old := in.memory; int(size) > cap(old) {
		capacity := min(max(int(size), cap(old)+cap(old)/2), in.limits.MemoryBytes)
		if err := in.key.module.runtime.pool.reserve(in, capacity-cap(old)); err != nil {
			in.abort(err)
		}
		// One large copy could not be preempted, and would delay a garbage collection and with it the process.
		grown := make([]byte, 0, capacity)
		for chunk := range slices.Chunk(old, pageBytes) {
			grown = append(grown, chunk...)
			in.charge(len(chunk) >> bytesPerFuelShift)
		}
		in.memory = grown
	}
	in.memory = in.memory[:size]
	return in.memory
}

// Free implements experimental.LinearMemory. The garbage collector frees the memory.
func (in *instance) Free() {}

// bytes returns a range of the guest's memory, and charges for copying it.
func (in *instance) bytes(pointer, length uint64) []byte {
	pointer, length = uint64(uint32(pointer)), uint64(uint32(length))
	if pointer+length > uint64(len(in.memory)) {
		in.abort(errorf(BadOutput, "passed %d bytes at address %d, which are outside its memory", length, pointer))
	}
	in.charge(int(length >> bytesPerFuelShift))
	return in.memory[pointer : pointer+length]
}

func orNull(value []byte) []byte {
	if value == nil {
		return doc.AppendNull(nil)
	}
	return value
}

// printable makes a guest's text safe for logs and terminals.
func printable(text []byte) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) {
			return ' '
		}
		return r
	}, string(text[:min(len(text), maxMessageBytes)]))
}
