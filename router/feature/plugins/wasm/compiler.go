package wasm

import (
	"fmt"
	"runtime"
	"sync"

	"github.com/tetratelabs/wazero"
	"golang.org/x/sys/cpu"
)

// CompilerError returns why this process interprets modules, or nil if it compiles them to machine code.
// wazero makes the same checks, but does not report their result.
var CompilerError = sync.OnceValue(func() error {
	if runtime.GOARCH != "arm64" && (runtime.GOARCH != "amd64" || !cpu.X86.HasSSE41) {
		return fmt.Errorf("there is no compiler for this %s processor", runtime.GOARCH)
	}
	if err := probeExecutableMemory(); err != nil {
		return fmt.Errorf("memory cannot be made executable: %w (remove MemoryDenyWriteExecute from the systemd unit, "+
			"or allow execmem in SELinux)", err)
	}
	return nil
})

func runtimeConfig() wazero.RuntimeConfig {
	if CompilerError() != nil {
		return wazero.NewRuntimeConfigInterpreter()
	}
	return wazero.NewRuntimeConfig()
}
