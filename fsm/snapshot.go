package fsm

import (
	"errors"
	"fmt"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
)

// Export is the group's state at one applied index, ready to be streamed to
// another replica: Applied, Size (exact), WriteTo, Close.
type Export = mvcc.Export

// Importer receives the stream at the other replica. It is an io.Writer, and ends with Finish or Abort.
type Importer = mvcc.Importer

// Imported is a completely received stream, ready for Install.
type Imported = mvcc.Imported

// Snapshot pins the current state for a Raft snapshot, while Apply continues. The export keeps deleted data on disk,
// so it must be closed promptly.
func (m *Machine) Snapshot() (*Export, error) {
	if err := m.Err(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrHalted, err)
	}
	m.swap.RLock()
	x, err := m.engine.NewExport(m.group)
	m.swap.RUnlock()
	if err != nil {
		return nil, err
	}
	at, err := readMeta(x, m.group)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("snapshot of %s: %w", m.group, err), x.Close())
	}
	x.Applied = at.applied
	return x, nil
}

// NewImporter starts an import for this group in dir, which it empties.
func (m *Machine) NewImporter(dir string) (*Importer, error) {
	return m.engine.NewImporter(dir, m.group)
}

// Install replaces the group's state with an import, atomically and durably, and then removes the import. An import
// that is not ahead of the applied index is not used: Apply has overtaken it, or it was installed before. The state is
// flushed all the same, because the caller removes the log up to the import's index in either case.
//
// It may be called again after a crash at any point. mvcc.OpenImported finds an unfinished installation.
func (m *Machine) Install(i *Imported) error {
	m.applyMu.Lock()
	defer m.applyMu.Unlock()
	if i.Group != m.group {
		return fmt.Errorf("installing in %s: the snapshot is of %s", m.group, i.Group)
	}
	if err := m.Err(); err != nil {
		return fmt.Errorf("%w: %w", ErrHalted, err)
	}
	// Without this flush, replace would wait for one while it blocks readers.
	if !mutant.On(mutant.InstallUnflushed) {
		if err := m.engine.FlushNow(); err != nil {
			return m.halt(fmt.Errorf("flushing the state of %s: %w", m.group, err))
		}
	}
	if i.Applied > m.Applied() {
		if err := m.replace(i); err != nil {
			return m.halt(err)
		}
		m.log.Info("snapshot installed", "applied", i.Applied)
	}
	return i.Remove()
}

// replace replaces the group's rows with those of the import, and reloads the in-memory state.
func (m *Machine) replace(i *Imported) error {
	m.swap.Lock()
	defer m.swap.Unlock()
	if err := m.engine.Install(i); err != nil {
		return err
	}
	if err := m.load(); err != nil {
		return fmt.Errorf("after installing a snapshot of %s: %w", m.group, err)
	}
	if mutant.On(mutant.RequestsLost) {
		m.metadata.results, m.metadata.count = nil, 0
		clear(m.metadata.table)
		m.published.results = 0
	}
	if m.Applied() != i.Applied {
		return fmt.Errorf("the snapshot of %s says it is at %d, and is at %d: %w", m.group, i.Applied, m.Applied(), ErrDamaged)
	}
	return nil
}
