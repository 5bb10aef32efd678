package plan

// Plans are compared by the time of a node's CPU that they take, in microseconds. These are
// the figures of BenchmarkPlanCosts (package fsm): documents of 1 KiB, blocks in the cache.
// What counts is their ratio: a look-up costs as much as
// six steps of a scan.
const (
	searchCost = 15   // find the first entry of a range of keys
	entryCost  = 0.5  // go on to the next entry
	backCost   = 4    // go on to the one before
	lookupCost = 15   // find a document by its ID
	nextCost   = 2    // go on to the next document, in order of IDs
	matchCost  = 0.5  // look at a document: apply the filter, make its place in the order
	testCost   = 0.05 // one test of a filter that has more than ten
	rangeCost  = 1    // compute the range of a value of a list
	branchCost = 2    // plan a branch of an $or
	namedCost  = 1000 // find a document by its ID without its partition
	decodeCost = 1    // make a document of an entry's key
	sortCost   = 0.5  // keep one that matches among the first ones
)

// SeekEntries is how many entries can be read in the time of a seek.
const SeekEntries = searchCost / entryCost

// fewDocuments: a group that has fewer is planned for as if it had so many. So a new
// collection's plans are those that it keeps when it grows; the difference is below 3 ms.
const fewDocuments = 1000

// Cost is what a plan is expected to read and to take.
type Cost struct {
	Keys   float64 // entries
	Docs   float64 // documents that are looked at
	Found  float64 // documents that match
	Micros float64 // of a node's CPU
}

// reach is how many of some candidates are looked at until enough of them match.
func (r *reckoning) reach(candidates float64, firstWillDo bool) float64 {
	if !firstWillDo || r.First == 0 || float64(r.First) >= r.match {
		return candidates
	}
	return candidates * float64(r.First) / r.match
}

// price is the model: what a plan reads, times the constants above.
func (r *reckoning) price(p *Plan) (c Cost) {
	c.Found = r.match
	if len(p.Walks) == 0 {
		c.Docs = r.reach(r.docs, r.Sort == nil)
		c.Micros = c.Docs * (nextCost + r.filter)
	} else {
		searches, gaps, candidates, step := 0.0, 0.0, 0.0, entryCost
		for i := range p.Walks {
			searches, gaps = searches+p.Walks[i].seeks(), gaps+p.Walks[i].gaps
			c.Keys += p.Walks[i].Rows
		}
		if candidates = c.Keys; p.Both {
			candidates = r.docs
			for i := range p.Walks {
				candidates *= min(1, p.Walks[i].Rows/r.docs)
			}
		}
		if candidates = r.reach(candidates, r.Sort == nil || p.Ordered); p.Ordered || p.Decided && r.Count {
			c.Keys = candidates
		}
		if values, ok := r.sortValues(p); ok && values*r.docs/r.match < candidates {
			searches += values
			c.Keys = min(c.Keys, values*(r.docs/r.match+SeekEntries))
			candidates = values * r.docs / r.match
		}
		if p.EachValue {
			s := p.Walks[0].Index.Stats
			searches += s.distinct[0]
			candidates = s.distinct[0] + s.entries*s.nulls(0)
			c.Keys = candidates
		}
		if p.Reverse {
			step = backCost
		}
		switch {
		case p.Decided && r.Count: // entries are counted
		case p.Cover != nil && p.Cover.stored:
			c.Micros = candidates * r.filter
		case p.Cover != nil:
			c.Docs = candidates * p.Cover.untold
			c.Micros = candidates * (decodeCost + r.filter)
		default:
			c.Docs = candidates
			c.Micros = candidates * r.filter
		}
		c.Keys += gaps
		c.Micros += searches*searchCost + c.Keys*step + c.Docs*lookupCost + float64(len(p.Named))*namedCost
	}
	if r.Sort != nil && !p.Ordered {
		c.Micros += r.match * sortCost
	}
	return c
}

// Spent is what a plan has taken so far, by the same model.
func (p *Plan) Spent(entries, documents uint64) float64 {
	if len(p.Walks) == 0 && p.IDs == 0 {
		return float64(documents) * (nextCost + matchCost)
	}
	return searchCost + float64(entries)*entryCost + float64(documents)*(lookupCost+matchCost)
}

// Work is Spent with the steps in which plans for one query differ: seeks in so many shard groups, reverse
// scans, and documents that are built from entries.
func (p *Plan) Work(r *Ran, groups uint64) float64 {
	if len(p.Walks) == 0 {
		return p.Spent(0, r.Docs)
	}
	seeks, step := 0.0, entryCost
	for i := range p.Walks {
		seeks += p.Walks[i].seeks()
	}
	if p.Reverse {
		step = backCost
	}
	return seeks*float64(groups)*searchCost + float64(r.All())*step + float64(r.Told)*(decodeCost+matchCost) + float64(r.Docs)*(lookupCost+matchCost)
}
