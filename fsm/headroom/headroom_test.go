package headroom

import (
	"math"
	"runtime"
	"runtime/debug"
	"testing"
	"time"
)

func TestHeapIsBounded(t *testing.T) {
	const mebibyte = 1 << 20
	if debug.SetMemoryLimit(-1) == math.MaxInt64 && !Has(1<<50) {
		t.Error("there is no room without a limit")
	}
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(100 * mebibyte))
	held := make([]byte, 50*mebibyte)
	runtime.GC()
	if !Has(10*mebibyte) || Has(30*mebibyte) {
		t.Errorf("with 50 of 100 MiB in use: 10 more fit: %t; 30 more fit: %t", Has(10*mebibyte), Has(30*mebibyte))
	}
	runtime.KeepAlive(held)
	collected = time.Time{}
	if !Has(30 * mebibyte) {
		t.Error("garbage counts as live")
	}
}
