package insight

import (
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
)

const (
	anomalyFactor = 3   // beyond the usual range
	nearSlots     = 4   // the pattern may shift by an hour, as with daylight saving time
	minDays       = 5   // of history, one of them the same weekday
	minRequests   = 100 // for a meaningful mean latency
	slotsPerDay   = int64(day / coarseStep)
)

// load is the work of all nodes in one coarse interval.
type load struct{ requests, micros, millis uint64 }

// addNode adds one node. The interval counts as observed for as long as any node ran.
func (l load) addNode(s api.MetricSample) load {
	return load{l.requests + s.Requests, l.micros + s.RequestMicros, max(l.millis, s.Millis)}
}

// measure derives a figure from a load, if that has enough data.
type measure func(load) (float64, bool)

func rate(l load) (float64, bool) {
	return float64(l.requests) * 60_000 / float64(l.millis), l.millis >= uint64(coarseStep.Milliseconds())*2/3
}

func latency(l load) (float64, bool) {
	_, observed := rate(l)
	return float64(l.micros) / float64(l.requests), observed && l.requests >= minRequests
}

// median returns the lower median of values, which it sorts.
func median(values []float64) float64 {
	slices.Sort(values)
	return values[(len(values)-1)/2]
}

// pattern has the load of past intervals, by slot.
type pattern map[int64]load

// usual returns the range and the typical value of a measure at the time of day of a slot. With three of the
// same weekday it takes their medians, which one past incident cannot widen. Before that the range covers all days.
func (p pattern) usual(slot int64, m measure) (low, typical, high float64, ok bool) {
	type ranges struct{ lows, middles, highs []float64 }
	var all, weekday ranges
	for days := int64(1); days <= coarseDays; days++ {
		var values []float64
		for near := int64(-nearSlots); near <= nearSlots; near++ {
			if v, ok := m(p[slot-days*slotsPerDay+near]); ok {
				values = append(values, v)
			}
		}
		if len(values) <= nearSlots {
			continue
		}
		add := func(r ranges) ranges {
			return ranges{append(r.lows, slices.Min(values)), append(r.middles, median(values)), append(r.highs, slices.Max(values))}
		}
		if all = add(all); days%7 == 0 {
			weekday = add(weekday)
		}
	}
	switch {
	case len(weekday.lows) >= 3:
		return median(weekday.lows), median(weekday.middles), median(weekday.highs), true
	case len(weekday.lows) > 0 && len(all.lows) >= minDays:
		return slices.Min(all.lows), median(weekday.middles), slices.Max(all.highs), true
	}
	return 0, 0, 0, false
}

// anomalies compares the last quarter of an hour with the daily pattern. It sums the nodes, because clients
// and leaders move between them.
func (c *Cluster) anomalies() (all []api.Insight) {
	past, current := pattern{}, load{}
	for _, node := range c.Nodes {
		for _, s := range node.History.Coarse {
			slot := slotOf(timeOf(s))
			past[slot] = past[slot].addNode(s)
		}
		var recent api.MetricSample
		for _, s := range after(node.History.Fine, c.Now.Add(-coarseStep)) {
			recent.Requests += s.Requests
			recent.RequestMicros += s.RequestMicros
			recent.Millis += s.Millis
		}
		current = current.addNode(recent)
	}
	slot := slotOf(c.Now.Add(-coarseStep / 2))
	for _, rule := range []struct {
		kind, unit, summary, advice, command string
		measure                              measure
		fires                                func(now, low, high float64) bool
	}{
		{api.InsightLatencyAnomaly, "µs per request", "Requests are slower than usual", "Look for slow queries, and for a slow node.",
			"query top --by mean", latency, func(now, _, high float64) bool { return now > anomalyFactor*high && now > high+5000 }},
		{api.InsightRateAnomaly, "requests per minute", "There are more requests than usual", "Look for a new client, or one that retries in a loop.",
			"query top --by calls", rate, func(now, _, high float64) bool { return now > anomalyFactor*high && now > 300 }},
		{api.InsightRateAnomaly, "requests per minute", "There are fewer requests than usual", "Check that the clients run and can reach the cluster.",
			"cluster status", rate, func(now, low, _ float64) bool { return now < low/anomalyFactor && low > 60 }},
	} {
		now, measured := rule.measure(current)
		low, typical, high, learned := past.usual(slot, rule.measure)
		if !measured || !learned || !rule.fires(now, low, high) {
			continue
		}
		x := api.Insight{
			Kind: rule.kind, Summary: rule.summary, Advice: rule.advice, Command: command(rule.command, nil), Unit: rule.unit,
			Evidence: fmt.Sprintf("The last 15 minutes had %.0f %s. The usual range at this time is %.0f to %.0f.", now, rule.unit, low, high),
		}
		for earlier := slot - slotsPerDay; earlier < slot; earlier++ {
			if v, ok := rule.measure(past[earlier]); ok {
				_, expected, _, _ := past.usual(earlier, rule.measure)
				x.Points = append(x.Points, api.InsightPoint{Time: uint64((earlier + 1) * coarseStep.Milliseconds()), Value: uint64(v), Expected: uint64(expected)})
			}
		}
		x.Points = append(x.Points, api.InsightPoint{Time: uint64(c.Now.UnixMilli()), Value: uint64(now), Expected: uint64(typical)})
		all = append(all, x)
	}
	return all
}

// A forecast compares the free space of successive periods. Short periods notice a fast decline early. Days
// cancel the daily pattern, and so allow a long horizon.
var forecasts = []struct {
	period, horizon time.Duration
	periods         int // that it needs
}{
	{10 * time.Minute, 3 * time.Hour, 4},
	{time.Hour, day, 6},
	{day, 30 * day, 3},
}

const maxPeriods = 7

func (c *Cluster) diskForecasts() (all []api.Insight) {
	for _, node := range c.Nodes {
		for _, f := range forecasts {
			samples := slices.Clone(node.History.Samples(c.Now, f.period > coarseStep))
			samples = slices.DeleteFunc(samples, func(s api.MetricSample) bool { return s.DiskFreeBytes == 0 })
			declines := declines(samples, c.Now, f.period)
			if len(declines) < f.periods-1 || declines[0] <= 0 {
				continue
			}
			decline, free := median(declines), samples[len(samples)-1].DiskFreeBytes // the median ignores one import
			left := float64(free-min(free, node.DiskReserve)) / decline * float64(f.period)
			if decline <= 0 || left > float64(f.horizon) {
				continue
			}
			observed := time.Duration(len(declines)+1) * f.period
			x := api.Insight{
				Kind: api.InsightDiskForecast, Node: node.Node, Unit: "MiB free",
				Summary: fmt.Sprintf("The disk of %s will be full in about %s", node.Node, durationText(time.Duration(left))),
				Evidence: fmt.Sprintf("It has %d MiB free, and lost %.1f MiB per hour over the last %s. At this rate the node rejects writes from %s.",
					free>>20, decline/(1<<20)/f.period.Hours(), durationText(observed), timeText(c.Now.Add(time.Duration(left)))),
				Advice:  "Enlarge the disk, add nodes, or delete data. The command lists the sizes of the collections.",
				Command: command("collection list", nil),
			}
			for _, s := range after(samples, c.Now.Add(-observed)) {
				x.Points = append(x.Points, api.InsightPoint{Time: s.Time, Value: s.DiskFreeBytes >> 20})
			}
			all = append(all, x)
			break
		}
	}
	return all
}

// declines returns by how much the free space fell between the periods before now, newest first. A period
// counts with its maximum, so temporary files do not matter.
func declines(samples []api.MetricSample, now time.Time, period time.Duration) (all []float64) {
	var most [maxPeriods]uint64
	for _, s := range samples {
		i := int(now.Sub(timeOf(s)) / period)
		complete := !timeOf(samples[0]).After(now.Add(-time.Duration(i+1)*period + period/4))
		if i >= 0 && i < maxPeriods && complete {
			most[i] = max(most[i], s.DiskFreeBytes)
		}
	}
	for i := 1; i < maxPeriods && most[i-1] > 0 && most[i] > 0; i++ {
		all = append(all, float64(most[i])-float64(most[i-1]))
	}
	return all
}

func durationText(d time.Duration) string {
	switch {
	case d >= 2*day:
		return fmt.Sprintf("%.0f days", d.Hours()/24)
	case d >= 2*time.Hour:
		return fmt.Sprintf("%.0f hours", d.Hours())
	}
	return fmt.Sprintf("%.0f minutes", d.Minutes())
}
