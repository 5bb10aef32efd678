package vfs

import "strings"

// Ordered makes the storage engine safe on file systems that persist directory entries in any order until the
// directory is synced, as POSIX allows.
//
// The engine switches to a new manifest by creating a marker file that names it, and syncs the directory only
// afterwards. A power loss in between may keep the marker and lose the manifest, and then the store cannot be opened.
// So Ordered also syncs the directory before a marker is created. That is rare: at every open, and when a manifest is
// full.
func Ordered(fs FS) FS { return ordered{fs} }

type ordered struct{ FS }

func (o ordered) Create(name string, c WriteCategory) (File, error) {
	if strings.HasPrefix(o.PathBase(name), "marker.") {
		if err := SyncDir(o.FS, o.PathDir(name)); err != nil {
			return nil, err
		}
	}
	return o.FS.Create(name, c)
}

// Unwrap returns the underlying file system, for the storage engine.
func (o ordered) Unwrap() FS { return o.FS }
