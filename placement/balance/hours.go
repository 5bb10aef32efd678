package balance

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/placement"
)

// Hours is the history of request locations: for every hour of the last weeks, the requests per partition and
// location. It has two predictors for the coming hour:
//   - recent: the last hour
//   - weekly: the same hour of the previous weeks
//
// A partition uses the weekly predictor only if that would have put its leader nearer during the last recorded week,
// because not every workload has a weekly pattern.
type Hours struct {
	locations []string
	list      []hour // oldest first; hours without data are omitted

	now     int64      // the hour that is being counted
	running [][]uint64 // the Meter's counters at the last call of observe
	count   [][]float64

	weekly   []bool // by partition: the weekly predictor is better
	weeklyAt int64  // the hour in which weekly was computed
	ended    *hour  // the last finished hour, until Record returns it
}

type hour struct {
	at   int64 // hours since 1970
	from map[placement.PartitionID][]float64
}

const (
	week      = 7 * 24
	keepHours = 3*week + 1
	// The weekly predictor is used if it was compared on at least minHours, and its cost was below maxCostRatio times
	// that of the recent one.
	minHours     = 24
	maxCostRatio = 0.95
	// maxHourly bounds the partitions in the record of an hour. Those with the most requests are kept.
	maxHourly = 4096
	// maxKnownLocations bounds the locations of all hours together.
	maxKnownLocations = 4 * MaxLocations
)

func hourOf(clock time.Time) int64 { return clock.Unix() / 3600 }

// observe adds the requests that the meter has counted since the last call.
func (h *Hours) observe(clock time.Time, m *Meter) {
	at := hourOf(clock)
	if at != h.now || h.running == nil {
		h.end(at)
	}
	for i, name := range m.locations {
		to := h.locationIndex(name)
		if to >= maxKnownLocations {
			continue // the nodes' labels have changed too often
		}
		for len(h.running) <= i {
			h.running = append(h.running, make([]uint64, len(m.sizes)))
		}
		for len(h.count) <= to {
			h.count = append(h.count, make([]float64, len(m.sizes)))
		}
		for p, n := range m.from[i] {
			h.count[to][p] += float64(saturatingSub(n, h.running[i][p]))
			h.running[i][p] = n
		}
	}
}

func (h *Hours) locationIndex(name string) int {
	i := slices.Index(h.locations, name)
	if i < 0 && len(h.locations) == maxKnownLocations {
		return maxKnownLocations
	}
	if i < 0 {
		i, h.locations = len(h.locations), append(h.locations, name)
	}
	return i
}

// end records the hour that has been counted, and begins the next.
func (h *Hours) end(next int64) {
	if x := h.current(); len(x.from) > 0 && next > h.now {
		h.add(x)
		h.ended = &x
	}
	h.now, h.count = next, nil
	if h.running == nil {
		h.running = [][]uint64{}
	}
}

func (h *Hours) current() hour {
	x := hour{at: h.now, from: map[placement.PartitionID][]float64{}}
	for i, of := range h.count {
		for p, n := range of {
			if n == 0 {
				continue
			}
			id := placement.PartitionID(p)
			if x.from[id] == nil {
				x.from[id] = make([]float64, len(h.locations))
			}
			x.from[id][i] = n
		}
	}
	return x
}

func (h *Hours) add(x hour) {
	i, found := slices.BinarySearchFunc(h.list, x.at, func(y hour, at int64) int { return int(y.at - at) })
	if found {
		h.list[i] = x
	} else {
		h.list = slices.Insert(h.list, i, x)
	}
	for len(h.list) > 0 && h.list[0].at <= h.list[len(h.list)-1].at-keepHours {
		h.list = slices.Delete(h.list, 0, 1)
	}
}

func (h *Hours) find(at int64) *hour {
	i, found := slices.BinarySearchFunc(h.list, at, func(y hour, at int64) int { return int(y.at - at) })
	if !found {
		return nil
	}
	return &h.list[i]
}

// seasonal returns the average of a partition's requests in the same hour of earlier weeks, by location.
func (h *Hours) seasonal(p placement.PartitionID, at int64) []float64 {
	var sum []float64
	weeks := 0.0
	for t := at - week; t > at-keepHours; t -= week {
		if x := h.find(t); x != nil && x.from[p] != nil {
			sum = plus(sum, x.from[p], 1, len(h.locations))
			weeks++
		}
	}
	for i := range sum {
		sum[i] /= weeks
	}
	return sum
}

func plus(sum, n []float64, times float64, locations int) []float64 {
	if sum == nil {
		sum = make([]float64, locations)
	}
	for i := range n {
		sum[i] += times * n[i]
	}
	return sum
}

// Predict returns the requests that each partition is expected to get from each location in the coming hour.
func (h *Hours) Predict(clock time.Time) (locations []string, predicted map[placement.PartitionID][]float64) {
	at := hourOf(clock)
	if h.weeklyAt != at {
		h.weeklyAt, h.weekly = at, h.compare()
	}
	predicted = map[placement.PartitionID][]float64{}
	// The last hour is the elapsed part of this one, plus the missing fraction of the previous one.
	for p, n := range h.current().from {
		predicted[p] = plus(nil, n, 1, len(h.locations))
	}
	if x := h.find(at - 1); x != nil {
		left := 1 - float64(clock.Unix()%3600)/3600
		for p, n := range x.from {
			predicted[p] = plus(predicted[p], n, left, len(h.locations))
		}
	}
	for p, yes := range h.weekly {
		if !yes {
			continue
		}
		if n := h.seasonal(placement.PartitionID(p), at); n != nil {
			predicted[placement.PartitionID(p)] = n
		}
	}
	return h.locations, predicted
}

// compare reports for each partition whether the weekly predictor would have been better in the last recorded week.
func (h *Hours) compare() []bool {
	if len(h.list) < minHours+1 {
		return nil
	}
	type costs struct{ last, weekly, hours float64 }
	by := map[placement.PartitionID]*costs{}
	largest := placement.PartitionID(0)
	for i := range h.list {
		x := &h.list[i]
		before := h.find(x.at - 1)
		if before == nil || x.at <= h.list[len(h.list)-1].at-week {
			continue
		}
		for p, n := range x.from {
			weekly, last := h.seasonal(p, x.at), before.from[p]
			if weekly == nil || last == nil {
				continue
			}
			c := by[p]
			if c == nil {
				c = &costs{}
				by[p] = c
				largest = max(largest, p)
			}
			c.hours++
			c.last += cost(h.locations, n, best(h.locations, last))
			c.weekly += cost(h.locations, n, best(h.locations, weekly))
		}
	}
	out := make([]bool, largest+1)
	for p, c := range by {
		out[p] = c.hours >= minHours && c.weekly < maxCostRatio*c.last
	}
	return out
}

// Record returns the last finished hour for the caller to store, once. It returns nil if there is none, or if all
// requests have come from one location.
//
//	| version u8 | hour uvarint | n uvarint, locations |
//	| n uvarint, partitions: number uvarint, requests of each location uvarint |
func (h *Hours) Record() (name string, b []byte) {
	x := h.ended
	h.ended = nil
	if x == nil || len(h.locations) < 2 {
		return "", nil
	}
	ids := slices.Sorted(maps.Keys(x.from))
	if len(ids) > maxHourly {
		slices.SortStableFunc(ids, func(p, q placement.PartitionID) int { return int(total(x.from[q]) - total(x.from[p])) })
		ids = ids[:maxHourly]
		slices.Sort(ids)
	}
	b = binary.AppendUvarint([]byte{hourVersion}, uint64(x.at))
	b = binary.AppendUvarint(b, uint64(len(h.locations)))
	for _, p := range h.locations {
		b = field.AppendBytes(b, p)
	}
	b = binary.AppendUvarint(b, uint64(len(ids)))
	for _, p := range ids {
		b = binary.AppendUvarint(b, uint64(p))
		for i := range h.locations {
			n := uint64(0)
			if i < len(x.from[p]) {
				n = uint64(x.from[p][i])
			}
			b = binary.AppendUvarint(b, n)
		}
	}
	return HourName(x.at), b
}

// HourName returns the name under which an hour is stored. The names form a ring of keepHours, so a new record
// overwrites an expired one.
func HourName(at int64) string { return fmt.Sprintf("hour-%03d", at%keepHours) }

func total(n []float64) (sum float64) {
	for _, v := range n {
		sum += v
	}
	return sum
}

const hourVersion = 1

// Load adds an hour that Record has encoded.
func (h *Hours) Load(b []byte) error {
	d := field.Reader{B: b}
	if v := d.U8(); v != hourVersion && d.Err() == nil {
		return fmt.Errorf("balance: an hour of version %d, this one reads %d", v, hourVersion)
	}
	x := hour{at: int64(d.Uvarint32()), from: map[placement.PartitionID][]float64{}}
	var locations []int
	for range d.Count(1, maxKnownLocations) {
		locations = append(locations, h.locationIndex(string(d.Bytes(maxName))))
	}
	for range d.Count(1+len(locations), placement.MaxPartitions) {
		p := placement.PartitionID(d.Uvarint32())
		if p >= placement.MaxPartitions {
			d.Fail(errors.New("no such partition"))
			break
		}
		n := make([]float64, len(h.locations))
		for _, i := range locations {
			if v := d.Uvarint(); i < len(n) {
				n[i] = float64(v)
			}
		}
		x.from[p] = n
	}
	if err := d.End(); err != nil {
		return err
	}
	h.add(x)
	return nil
}
