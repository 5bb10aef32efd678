package insight

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

const (
	hotWrites    = 3000  // of one document in a minute
	hotReads     = 30000 // likewise
	hotConflicts = 60    // likewise
	minDeepPages = 10    // in an hour
	minLoops     = 5     // in an hour
	loopShare    = 50    // one in so many traces of a collection must be a loop, far more than by chance
	unusedAfter  = 30 * day
	maxPerKind   = 20
)

// Collection is what the detectors know of a collection.
type Collection struct {
	Name     string
	Readable bool // the user may see its IDs and field names
	Needed   bool // something in the catalog depends on it
}

// Cluster is the input of Detect.
type Cluster struct {
	Now         time.Time
	Nodes       []*Snapshot
	Incomplete  bool // some nodes did not respond
	Collections map[placement.CollectionID]Collection
}

// Detect returns the insights that follow from the nodes' snapshots.
func (c *Cluster) Detect() []api.Insight {
	all := slices.Concat(c.diskForecasts(), c.hotDocuments(), c.loops(), c.deepPages())
	if !c.Incomplete { // the missing nodes may have served the requests
		all = slices.Concat(all, c.anomalies(), c.unused())
	}
	return all
}

// Written returns the IDs of some recently written documents, by collection.
func (c *Cluster) Written() map[placement.CollectionID][]string {
	ids := map[placement.CollectionID][]string{}
	for _, s := range c.series(Writes) {
		ids[s.Collection] = append(ids[s.Collection], s.ID)
	}
	return ids
}

var urgency = []string{
	api.InsightDiskForecast, api.InsightLatencyAnomaly, api.InsightRateAnomaly, api.InsightConflicts, api.InsightHotDocument,
	api.InsightUnboundedArray, api.InsightNPlusOne, api.InsightDeepPaging, api.InsightTypeDrift, api.InsightUnusedCollection,
}

// Rank sorts insights by the urgency of their kinds, and keeps the first of each kind. The notes count the rest.
func Rank(all []api.Insight) (ranked []api.Insight, notes []string) {
	ranked = []api.Insight{}
	for _, kind := range urgency {
		some := slices.DeleteFunc(slices.Clone(all), func(x api.Insight) bool { return x.Kind != kind })
		if len(some) > maxPerKind {
			notes = append(notes, fmt.Sprintf("%d more insights of the kind %s are not listed.", len(some)-maxPerKind, kind))
		}
		ranked = append(ranked, some[:min(len(some), maxPerKind)]...)
	}
	return ranked, notes
}

// series has the counts of one event and key, summed over the nodes.
type series struct {
	Key
	name        string // of the collection
	byMinute    map[int64]uint64
	total, peak uint64
}

// series returns those of an event in the collections that the user may read, the largest first.
func (c *Cluster) series(event Event) (all []*series) {
	byKey := map[Key]*series{}
	for _, node := range c.Nodes {
		for _, count := range node.Counts {
			collection := c.Collections[count.Key.Collection]
			if count.Event != event || !collection.Readable {
				continue
			}
			s := byKey[count.Key]
			if s == nil {
				s = &series{Key: count.Key, name: collection.Name, byMinute: map[int64]uint64{}}
				byKey[count.Key] = s
				all = append(all, s)
			}
			s.byMinute[count.Minute] += count.N
			s.total, s.peak = s.total+count.N, max(s.peak, s.byMinute[count.Minute])
		}
	}
	slices.SortStableFunc(all, func(a, b *series) int { return cmp.Compare(b.total, a.total) })
	return all
}

func (c *Cluster) totals(event Event) map[Key]uint64 {
	totals := map[Key]uint64{}
	for _, s := range c.series(event) {
		totals[s.Key] = s.total
	}
	return totals
}

// insight returns an insight with the chart of a series.
func (c *Cluster) insight(kind string, s *series, what string) api.Insight {
	x := api.Insight{Kind: kind, Collection: s.name, Unit: what + " per minute"}
	now := c.Now.Unix() / 60
	for minute := now - keptMinutes; minute <= now; minute++ {
		x.Points = append(x.Points, api.InsightPoint{Time: uint64(minute * 60_000), Value: s.byMinute[minute]})
	}
	return x
}

func (c *Cluster) hotDocuments() (all []api.Insight) {
	for _, rule := range []struct {
		event      Event
		limit      uint64
		kind, what string
		advice     string
		command    func(s *series) string
	}{
		{Conflicts, hotConflicts, api.InsightConflicts, "conflicts",
			"Use update operators such as $inc instead of reading and writing back, or lock the document first. The command shows who waits for whom.",
			func(*series) string { return command("txn list", nil) }},
		{Writes, hotWrites, api.InsightHotDocument, "writes",
			"One shard group orders all writes of a document. Split it into several, or combine its writes. The command shows what they change.",
			func(s *series) string { return command("history", []string{s.name, idText(s.ID)}, "--limit", "10") }},
		{Reads, hotReads, api.InsightHotDocument, "reads",
			"One leader serves all strict reads of a document. Cache it, or read it from any replica as the command does.",
			func(s *series) string {
				return command("find", []string{s.name, `{"_id":` + idJSON(s.ID) + `}`}, "--stale", "5s")
			}},
	} {
		for _, s := range c.series(rule.event) {
			if s.peak < rule.limit {
				continue
			}
			x := c.insight(rule.kind, s, rule.what)
			x.Document = idText(s.ID)
			x.Summary = fmt.Sprintf("The document %s of %s has many %s", x.Document, s.name, rule.what)
			x.Evidence = fmt.Sprintf("It had about %d %s in the last hour, and %d in the busiest minute.", s.total, rule.what, s.peak)
			x.Advice, x.Command = rule.advice, rule.command(s)
			all = append(all, x)
		}
	}
	return all
}

func (c *Cluster) loops() (all []api.Insight) {
	traces, lookups := c.totals(Traces), c.totals(Lookups)
	for _, s := range c.series(Loops) {
		target, traced := c.Collections[s.Target], max(traces[Key{Collection: s.Collection}], s.total)
		if !target.Readable || s.total < minLoops || s.total*loopShare < traced {
			continue
		}
		x := c.insight(api.InsightNPlusOne, s, "sampled loops")
		x.Field = s.Field
		x.Summary = fmt.Sprintf("Queries on %s are followed by one read of %s for each result", s.name, target.Name)
		x.Evidence = fmt.Sprintf("After %d of %d sampled queries in the last hour, the values of %s were looked up one by one in %s, at least %d on average.",
			s.total, traced, quoted(s.Field), quoted(s.TargetField), lookups[s.Key]/s.total)
		x.Advice = "Each read costs a round trip. Read all documents in one request, or join them with $lookup as the command does."
		x.Command = command("aggregate", []string{s.name, fmt.Sprintf(`[{"$limit":20},{"$lookup":{"from":%s,"localField":%s,"foreignField":%s,"as":"joined"}}]`,
			quoted(target.Name), quoted(s.Field), quoted(s.TargetField))})
		all = append(all, x)
	}
	return all
}

func (c *Cluster) deepPages() (all []api.Insight) {
	skipped := c.totals(Skipped)
	for _, s := range c.series(DeepPages) {
		if s.total < minDeepPages {
			continue
		}
		flags := []string{"--limit", "100"}
		if s.Field != "" && isPrintable(s.Field) {
			flags = append(flags, "--sort", s.Field)
		}
		x := c.insight(api.InsightDeepPaging, s, "queries")
		x.Summary = fmt.Sprintf("Queries on %s skip many documents", s.name)
		x.Evidence = fmt.Sprintf("%d queries sorted by %s skipped %d documents on average in the last hour.", s.total, quoted(cmp.Or(s.Field, "_id")), skipped[s.Key]/s.total)
		x.Advice = "A query reads all that it skips. Filter by the last sort key of the previous page, or continue from a cursor such as the command prints."
		x.Command = command("find", []string{s.name}, flags...)
		all = append(all, x)
	}
	return all
}

func (c *Cluster) unused() (all []api.Insight) {
	for _, id := range slices.Sorted(maps.Keys(c.Collections)) {
		collection := c.Collections[id]
		idle := c.Nodes[0].History.Idle[id]
		for _, node := range c.Nodes {
			idle = min(idle, node.History.Idle[id])
		}
		if idle < unusedAfter || collection.Needed {
			continue
		}
		all = append(all, api.Insight{
			Kind: api.InsightUnusedCollection, Collection: collection.Name,
			Summary:  fmt.Sprintf("The collection %s is not used", collection.Name),
			Evidence: fmt.Sprintf("No node has served a read or a write of it in %d days of uptime, apart from backups.", idle/day),
			Advice:   "Export it if you may need it again, and drop it.",
			Command:  command("collection drop", []string{collection.Name}),
		})
	}
	return all
}

func timeText(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }
