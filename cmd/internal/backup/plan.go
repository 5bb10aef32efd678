package backup

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/txn/hlc"
)

// restorePlan is what a moment is made of.
type restorePlan struct {
	at         client.Timestamp
	catalog    *Copy // the first backup at or after that time, with the catalog as of that time
	parts      []part
	views      []api.View
	incomplete []string
}

// restoreTime returns the timestamp to restore. The end of a millisecond is a time that a user gave, and means
// the last backup of that millisecond if there is one. Any other timestamp is exact.
func restoreTime(all []*Copy, at client.Timestamp) client.Timestamp {
	if at == hlc.EndOf(at.Time()) {
		for _, c := range slices.Backward(all) {
			if c.Time.Millis() == at.Millis() {
				return c.Time
			}
		}
	}
	return at
}

// plan finds the files and the catalog of a moment.
func plan(all []*Copy, o *RestoreOptions) (*restorePlan, error) {
	if len(all) == 0 {
		return nil, ErrNone
	}
	first, last := all[0], all[len(all)-1]
	at := restoreTime(all, cmp.Or(o.At, last.Time))
	if at < first.Time || at > last.Time {
		advice := "choose --at in that range"
		if at > last.Time {
			advice = "if the cluster still runs, idb backup create extends that range; otherwise " + advice
		}
		return nil, &MomentError{fmt.Sprintf("the backups cover the time from %s to %s, and not %s (%s)", when(first.Time), when(last.Time), when(at), advice)}
	}
	i := slices.IndexFunc(all, func(c *Copy) bool { return c.Time >= at })
	until := all[i]
	if until.Key != o.Key.Public() { // without it there are no names
		return nil, &WrongKeyError{until.Key, o.Key.Public()}
	}
	by := map[string]*Copy{}
	for _, c := range all {
		by[c.ID] = c
	}
	wanted := func(x Collection) bool {
		if len(o.Collections) == 0 {
			return !LeftOut(x.Name) && !catalog.IsStored(x.Name)
		}
		return slices.Contains(o.Collections, x.Name)
	}
	before := by[until.Previous]
	if at < until.Time {
		if before == nil || before.Key != until.Key {
			return nil, &MomentError{fmt.Sprintf("no backup has the changes between %s and %s (restore one of these two times)", when(all[i-1].Time), when(until.Time))}
		}
		until = until.catalogAt(at, before, o, wanted)
	}
	p := &restorePlan{at: at, catalog: until, views: slices.Clone(until.Views)}
	for _, x := range until.Collections {
		if x.CreatedAt <= at && wanted(x) {
			if err := p.collect(by, x, until); err != nil {
				return nil, err
			}
		}
	}
	dropped, err := until.droppedAfter(at, before, wanted)
	if err != nil {
		return nil, err
	}
	for _, x := range slices.Backward(dropped) {
		var was *Collection
		if at < until.Time {
			was = before.collection(x.ID)
		}
		switch {
		case p.has(x.Name): // a later collection had the name by then
		case x.Has != Lost:
			err = p.collect(by, x, until)
		case was != nil && was.DroppedAt == 0:
			o.Say("%s was dropped, and no backup has its last changes: it is restored as of %s", x.Name, when(before.Time))
			p.incomplete = append(p.incomplete, x.Name)
			err = p.collect(by, x, before)
		default:
			o.Say("%s was dropped before it was backed up, and is not restored", x.Name)
			if o.At != 0 { // the latest state is the one after the drop
				p.incomplete = append(p.incomplete, x.Name)
			}
		}
		if err != nil {
			return nil, err
		}
	}
	slices.SortFunc(p.parts, func(a, b part) int { return strings.Compare(a.Name, b.Name) })
	return p, nil
}

func (p *restorePlan) has(name string) bool {
	return slices.ContainsFunc(p.parts, func(x part) bool { return x.Name == name })
}

// collect adds a collection with its files, from one backup back to the last full one.
func (p *restorePlan) collect(by map[string]*Copy, x Collection, from *Copy) error {
	one := part{Collection: x}
	for c := from; ; c = by[c.Previous] {
		if c == nil {
			return fmt.Errorf("%s: an earlier backup that it depends on is missing: %w", x.Name, ErrDamaged)
		}
		has := c.collection(x.ID)
		if has == nil || has.Has == Lost {
			return fmt.Errorf("%s: the backup %s lacks it, and a later one depends on that: %w", x.Name, c.ID, ErrDamaged)
		}
		if has.Has == Whole && c.Time > p.at && has.Continues {
			one.files = append(one.files, has.Between...)
			continue
		}
		if has.Has == Whole && c.Time > p.at {
			return &MomentError{fmt.Sprintf("%s: the backups do not have its changes between %s and %s (restore one of these two times, or other collections with --collection)", x.Name, when(by[c.Previous].Time), when(c.Time))}
		}
		one.files = append(one.files, has.Files...)
		if has.Has != Changes {
			p.parts = append(p.parts, one)
			return nil
		}
	}
}

// droppedAfter returns the wanted collections that existed at a time and were dropped by the end of
// this backup. Those that the manifest does not list as dropped are Lost.
func (c *Copy) droppedAfter(at client.Timestamp, previous *Copy, wanted func(Collection) bool) ([]Collection, error) {
	all := slices.Clone(c.Dropped)
	if at < c.Time {
		drops := map[uint32]client.Timestamp{}
		for _, change := range c.Catalog {
			if info := change.Collection; change.What == api.CatalogDropped {
				drops[info.ID] = client.Timestamp(change.Time)
				if c.collection(info.ID) == nil && previous.collection(info.ID) == nil {
					all = append(all, Collection{ID: info.ID, Name: info.Name, CreatedAt: client.Timestamp(info.CreatedAt), DroppedAt: drops[info.ID], Has: Lost})
				}
			}
		}
		for _, x := range previous.Collections {
			if c.collection(x.ID) != nil || !wanted(x) {
				continue
			}
			succeeded := slices.ContainsFunc(c.Collections, func(next Collection) bool { return next.Name == x.Name && next.CreatedAt <= at })
			if succeeded {
				continue
			}
			x.Has, x.DroppedAt = Lost, drops[x.ID]
			switch {
			case x.DroppedAt != 0:
			case c.CatalogFrom > previous.Time:
				return nil, &MomentError{fmt.Sprintf("%s was dropped after %s, and the backups do not record whether it existed at %s (restore the earlier time, or other collections with --collection)", x.Name, when(previous.Time), when(at))}
			case c.Operations == nil: // earlier releases do not list what was dropped during the backup
				x.DroppedAt = c.Time
			}
			all = append(all, x)
		}
	}
	slices.SortFunc(all, func(a, b Collection) int { return cmp.Compare(a.ID, b.ID) })
	return slices.DeleteFunc(all, func(x Collection) bool { return x.CreatedAt > at || x.DroppedAt <= at || !wanted(x) }), nil
}
