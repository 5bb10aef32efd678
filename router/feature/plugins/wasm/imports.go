package wasm

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"strings"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"

	"github.com/impossibledb/idb/client/doc"
)

// Value types, as parts of a signature.
const (
	i32 = string(rune(typeI32))
	i64 = string(rune(typeI64))
)

// hostFunction is a function that a guest can import. It finds its arguments in the slice, and returns its
// result, if it has one.
type hostFunction struct {
	signature
	run func(in *instance, args []uint64) int32
}

// hostFunctions is all that a guest can import, by module and name.
var hostFunctions = map[string]map[string]hostFunction{
	"idb": {
		"read":   {signature{i32, ""}, (*instance).read},
		"result": {signature{i32 + i32, ""}, (*instance).setResult},
		"fail":   {signature{i32 + i32, ""}, (*instance).reject},
		"log":    {signature{i32 + i32, ""}, (*instance).log},
		"host":   {signature{i32 + i32, i32}, (*instance).request},
	},
	"wasi_snapshot_preview1": wasiFunctions(),
}

func defineHostModules(ctx context.Context, r wazero.Runtime) error {
	define := func(module string, functions map[string]hostFunction) error {
		b := r.NewHostModuleBuilder(module)
		for name, f := range functions {
			b.NewFunctionBuilder().WithGoFunction(api.GoFunc(func(ctx context.Context, stack []uint64) {
				in := ctx.Value(instanceKey{}).(*instance)
				in.charge(hostCallFuel)
				if result := f.run(in, stack); f.results != "" {
					stack[0] = api.EncodeI32(result)
				}
			}), []byte(f.params), []byte(f.results)).Export(name)
		}
		_, err := b.Instantiate(ctx)
		return err
	}
	for module, functions := range hostFunctions {
		if err := define(module, functions); err != nil {
			return err
		}
	}
	return define(meterModule, map[string]hostFunction{meterTick: {run: func(in *instance, _ []uint64) int32 {
		in.tick()
		return 0
	}}})
}

func (in *instance) read(args []uint64) int32 {
	copy(in.bytes(args[0], uint64(len(in.pending))), in.pending)
	return 0
}

// copyOutput returns a copy of a result or request. Checking it will cost more than copying it.
func (in *instance) copyOutput(args []uint64) []byte {
	length := int(uint32(args[1]))
	if length > in.limits.OutputBytes {
		in.abort(errorf(TooLarge, "produced %d bytes of output; the limit is %d", length, in.limits.OutputBytes))
	}
	in.charge(length)
	return bytes.Clone(in.bytes(args[0], args[1]))
}

func (in *instance) setResult(args []uint64) int32 {
	in.output = in.copyOutput(args)
	return 0
}

func (in *instance) reject(args []uint64) int32 {
	if message := in.bytes(args[0], args[1]); in.rejection == nil {
		in.rejection = &Error{Rejected, printable(message)}
	}
	return 0
}

func (in *instance) log(args []uint64) int32 {
	in.logLine(in.bytes(args[0], args[1]))
	return 0
}

func (in *instance) logLine(line []byte) {
	if in.call.Log == nil || in.loggedBytes > in.limits.LogBytes {
		return
	}
	const lineOverhead = 32
	if in.loggedBytes += min(len(line), maxMessageBytes) + lineOverhead; in.loggedBytes > in.limits.LogBytes {
		in.call.Log("(further output of this call is dropped)")
		return
	}
	in.call.Log(printable(line))
}

// request serves the message [op, args]. It returns the length of the reply, or -1 if the call has failed.
func (in *instance) request(args []uint64) int32 {
	if in.hostCalls++; in.hostCalls > in.limits.HostCalls {
		in.abort(errorf(TooLarge, "exceeded the limit of %d requests", in.limits.HostCalls))
	}
	if in.failure == nil {
		in.pending, in.failure = in.serve(in.copyOutput(args))
	}
	if in.failure != nil {
		in.pending = nil
		return -1
	}
	in.pending = orNull(in.pending)
	return int32(len(in.pending))
}

func (in *instance) serve(message []byte) (doc.Raw, error) {
	const envelope = 2 // the message and its arguments enclose a document
	request, err := doc.Canonicalize(message, doc.Limits{MaxBytes: in.limits.OutputBytes, MaxDepth: doc.Form2.MaxDepth() + envelope, Form: doc.Form2})
	if err != nil {
		return nil, errorf(BadOutput, "a request is not a valid value: %s", printable([]byte(err.Error())))
	}
	name, _ := doc.Element(request, 0)
	args, _ := doc.Element(request, 1)
	text, _ := name.Text()
	op := printable(text)
	switch {
	case op == "settings" && in.call.Settings == nil:
		return doc.EmptyMap(), nil
	case op == "settings":
		return in.call.Settings, nil
	case op == "now":
		return doc.AppendTime(nil, in.call.Now), nil
	case op == "" || args.Kind() != doc.KindMap:
		return nil, errorf(BadOutput, "a request is not an array of an operation and an object")
	case in.call.Host == nil:
		return nil, errorf(Denied, "the operation %.40q is not available to this handler", op)
	case in.ctx.Err() != nil:
		return nil, in.ctx.Err()
	}
	start := time.Now()
	reply, err := in.call.Host(in.ctx, op, args)
	in.sliceStart = in.sliceStart.Add(time.Since(start)) // waiting is not the guest's CPU time
	return reply, err
}

// WASI's error numbers.
const (
	errnoSuccess = 0
	errnoBadFile = 8
)

// wasiFunctions is as much of WASI as a language's runtime needs to start. There are no arguments,
// environment variables, files or sockets. Standard output and error go to the log.
func wasiFunctions() map[string]hostFunction {
	constant := func(errno int32) func(*instance, []uint64) int32 {
		return func(*instance, []uint64) int32 { return errno }
	}
	functions := map[string]hostFunction{"proc_exit": {signature{i32, ""}, (*instance).exit}}
	// Each letter of params is an i32, or as a capital an i64.
	add := func(params string, run func(*instance, []uint64) int32, names ...string) {
		for _, name := range names {
			functions[name] = hostFunction{signature{strings.NewReplacer("i", i32, "I", i64).Replace(params), i32}, run}
		}
	}
	add("", constant(errnoSuccess), "sched_yield")
	add("ii", constant(errnoSuccess), "args_get", "environ_get")
	add("ii", (*instance).emptyList, "args_sizes_get", "environ_sizes_get")
	add("ii", (*instance).random, "random_get")
	add("iIi", (*instance).clock, "clock_time_get")
	add("iiii", (*instance).write, "fd_write")
	add("iiii", (*instance).sleep, "poll_oneoff")

	// Go links these into any program that imports os, as fmt does.
	for params, names := range map[string]string{
		"i":         "fd_close fd_sync",
		"ii":        "fd_fdstat_get fd_fdstat_set_flags fd_filestat_get fd_prestat_get sock_shutdown",
		"iI":        "fd_filestat_set_size",
		"iII":       "fd_fdstat_set_rights",
		"iii":       "fd_prestat_dir_name path_create_directory path_remove_directory path_unlink_file sock_accept",
		"iIii":      "fd_seek",
		"iiii":      "fd_read",
		"iiiIi":     "fd_pread fd_pwrite fd_readdir",
		"iiiii":     "path_filestat_get path_symlink",
		"iiiiii":    "path_readlink path_rename",
		"iiiiiii":   "path_link",
		"iiiiIIi":   "path_filestat_set_times",
		"iiiiiIIii": "path_open",
	} {
		add(params, constant(errnoBadFile), strings.Fields(names)...)
	}
	return functions
}

func (in *instance) exit(args []uint64) int32 {
	in.abort(errorf(Trapped, "exited with status %d", uint32(args[0])))
	return 0
}

func (in *instance) emptyList(args []uint64) int32 {
	clear(in.bytes(args[0], 4))
	clear(in.bytes(args[1], 4))
	return errnoSuccess
}

func (in *instance) random(args []uint64) int32 {
	b := in.bytes(args[0], args[1])
	in.charge(8 * len(b))
	_, _ = rand.Read(b) // it never fails
	return errnoSuccess
}

// clock gives the call's time, or a counter as the monotonic time. So a guest cannot time anything.
func (in *instance) clock(args []uint64) int32 {
	nanos := uint64(in.call.Now.UnixNano())
	if uint32(args[0]) != 0 {
		in.monotonic += uint64(time.Microsecond)
		nanos = in.monotonic
	}
	binary.LittleEndian.PutUint64(in.bytes(args[2], 8), nanos)
	return errnoSuccess
}

// sleep returns at once, as if the timeout of the first subscription had passed.
func (in *instance) sleep(args []uint64) int32 {
	subscription, event := in.bytes(args[0], 48), in.bytes(args[1], 32)
	if subscription[8] != 0 { // not a clock
		return errnoBadFile
	}
	in.monotonic += binary.LittleEndian.Uint64(subscription[24:])
	clear(event[copy(event, subscription[:8]):])
	binary.LittleEndian.PutUint32(in.bytes(args[3], 4), 1)
	return errnoSuccess
}

func (in *instance) write(args []uint64) int32 {
	if fd := uint32(args[0]); fd != 1 && fd != 2 {
		return errnoBadFile
	}
	written := 0
	for i := range uint64(uint32(args[2])) {
		vector := in.bytes(args[1]+8*i, 8)
		text := in.bytes(uint64(binary.LittleEndian.Uint32(vector)), uint64(binary.LittleEndian.Uint32(vector[4:])))
		written += len(text)
		for part := range bytes.Lines(text) {
			in.charge(hostCallFuel)
			part, ended := bytes.CutSuffix(part, []byte("\n"))
			in.line = append(in.line, part[:min(len(part), maxMessageBytes-len(in.line))]...)
			if ended {
				in.flushLine()
			}
		}
	}
	binary.LittleEndian.PutUint32(in.bytes(args[3], 4), uint32(written))
	return errnoSuccess
}

func (in *instance) flushLine() {
	if len(in.line) > 0 {
		in.logLine(in.line)
		in.line = in.line[:0]
	}
}
