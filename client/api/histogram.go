package api

// Histogram counts requests by their latency, in the buckets of RequestLoad.Spread. Nil is an empty one.
type Histogram struct {
	Counts []uint64 `json:"counts,omitempty"`
}

// Latency returns the histogram of the requests of all kinds.
func (m *NodeLoad) Latency() *Histogram {
	var sum *Histogram
	for _, kind := range m.Kinds {
		sum = sum.Plus(&Histogram{kind.Spread})
	}
	return sum
}

// Plus returns the sum of two histograms. It changes neither, but may return one of them.
func (m *Histogram) Plus(other *Histogram) *Histogram {
	if m == nil {
		return other
	}
	if other == nil {
		return m
	}
	sum := make([]uint64, max(len(m.Counts), len(other.Counts)))
	copy(sum, m.Counts)
	for i, n := range other.Counts {
		sum[i] += n
	}
	return &Histogram{sum}
}

// Since returns the requests that were counted after an earlier state of the histogram.
func (m *Histogram) Since(earlier *Histogram) *Histogram {
	if m == nil || earlier == nil {
		return m
	}
	increase := make([]uint64, len(m.Counts))
	copy(increase, earlier.Counts)
	for i, n := range m.Counts {
		increase[i] = n - min(increase[i], n)
	}
	return &Histogram{increase}
}
