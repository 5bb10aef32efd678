package api

import (
	"cmp"
	"slices"
	"strings"
)

// Actions that change which collection a name stands for. They need cluster level 4.
const (
	AlterRename AlterAction = 18 // gives Name's collection the name To, as Rename says
	AlterClone  AlterAction = 19 // creates Name, empty, with the definition and the hash name of To
	AlterUndrop AlterAction = 20 // brings back the last dropped collection of Name, as To if that is set
	AlterPurge  AlterAction = 21 // removes the dropped collections of Name for good
)

// RenameMode says what AlterRename does if the target exists.
type RenameMode uint8

// The modes.
const (
	RenameOnly    RenameMode = 0 // the request fails
	RenameReplace RenameMode = 1 // the target is dropped in the same step
	RenameSwap    RenameMode = 2 // the target must exist, and gets the source's name
)

// TemporaryPrefix begins the names of collections that are filled before they get their real names.
const TemporaryPrefix = "system.tmp."

// IsTemporary reports whether a name begins with TemporaryPrefix.
func IsTemporary(name string) bool { return strings.HasPrefix(name, TemporaryPrefix) }

// Hash is the name by which the collection's documents are assigned to partitions (Partition).
func (c *CollectionInfo) Hash() string { return cmp.Or(c.HashName, c.Name) }

// ChangesAfter returns the changes of a journal that take effect after a time. Those of one rename
// take effect together, at the time of the last.
func ChangesAfter(all []CatalogChange, at uint64) []CatalogChange {
	i := len(all)
	for i > 0 && (all[i-1].Time > at || all[i-1].More && i < len(all)) {
		i--
	}
	return slices.Clip(all[i:])
}

// NameBefore returns the name that a collection had before some changes, if they mention it. The name
// is empty if the collection was dropped then.
func NameBefore(later []CatalogChange, id uint32) (name string, mentioned bool) {
	for i := range later {
		switch c := &later[i]; {
		case c.Collection.ID != id:
		case c.What == CatalogCreated && c.From != "":
			return "", true
		default:
			return cmp.Or(c.From, c.Collection.Name), true
		}
	}
	return "", false
}
