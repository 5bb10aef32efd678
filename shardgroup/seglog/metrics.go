package seglog

// Metrics of a Log since it was opened.
type Metrics struct {
	DiskBytes int64 // of all files, including prepared and free ones
	LiveBytes int64 // of live entries and keyed records
	Free      int   // files that are prepared or await reuse

	Appends        int64 // calls of Append
	Batches        int64 // writes, each with one sync
	WrittenBytes   int64 // by batches, padding included
	RelocatedBytes int64 // of those, copied from old segments
	Switches       int64 // to another segment
	Reused         int64 // segments that were recycled

	WriteSeconds   float64 // spent in writes and syncs
	SlowestSeconds float64 // the slowest of them
	StallSeconds   float64 // spent by appends waiting for the cleaner
}

// Metrics reads the counters.
func (l *Log) Metrics() Metrics {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.stats
	for _, s := range l.table.segs {
		m.DiskBytes += s.bytes
		m.LiveBytes += s.live
	}
	for _, s := range l.released {
		m.DiskBytes += s.bytes
		m.Free++
	}
	if l.ready != nil {
		m.DiskBytes += l.ready.bytes
		m.Free++
	}
	return m
}
