//go:build unix

package wasm

import (
	"errors"

	"golang.org/x/sys/unix"
)

// probeExecutableMemory does to one page what the compiler does to its code.
func probeExecutableMemory() error {
	page, err := unix.Mmap(-1, 0, 1, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return err
	}
	err = unix.Mprotect(page, unix.PROT_READ|unix.PROT_EXEC)
	return errors.Join(err, unix.Munmap(page))
}
