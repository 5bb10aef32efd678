package plan

// The cost model. Plans are compared by the CPU time that they take on a node, in microseconds. The figures come from
// BenchmarkPlanCosts (package fsm), with documents of 1 KiB and all blocks cached. Only their ratios matter: a lookup
// costs as much as six steps of a collection scan.
const (
	searchCost = 15   // seek to the first entry of a key range
	entryCost  = 0.5  // step to the next entry
	backCost   = 4    // step to the previous entry
	lookupCost = 15   // fetch a document by its ID
	nextCost   = 2    // step to the next document, in ID order
	matchCost  = 0.5  // examine a document: apply the filter and compute its sort key
	testCost   = 0.05 // one test of a filter that has more than ten
	rangeCost  = 1    // compute the range of a value of a list
	branchCost = 2    // plan a branch of an $or
	namedCost  = 1000 // fetch a document by its ID without knowing its partition
	decodeCost = 1    // build a document from an entry's key
	sortCost   = 0.5  // insert a match into the top-k
)

// SeekEntries is the number of entries that can be read in the time of a seek.
const SeekEntries = searchCost / entryCost

// fewDocuments is the smallest size that the planner assumes for a collection in a shard group. A new collection thus
// gets the plans that it keeps as it grows, at a cost of less than 3 ms.
const fewDocuments = 1000

// Cost is the estimated work of a plan.
type Cost struct {
	Keys   float64 // index entries read
	Docs   float64 // documents examined
	Found  float64 // documents that match
	Micros float64 // CPU time
}

// examined estimates how many of the candidates are examined before the limit is reached.
func (r *planner) examined(candidates float64, firstWillDo bool) float64 {
	if !firstWillDo || r.First == 0 || float64(r.First) >= r.match {
		return candidates
	}
	return candidates * float64(r.First) / r.match
}

// estimateCost applies the cost model: the rows that a plan reads, times the constants above.
func (r *planner) estimateCost(p *Plan) (c Cost) {
	c.Found = r.match
	if len(p.Scans) == 0 {
		c.Docs = r.examined(r.docs, r.Sort == nil)
		c.Micros = c.Docs * (nextCost + r.filter)
	} else {
		searches, gaps, candidates, step := 0.0, 0.0, 0.0, entryCost
		for i := range p.Scans {
			searches, gaps = searches+p.Scans[i].seeks(), gaps+p.Scans[i].gaps
			c.Keys += p.Scans[i].Rows
		}
		if candidates = c.Keys; p.Intersect {
			candidates = r.docs
			for i := range p.Scans {
				candidates *= min(1, p.Scans[i].Rows/r.docs)
			}
		}
		if candidates = r.examined(candidates, r.Sort == nil || p.Ordered); p.Ordered || p.Decided && r.Count {
			c.Keys = candidates
		}
		if values, ok := r.sortValues(p); ok && values*r.docs/r.match < candidates {
			searches += values
			c.Keys = min(c.Keys, values*(r.docs/r.match+SeekEntries))
			candidates = values * r.docs / r.match
		}
		if p.EachValue {
			s := p.Scans[0].Index.Stats
			searches += s.distinct[0]
			candidates = s.distinct[0] + s.entries*s.nulls(0)
			c.Keys = candidates
		}
		if p.Reverse {
			step = backCost
		}
		switch {
		case p.Decided && r.Count: // only entries are counted
		case p.Cover != nil && p.Cover.stored:
			c.Micros = candidates * r.filter
		case p.Cover != nil:
			c.Docs = candidates * p.Cover.fetchFraction
			c.Micros = candidates * (decodeCost + r.filter)
		default:
			c.Docs = candidates
			c.Micros = candidates * r.filter
		}
		c.Keys += gaps
		c.Micros += searches*searchCost + c.Keys*step + c.Docs*lookupCost + float64(len(p.ExtraIDs))*namedCost
	}
	if r.Sort != nil && !p.Ordered {
		c.Micros += r.match * sortCost
	}
	return c
}

// Spent returns the cost of what a plan has read so far, by the same model.
func (p *Plan) Spent(entries, documents uint64) float64 {
	if len(p.Scans) == 0 && p.IDs == 0 {
		return float64(documents) * (nextCost + matchCost)
	}
	return searchCost + float64(entries)*entryCost + float64(documents)*(lookupCost+matchCost)
}

// Work is like Spent, but includes the steps in which the plans of one query differ: seeks in each of the shard
// groups, reverse scans, and documents that are built from entries.
func (p *Plan) Work(r *ExecStats, groups uint64) float64 {
	if len(p.Scans) == 0 {
		return p.Spent(0, r.Docs)
	}
	seeks, step := 0.0, entryCost
	for i := range p.Scans {
		seeks += p.Scans[i].seeks()
	}
	if p.Reverse {
		step = backCost
	}
	return seeks*float64(groups)*searchCost + float64(r.All())*step + float64(r.Covered)*(decodeCost+matchCost) + float64(r.Docs)*(lookupCost+matchCost)
}
