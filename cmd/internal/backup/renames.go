package backup

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// Backups follow a collection by its ID, so a rename or an undrop needs no new copy of its documents. A
// manifest has the names as of its own time, and the changes of the catalog lead back to earlier ones.

// Undropped is the Why of a collection that the previous backup does not have as a live one.
const Undropped = "it may have been undropped since the previous backup"

// undropped reports whether some changes bring a collection back.
func undropped(changes []api.CatalogChange, id uint32) bool {
	return slices.ContainsFunc(changes, func(c api.CatalogChange) bool {
		return c.Collection.ID == id && c.What == api.CatalogCreated && c.From != ""
	})
}

// predates reports whether a collection that the last backup lacks may have documents from before it.
func predates(last *Copy, held *client.Held, info *client.CollectionInfo) bool {
	forgotten := last.RevisionsFrom != 0 && held.CatalogFrom > uint64(last.Time)
	return info.CreatedAt <= uint64(last.Time) && (forgotten || undropped(held.Catalog, info.ID))
}

// addReplaced adds to a full backup the collections that a rename has replaced just after its time. The
// catalog is that late only if it was changing all the time.
func (c *Copy) addReplaced(held *client.Held) {
	later := api.ChangesAfter(held.Catalog, held.Time)
	for _, change := range later {
		info := &change.Collection
		name, _ := api.NameBefore(later, info.ID)
		if change.What != api.CatalogDropped || change.From == "" || name == "" || info.CreatedAt > held.Time || c.collection(info.ID) != nil {
			continue
		}
		c.Collections = append(c.Collections, Collection{
			ID: info.ID, Name: name, CreatedAt: client.Timestamp(info.CreatedAt), DroppedAt: client.Timestamp(change.Time), Options: OptionsOf(info.Options), Has: Whole,
		})
		for _, r := range slices.Backward(held.Revisions.List) {
			if r.Collection == info.ID && r.Time > held.Time {
				c.undo(&r)
			}
		}
	}
}

// maxRereads is how often a backup reads the definitions of collections that are renamed meanwhile.
const maxRereads = 50

// settleDefinitions reads again the definitions that a rename may have mixed up, because they are requested
// by name. It returns the catalog's changes up to a moment after the last read.
func (c *creating) settleDefinitions(ctx context.Context) (*client.Held, error) {
	m := &c.state.Copy
	known := uint64(m.Time)
	for range maxRereads {
		later, err := c.hold(ctx)
		if err != nil {
			return nil, err
		}
		moved := map[uint32]*api.CatalogChange{} // the last change of each
		for _, change := range api.ChangesAfter(later.Catalog, known) {
			if id := change.Collection.ID; moved[id] != nil || change.From != "" && m.collection(id) != nil {
				moved[id] = &change
			}
			known = change.Time
		}
		if len(moved) == 0 {
			return later, nil
		}
		for id, change := range moved {
			if x := m.collection(id); change.What == api.CatalogDropped || change.What == api.CatalogGone {
				x.Policies = nil // the revisions of the drop have them, and the indexes
			} else if err := c.definitions(ctx, x, change.Collection.Name); err != nil {
				return nil, err
			}
		}
	}
	return nil, errors.New("collections were renamed whenever their definitions were read (retry)")
}

// renamedAway reports whether a collection has lost its name to a rename since the backup's time. A scan at
// that time still finds it.
func (c *creating) renamedAway(ctx context.Context, x *Collection) (bool, error) {
	m := &c.state.Copy
	later, err := c.hold(ctx)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(api.ChangesAfter(later.Catalog, uint64(m.Time)), func(change api.CatalogChange) bool {
		return change.Collection.ID == x.ID && change.From == x.Name
	}), nil
}

// nameAsOf gives the collections the names that they had at an earlier time. Those that were dropped then count
// as not created yet.
func (c *Copy) nameAsOf(at client.Timestamp, previous *Copy, o *RestoreOptions) {
	later := api.ChangesAfter(c.Catalog, uint64(at))
	earlier := previous.byID()
	for _, list := range [][]Collection{c.Collections, c.Dropped} {
		for i := range list {
			x := &list[i]
			name, mentioned := api.NameBefore(later, x.ID)
			if mentioned && name == "" {
				x.CreatedAt = math.MaxUint64
			}
			x.Name = cmp.Or(name, x.Name)
			if was := earlier[x.ID]; c.CatalogFrom > at && was != nil && was.Name != x.Name {
				o.Say("%s was renamed to %s after %s, and the backups do not record when: it has the later name", was.Name, x.Name, when(previous.Time))
			}
		}
	}
}
