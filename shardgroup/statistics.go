package shardgroup

import "time"

const (
	// statisticsEntries is how many index entries a leader reads per step for statistics. A step takes a few
	// milliseconds.
	statisticsEntries = 5000
	// statisticsPause is the pause after a step, as a multiple of its duration. It limits statistics to a tenth of a
	// CPU.
	statisticsPause = 9
)

// updateStatistics runs one step of gathering the index statistics that queries have requested. It returns how long
// to pause.
func (k *maintenance) updateStatistics() time.Duration {
	begin := time.Now()
	read, err := k.g.machine.UpdateStatistics(statisticsEntries, true)
	if err != nil {
		k.g.log.Warn("reading an index for its statistics failed", "error", err)
	}
	if read == 0 || err != nil {
		return buildIdle
	}
	return max(statisticsPause*time.Since(begin), time.Millisecond)
}
