package insight

import (
	"bytes"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"hash/crc32"
	"maps"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// SampleInterval is how often a node records its metrics.
const SampleInterval = 10 * time.Second

const (
	day        = 24 * time.Hour
	coarseStep = 15 * time.Minute
	coarseDays = 28

	fineSamples   = int(time.Hour / SampleInterval)
	coarseSamples = int((coarseDays + 1) * day / coarseStep) // the oldest day must be complete
)

// History is what a node keeps across restarts.
type History struct {
	Fine, Coarse []api.MetricSample // oldest first
	// Idle is for how long the node has run without serving a collection. Downtime does not count.
	Idle map[placement.CollectionID]time.Duration
}

func timeOf(s api.MetricSample) time.Time { return time.UnixMilli(int64(s.Time)) }

// slotOf numbers the coarse interval that ends at or after t.
func slotOf(t time.Time) int64 { return (t.UnixMilli() - 1) / coarseStep.Milliseconds() }

// Add appends a sample. If the clock has gone back, it replaces the later ones.
func (h *History) Add(s api.MetricSample) {
	h.Fine = appendBounded(h.Fine, s, fineSamples)
	if n := len(h.Coarse); n > 0 && slotOf(timeOf(h.Coarse[n-1])) == slotOf(timeOf(s)) {
		before := h.Coarse[n-1]
		h.Coarse = h.Coarse[:n-1]
		s.Millis += before.Millis
		s.Requests += before.Requests
		s.RequestMicros += before.RequestMicros
		s.CPUMicros += before.CPUMicros
		s.Syncs += before.Syncs
		s.SyncMicros += before.SyncMicros
		s.Latency = s.Latency.Plus(before.Latency)
	}
	h.Coarse = appendBounded(h.Coarse, s, coarseSamples)
}

func appendBounded(all []api.MetricSample, s api.MetricSample, limit int) []api.MetricSample {
	for len(all) > 0 && all[len(all)-1].Time >= s.Time {
		all = all[:len(all)-1]
	}
	return append(all[max(len(all)+1-limit, 0):], s)
}

// Samples returns the fine samples of the hour before now, or the coarse ones of four weeks.
func (h *History) Samples(now time.Time, coarse bool) []api.MetricSample {
	if coarse {
		return after(h.Coarse, now.Add(-coarseDays*day))
	}
	return after(h.Fine, now.Add(-time.Hour))
}

func after(all []api.MetricSample, t time.Time) []api.MetricSample {
	for len(all) > 0 && !timeOf(all[0]).After(t) {
		all = all[1:]
	}
	return all
}

func (h *History) clone() History {
	return History{slices.Clone(h.Fine), slices.Clone(h.Coarse), maps.Clone(h.Idle)}
}

// A History in its file, and a Snapshot between nodes, have this form:
//
//	version (1 byte) | CRC-32 of the rest (4) | the value in encoding/gob
const (
	formatVersion = 1
	headerBytes   = 5
	// MaxEncodedBytes bounds both.
	MaxEncodedBytes = 16 << 20
)

// Errors of Decode.
var (
	ErrDamaged = errors.New("the metric history is damaged")
	ErrNewer   = errors.New("the metric history was written by a newer version")
)

// Encode returns the bytes of a history or a snapshot.
func Encode[T History | Snapshot](v *T) []byte {
	var body bytes.Buffer
	_ = gob.NewEncoder(&body).Encode(v) // gob can encode both types
	header := binary.BigEndian.AppendUint32([]byte{formatVersion}, crc32.ChecksumIEEE(body.Bytes()))
	return append(header, body.Bytes()...)
}

// Decode reads what Encode has written.
func Decode[T History | Snapshot](b []byte) (*T, error) {
	if len(b) < headerBytes || len(b) > MaxEncodedBytes || b[0] == 0 || binary.BigEndian.Uint32(b[1:]) != crc32.ChecksumIEEE(b[headerBytes:]) {
		return nil, ErrDamaged
	}
	if b[0] > formatVersion {
		return nil, ErrNewer
	}
	v := new(T)
	if err := gob.NewDecoder(bytes.NewReader(b[headerBytes:])).Decode(v); err != nil {
		return nil, ErrDamaged
	}
	return v, nil
}
