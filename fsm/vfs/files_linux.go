package vfs

import (
	"math"

	"golang.org/x/sys/unix"
)

// freeFiles returns the number of free inodes in the file system of dir.
func freeFiles(dir string) uint64 {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil || s.Files == 0 {
		return math.MaxUint64 // btrfs allocates inodes on demand
	}
	return s.Ffree
}
