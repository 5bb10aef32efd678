package idb

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"unsafe"
)

// Handler serves a call. Its result is encoded by Of. An error rejects the write, aborts the transaction or
// fails the query.
type Handler func(input Value) (any, error)

var handlers = map[string]Handler{}

// Function registers a function for queries. Its input is the array of arguments.
func Function(name string, h Handler) { handlers["function/"+name] = h }

// Hook registers a write hook. Its input is {collection, id, old, new, user}. It returns the document to
// store, or nil to leave the write unchanged.
func Hook(name string, h Handler) { handlers["hook/"+name] = h }

// Trigger registers a trigger. Its input is {collection, id, op, old, new, key}.
func Trigger(name string, h Handler) { handlers["trigger/"+name] = h }

// Procedure registers a stored procedure. Its input is the caller's argument.
func Procedure(name string, h Handler) { handlers["procedure/"+name] = h }

// Merge registers a merge function. Its input is {collection, id, field, base, ours, theirs}.
func Merge(name string, h Handler) { handlers["merge/"+name] = h }

// ErrFailed is the error of a request. The database knows the cause, and fails the call with it.
var ErrFailed = errors.New("the request failed")

// Request performs an operation of the plugin ABI, such as "find" or "http".
func Request(op string, args D) (Value, error) {
	n := hostRequest(string(Of([]any{op, args})))
	if n < 0 {
		return nil, ErrFailed
	}
	return read(n), nil
}

// Get returns a document, or null.
func Get(collection string, id any) (Value, error) {
	return Request("get", D{"collection": collection, "id": id})
}

// Find returns the documents that match a filter.
func Find(collection string, filter any) ([]Value, error) {
	found, err := Request("find", D{"collection": collection, "filter": filter})
	return found.Items(), err
}

// Insert stores a new document, and returns its ID.
func Insert(collection string, document any) (Value, error) {
	return Request("insert", D{"collection": collection, "document": document})
}

// Put stores or replaces a document.
func Put(collection string, id, document any) error {
	_, err := Request("put", D{"collection": collection, "id": id, "document": document})
	return err
}

// Update applies update operators, and reports whether the document exists or was created.
func Update(collection string, id, update any, upsert bool) (bool, error) {
	done, err := Request("update", D{"collection": collection, "id": id, "update": update, "upsert": upsert})
	return done.Bool(), err
}

// Delete removes a document.
func Delete(collection string, id any) error {
	_, err := Request("delete", D{"collection": collection, "id": id})
	return err
}

// Settings returns the plugin's settings.
func Settings() Value {
	settings, _ := Request("settings", nil) // it fails only if the call already has
	return settings
}

// Log writes a line to the plugin's log.
func Log(format string, args ...any) { hostLog(fmt.Sprintf(format, args...)) }

func read(n int32) Value {
	message := make(Value, n)
	hostRead(unsafe.Pointer(unsafe.SliceData(message)))
	return message
}

//lint:ignore U1000 the host calls it
//go:wasmexport idb_call
func call(n int32) {
	defer func() {
		if r := recover(); r != nil {
			hostFail(fmt.Sprint("panic: ", r))
			panic(r)
		}
	}()
	message := read(n).Items()
	name, _ := message[0].Str()
	var result any
	var err error
	if name == "describe" {
		result = slices.Sorted(maps.Keys(handlers))
	} else if h := handlers[name]; h != nil {
		result, err = h(message[1])
	} else {
		err = fmt.Errorf("no handler %s", name)
	}
	if err != nil {
		hostFail(err.Error())
		return
	}
	hostResult(string(Of(result)))
}

// The compiler passes a string as its address and length.

//go:wasmimport idb read
func hostRead(buffer unsafe.Pointer)

//go:wasmimport idb result
func hostResult(value string)

//go:wasmimport idb fail
func hostFail(message string)

//go:wasmimport idb log
func hostLog(line string)

//go:wasmimport idb host
func hostRequest(message string) int32
