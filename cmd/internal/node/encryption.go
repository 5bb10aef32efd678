package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/crypt"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
)

// rewriteRetry is the pause after a failed attempt to finish the encryption of a node.
const rewriteRetry = 2 * time.Second

// openKeys unwraps the data keys of a directory, and changes nothing. It returns nil if there are none.
func openKeys(ctx context.Context, fs vfs.FS, dir string, id identity, master crypt.Master) (*crypt.KeyFile, error) {
	keys, err := crypt.OpenKeyFile(ctx, fs, filepath.Join(dir, fileKeys), master)
	switch {
	case err == nil:
		return keys, nil
	case !errors.Is(err, os.ErrNotExist):
		return nil, fmt.Errorf("data directory %s: %w", dir, err)
	case id.Format >= encryptedFormat:
		return nil, fmt.Errorf("data directory %s is encrypted, and its %s file is missing (%s)", dir, fileKeys, shardgroup.AdviceBadStore)
	}
	return nil, nil
}

// unlock opens the directory's keys, if it is encrypted.
func (d *dataDir) unlock(ctx context.Context, master crypt.Master) (err error) {
	d.keyFile, err = openKeys(ctx, d.fs, d.path, d.id, master)
	return err
}

// encrypt has the directory encrypt what is written from now on. The keys are on disk before the identity
// requires them, and that keeps older versions out before anything is encrypted.
func (d *dataDir) encrypt(ctx context.Context, master crypt.Master) (err error) {
	if d.keyFile == nil {
		used, err := vfs.Exists(d.fs, filepath.Join(d.path, "log"))
		if err == nil {
			d.keyFile, err = crypt.CreateKeyFile(ctx, d.fs, filepath.Join(d.path, fileKeys), master, time.Now())
		}
		if err == nil && !used {
			err = d.keyFile.Retire()
		}
		if err != nil {
			return fmt.Errorf("data directory %s cannot be encrypted: %w", d.path, err)
		}
	}
	if d.id.Format == encryptedFormat {
		return nil
	}
	d.id.Format = encryptedFormat
	return d.writeJSON(fileIdentity, d.id)
}

// nodeFiles rewrites the files of a node (admin.Files).
type nodeFiles struct {
	n        *Node
	turn     router.Turn // is held during a rewrite
	rotation string      // guarded by turn; the last one that has created a key
}

func (f *nodeFiles) Barrier(ctx context.Context) (shardgroup.Barrier, error) {
	return f.n.host.Barrier(ctx)
}

func (f *nodeFiles) AwaitBarrier(ctx context.Context, b shardgroup.Barrier) error {
	return f.n.host.AwaitBarrier(ctx, b)
}

func (f *nodeFiles) Rewrite(ctx context.Context, b shardgroup.Barrier) error {
	return f.turn.Do(ctx, func() error {
		if _, err := f.n.places.Refresh(ctx); err != nil { // for the copy of the catalog
			return err
		}
		return f.rewrite(ctx, b)
	})
}

func (f *nodeFiles) Rotate(ctx context.Context, id string) error {
	keys := f.n.dir.keyFile
	if keys == nil {
		return nil
	}
	return f.turn.Do(ctx, func() error {
		if f.rotation != id {
			if err := keys.Rotate(ctx, time.Now()); ctx.Err() != nil {
				return ctx.Err()
			} else if err != nil {
				return api.Refuse(api.CodeBadClusterRequest, "node %s keeps its keys: %v", f.n.self, err)
			}
			f.rotation = id
		}
		return f.rewrite(ctx, nil)
	})
}

// finish rewrites the files that predate the active key: after encryption was switched on, or after a
// restart in the middle of a rotation.
func (f *nodeFiles) finish(ctx context.Context) {
	keys := f.n.dir.keyFile
	for attempt := 0; keys != nil && keys.Contents().Rewriting && ctx.Err() == nil; attempt++ {
		err := f.turn.Do(ctx, func() error {
			if !keys.Contents().Rewriting {
				return nil
			}
			return f.rewrite(ctx, nil)
		})
		if err != nil && ctx.Err() == nil {
			if attempt%30 == 1 { // the first attempt may precede the elections
				f.n.log.Warn("older files cannot be encrypted yet", "error", err)
			}
			router.Pause(ctx, rewriteRetry)
		}
	}
}

// rewrite replaces all files, and then deletes the keys that none of them uses.
func (f *nodeFiles) rewrite(ctx context.Context, b shardgroup.Barrier) error {
	if err := f.n.host.Rewrite(ctx, b); err != nil {
		return err
	}
	_ = f.n.queries.save(ctx, true) // the check below finds a file under an older key
	if err := f.n.places.RewriteCache(); err != nil {
		return err
	}
	f.n.history.rewrite(ctx)
	f.n.log.Info("all files were rewritten")
	keys := f.n.dir.keyFile
	if keys == nil {
		return nil
	}
	usage, err := f.usage()
	if err != nil {
		return err
	}
	if left := usage.Except(keys.Keyring().Active()); left > 0 {
		return fmt.Errorf("%d bytes are not under the active key yet", left)
	}
	return keys.Retire()
}

func (f *nodeFiles) usage() (crypt.Usage, error) {
	usage, err := f.n.host.Usage()
	if err != nil {
		return nil, err
	}
	for _, name := range []string{fileTopology, fileMetrics, fileQueries} {
		err = errors.Join(err, usage.Add(f.n.dir.fs, filepath.Join(f.n.dir.path, name), func(string) (int64, bool) { return 0, true }))
	}
	return usage, err
}

func (f *nodeFiles) Encryption() (status api.NodeEncryption, _ error) {
	usage, err := f.usage()
	if err != nil {
		return status, err
	}
	status.PlainBytes = usage[crypt.Plain]
	if f.n.dir.keyFile == nil {
		return status, nil
	}
	contents := f.n.dir.keyFile.Contents()
	status.Enabled, status.Source, status.MasterKey = true, contents.Master.Source, contents.Master.ID
	for i, key := range contents.Keys {
		status.Keys = append(status.Keys, api.DataKey{
			ID: fmt.Sprint(key.ID), Active: i == len(contents.Keys)-1, CreatedAt: uint64(key.CreatedAt.UnixMilli()), Bytes: usage[key.ID],
		})
	}
	return status, nil
}
