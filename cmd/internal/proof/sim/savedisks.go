package sim

import (
	"os"
	"path/filepath"
)

// copyDisks returns each node's disk as a kill would leave it now, by the node's ID.
func (c *Cluster) copyDisks() map[string]*disk {
	copies := map[string]*disk{}
	for _, n := range c.Nodes {
		n.Drive.mu.Lock()
		copies[n.ID] = n.Drive.disk.clone()
		n.Drive.mu.Unlock()
	}
	return copies
}

// SaveDisks writes the nodes' files as of the first halt of a replica, into one subdirectory of dir for each node. A
// run is not exactly reproducible, so they may be the only evidence of a divergence. It reports whether a replica
// has halted.
func (r *Result) SaveDisks(dir string) (halted bool, err error) {
	if r.disksAtHalt == nil {
		return false, nil
	}
	if err := os.RemoveAll(dir); err != nil {
		return true, err
	}
	for id, d := range r.disksAtHalt {
		if err := d.save(d.root, filepath.Join(dir, id)); err != nil {
			return true, err
		}
	}
	return true, nil
}

// save writes a file or directory to the real file system. No process may use the disk.
func (d *disk) save(n *inode, path string) error {
	if !n.dir {
		content := make([]byte, n.size)
		_, _ = d.readAt(n, content, 0) // it fails only with io.EOF, for an empty file
		return os.WriteFile(path, content, 0o600)
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	for name, child := range n.children {
		if err := d.save(child, filepath.Join(path, name)); err != nil {
			return err
		}
	}
	return nil
}
