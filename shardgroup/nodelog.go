package shardgroup

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/go-hclog"

	files "github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/seglog"
)

// Kinds of keyed records in the node's log. A group has at most one record of each kind.
const (
	keyGroup   = 2 // the group record (GroupSpec)
	keyMarker  = 3 // the marker of the last snapshot
	keyPending = 4 // a snapshot that is being installed
	keyStamp   = 5 // under group 0: the stamp of the log itself; see stores.go
	keyPlaced  = 6 // under group 0: this node's role in the placement group

	keyTakeOver = 7 // the replica must become its group's only member (takeover.go)
	keyRecovery = 8 // under group 0: the recovery to report to the placement group
)

func groupKey(kind byte, g placement.GroupID) seglog.Key {
	return seglog.Key{Kind: kind, Group: uint32(g)}
}

// openNodeLog opens the log that all groups of the node share. A marker file beside the directory records that the
// log was created. Without it, an emptied directory would be mistaken for that of a new node.
func openNodeLog(fs vfs.FS, dir string, o seglog.Options, log hclog.Logger, fatal func(error)) (*seglog.Log, error) {
	made := dir + madeSuffix
	known, err := files.Exists(fs, made)
	if err != nil {
		return nil, fmt.Errorf("shardgroup: open log: %w", err)
	}
	o.Existing, o.Logger = known || o.Existing, log.Named("log")
	o.Fatal = func(err error) { fatal(fmt.Errorf("shardgroup: log: %w", err)) }
	l, err := seglog.Open(fs, dir, o)
	switch {
	case errors.Is(err, seglog.ErrForeign), errors.Is(err, seglog.ErrDamaged):
		return nil, fmt.Errorf("%w: %w (%s)", ErrBadStore, err, AdviceBadStore)
	case errors.Is(err, seglog.ErrNewer):
		return nil, fmt.Errorf("shardgroup: %w (use the version that wrote it, or a newer one)", err)
	case err != nil:
		return nil, fmt.Errorf("shardgroup: %w", err)
	}
	if !known {
		if err := files.WriteFile(fs, made, nil); err != nil {
			return nil, errors.Join(fmt.Errorf("shardgroup: open log: %w", err), l.Close())
		}
	}
	return l, nil
}

const madeSuffix = ".made"

// openOnce opens an engine's directory. A power failure during the very first open can leave files that the engine
// cannot read, so a marker file beside the directory records that the first open completed. If the marker is missing
// and begun is false, the directory never held data, and openOnce re-creates it after a failure.
func openOnce(fs vfs.FS, dir string, begun bool, open func() error) error {
	made := dir + madeSuffix
	known, err := files.Exists(fs, made)
	if err != nil {
		return err
	}
	err = open()
	if err != nil && !known && !begun {
		if err := fs.RemoveAll(dir); err != nil {
			return err
		}
		if err := files.MakeDir(fs, dir); err != nil {
			return err
		}
		err = open()
	}
	if err != nil || known {
		return err
	}
	return files.WriteFile(fs, made, nil)
}
