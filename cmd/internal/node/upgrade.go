package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/impossibledb/idb/fsm/crypt"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
)

// Upgrade says whether this build can go on with a data directory.
type Upgrade struct {
	Node string `json:"node"`
	// Format is the directory's, and Becomes what this build makes of it at its first start.
	Format  int `json:"format"`
	Becomes int `json:"becomes"`
	// Level is the cluster level that the node knew last; 0: it knew none.
	Level uint32 `json:"clusterLevel"`
	// Refused is why this build does not start with it; empty: it does.
	Refused string `json:"refused,omitempty"`
}

// CheckUpgrade looks at a data directory, whose node may run, and changes nothing.
func CheckUpgrade(ctx context.Context, path string, master crypt.Master) (*Upgrade, error) {
	fs := vfs.OS()
	id, err := whose(fs, path)
	if err != nil {
		return nil, err
	}
	u := &Upgrade{Node: id.Node, Format: id.Format, Becomes: max(formatVersion, min(id.Format, encryptedFormat))}
	switch {
	case id.Format > encryptedFormat:
		u.Refused = fmt.Sprintf("a newer idb wrote the directory: it has format %d, and this one reads up to %d (use that one, or a newer one)", id.Format, encryptedFormat)
	case id.Format < oldestFormat:
		u.Refused = fmt.Sprintf("the directory has format %d, and this idb reads from %d on (export the collections with the idb that wrote it, and import them into a new cluster)", id.Format, oldestFormat)
	}
	keys, err := openKeys(ctx, fs, path, id, master)
	if err != nil && u.Refused == "" {
		u.Refused = err.Error()
	}
	state, err := placement.Cached(keys.Keyring().FS(fs), filepath.Join(path, fileTopology))
	if errors.Is(err, placement.ErrNewer) && u.Refused == "" {
		u.Refused = fmt.Sprintf("the cluster has a newer level than %d, which is the newest that this idb reads (use a newer one)", placement.LatestLevel)
	}
	if err == nil && state != nil {
		u.Level = uint32(max(state.Level, placement.Level1))
	}
	return u, nil
}
