// Package routertest runs the engines of several nodes in one test. State machines and the placement
// machine are real; logs and the network are function calls, so that a test chooses leaders and faults.
//
// It does not import the engine, so the tests inside the engine's packages can use it. A test binary links
// the engine by importing routertest/link from an external test package.
package routertest

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"unsafe"
	"weak"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// FakeNode is the engine of one node.
type FakeNode struct {
	*router.Router
	// Serve runs a request of the native protocol as another node's.
	Serve       func(ctx context.Context, kind api.Kind, body []byte, send router.Send) (api.Message, error)
	Close       func()
	BuildUnique func(context.Context, *placement.View)
	// Coordinators returns the number of commits that the node coordinates.
	Coordinators func() int
	Components   []any
}

// NewFakeNode starts an engine. Package link sets it.
var NewFakeNode func(router.Options) *FakeNode

// Component returns the component of a node that has type T, such as *exec.Executor.
func Component[T any](n *FakeNode) T {
	for _, c := range n.Components {
		if c, ok := c.(T); ok {
			return c
		}
	}
	panic("routertest: no such component")
}

// CheckCopies fails the test if remember keeps the memory of its text, which stands for a request's body.
func CheckCopies(t *testing.T, remember func(i int, text string)) {
	t.Helper()
	var bodies []weak.Pointer[byte]
	for i := range 200 {
		body := make([]byte, 64<<10)
		text := fmt.Appendf(body[:0], "text %d", i)
		bodies = append(bodies, weak.Make(&body[0]))
		remember(i, unsafe.String(&text[0], len(text)))
	}
	runtime.GC()
	kept := 0
	for _, b := range bodies {
		if b.Value() != nil {
			kept++
		}
	}
	if kept > 1 { // the last one may still be on the stack
		t.Errorf("%d of %d bodies are kept", kept, len(bodies))
	}
	runtime.KeepAlive(remember)
}
