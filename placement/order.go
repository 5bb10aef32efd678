package placement

import (
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
)

// A collection in insertion order has an index of its documents' creation timestamps, named api.Natural. It is
// built and moved like any other, but clients neither list nor change it.

// checkOrder rejects the order and the cap of a collection that cannot have them.
func checkOrder(o api.CollectionOptions) error {
	switch {
	case o.Order > api.OrderByID:
		return fmt.Errorf("the order %d is unknown (use 1 for insertion order, or 2 for ID order)", o.Order)
	case o.Capped() && o.Order == api.OrderByID:
		return errors.New("a capped collection has insertion order")
	case o.CappedBytes > api.MaxCappedBytes || o.CappedDocuments > api.MaxCappedDocuments:
		return fmt.Errorf("a capped collection has at most %d bytes and %d documents", uint64(api.MaxCappedBytes), api.MaxCappedDocuments)
	}
	return nil
}

// withOrder returns options as they are stored. fallback is the order if they name none.
func withOrder(o api.CollectionOptions, fallback api.DocumentOrder) api.CollectionOptions {
	ordered := o.InsertionOrder() || o.Order == 0 && fallback == api.OrderByInsertion
	if o.Order = 0; ordered {
		o.Order = api.OrderByInsertion
	}
	return o
}

// defaultOrder is the order of a new collection whose options name none.
func (s *State) defaultOrder(name string) api.DocumentOrder {
	if isSystem(name) {
		return 0
	}
	return s.Settings.Order
}

// usesOrder reports whether options need Level4.
func usesOrder(o api.CollectionOptions) bool {
	return o.Order != 0 || o.CappedBytes != 0 || o.CappedDocuments != 0
}

// IsOrder reports whether the index is that of the insertion order.
func (x *Index) IsOrder() bool { return x.Spec.Name == api.Natural }

func (c *Collection) lacksOrderIndex() bool {
	return c.Options.InsertionOrder() && !slices.ContainsFunc(c.Indexes, func(x Index) bool { return x.IsOrder() })
}

// rejectOrder returns why a new or changed descriptor cannot have its order or its cap, or nil.
func (s *State) rejectOrder(c *Collection) *Result {
	switch o := c.Options; {
	case o.CappedDocuments > 0 && !o.Capped():
		return reject(api.CodeBadCollection, "%s: a limit on the number of documents needs a capped size", c.Name)
	case o.Capped() && (c.Policy(api.PolicyStreams) != nil || c.Policy(api.PolicyMaterialized) != nil || len(s.Collections.Referrers(c.Name)) > 0):
		return reject(api.CodeBadCollection, "%s: a stream collection, a materialized view or the target of a reference cannot be capped", c.Name)
	case c.lacksOrderIndex() && (len(c.Indexes) >= api.MaxIndexes || s.NextIndex >= maxIndexID):
		return reject(api.CodeBadIndex, "%s: insertion order needs an index, and the limit of indexes is reached (drop one first)", c.Name)
	}
	return nil
}

// addOrderIndex completes a descriptor whose change s.Catalog already counts.
func (s *State) addOrderIndex(c *Collection) {
	if c.lacksOrderIndex() {
		s.NextIndex++
		c.Indexes = append(slices.Clip(c.Indexes), Index{ID: s.NextIndex, Spec: index.OrderSpec(), CreatedAt: c.CreatedAt, Building: s.groupIDs()})
		c.IndexesAt = s.Catalog
	}
}

// changeOrder applies the order and the cap of a SetOptions.
func (c *SetOptions) changeOrder(o *api.CollectionOptions) error {
	if c.Options.Order == api.OrderByID && o.InsertionOrder() {
		return errors.New("a collection keeps its insertion order (copy the documents into another one)")
	}
	if c.Options.CappedBytes != 0 {
		o.CappedBytes = c.Options.CappedBytes
	}
	if c.CappedDocuments {
		o.CappedDocuments = c.Options.CappedDocuments
	}
	*o = withOrder(*o, c.Options.Order)
	return nil
}

const (
	// orderMark precedes the order and the cap in options that have them. It stands where the number of unique
	// constraints would, so other options keep their released bytes.
	orderMark = 127
	// orderSection begins the default order in a record that has settings, unless it is 0.
	orderSection = 122
)

func (f *codec) orderOptions(o *api.CollectionOptions) {
	if f.section(orderMark, usesOrder(*o)) {
		number(f, &o.Order)
		number(f, &o.CappedBytes, &o.CappedDocuments)
		f.require(usesOrder(*o), "options without an order")
	}
}

func (f *codec) defaultOrder(o *api.DocumentOrder) {
	if f.section(orderSection, *o != 0) {
		number(f, o)
		f.require(*o != 0, "an empty default order")
	}
}
