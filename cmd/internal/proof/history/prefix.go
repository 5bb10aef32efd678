package history

import (
	"fmt"
	"hash/maphash"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// ClusterState is the content of all collections of a cluster, from a timestamp on.
type ClusterState struct {
	Time uint64
	// Promoted says that it begins with a write of the record of a promotion.
	Promoted bool
	// Collections has a digest of the documents under each name, with their creation times.
	Collections map[string]uint64
}

func (s ClusterState) String() string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(s.Collections)) {
		parts = append(parts, fmt.Sprintf("%s=%04x", name, uint16(s.Collections[name])))
	}
	return fmt.Sprint(s.Time, ": ", strings.Join(parts, " "))
}

// Change is a version of a document in the collection of a number.
type Change struct {
	Collection uint32
	api.Document
}

var stateSeed = maphash.MakeSeed()

// Replay returns every state that a cluster has had, from all changes of its documents and its catalog in their order.
// It omits the collections of the cluster itself, but not the records of migrations.
func Replay(changes []Change, catalog []api.CatalogChange) (states []ClusterState) {
	names, digests := map[uint32]string{}, map[uint32]uint64{}
	documents := map[string]uint64{}
	for len(changes)+len(catalog) > 0 {
		var at uint64
		promoted := false
		if len(changes) == 0 || len(catalog) > 0 && effectTime(catalog) < changes[0].UpdatedAt {
			for more := true; more; catalog = catalog[1:] {
				c := &catalog[0]
				if at, more = c.Time, c.More; c.What == api.CatalogGone {
					delete(names, c.Collection.ID)
				} else if c.What == api.CatalogCreated || c.What == api.CatalogAltered {
					names[c.Collection.ID] = c.Collection.Name
				}
			}
		} else {
			for at = changes[0].UpdatedAt; len(changes) > 0 && changes[0].UpdatedAt == at; changes = changes[1:] {
				c := &changes[0]
				promoted = promoted || c.ID == api.PromotionRecord
				key := fmt.Sprint(c.Collection, "/", c.ID)
				digests[c.Collection] -= documents[key]
				if documents[key] = 0; !c.Deleted && c.ID != api.PromotionRecord {
					documents[key] = maphash.String(stateSeed, fmt.Sprint(c.ID, " ", c.CreatedAt, " ", string(c.Body)))
				}
				digests[c.Collection] += documents[key]
			}
		}
		next := ClusterState{at, promoted, map[string]uint64{}}
		for number, name := range names {
			if !strings.HasPrefix(name, "system.") || name == api.MigrationRecords && digests[number] != 0 {
				next.Collections[name] = digests[number]
			}
		}
		if n := len(states); n == 0 || promoted || !maps.Equal(states[n-1].Collections, next.Collections) {
			states = append(states, next)
		}
	}
	return states
}

// effectTime returns when the first change takes effect. The parts of a rename do so together, with the last one.
func effectTime(catalog []api.CatalogChange) uint64 {
	return catalog[slices.IndexFunc(catalog, func(c api.CatalogChange) bool { return !c.More })].Time
}

// JudgePrefixes checks that a standby has had only states of its primary, in their order.
func JudgePrefixes(standby string, had, primary []ClusterState) Verdict {
	v := Verdict{Checker: "prefixes", Judged: fmt.Sprintf("%d states of %s among %d of its primaries", len(had), standby, len(primary))}
	rest := primary
	for _, state := range had {
		equal := func(other ClusterState) bool { return maps.Equal(state.Collections, other.Collections) }
		if i := slices.IndexFunc(rest, equal); i >= 0 {
			rest = rest[i:]
			continue
		}
		anomaly := Anomaly{Name: "no prefix", Text: fmt.Sprintf("%s had a state that no primary had:\n%v\nits last good one, and the next ones:", standby, state)}
		if slices.ContainsFunc(primary, equal) {
			anomaly.Name, anomaly.Text = "earlier prefix", fmt.Sprintf("%s went back to the state\n%v\nfrom the first of:", standby, state)
		}
		for _, other := range rest[:min(len(rest), 12)] {
			anomaly.Text += "\n" + other.String()
		}
		v.Anomalies = append(v.Anomalies, anomaly)
		break
	}
	return v
}
