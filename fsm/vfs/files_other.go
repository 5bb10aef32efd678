//go:build !linux

package vfs

import "math"

// freeFiles reports no limit, because the number is unknown on this platform.
func freeFiles(string) uint64 { return math.MaxUint64 }
