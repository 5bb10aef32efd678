package fsm

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/txn/hlc"
)

// TimeMarker relates the group's elapsed running time to its clock. The leader uses markers to measure age: whatever
// existed at a marker is at least as old as that marker. Timestamps cannot measure age, because the wall clocks that
// they come from may jump.
type TimeMarker struct {
	// Elapsed is the group's running time, measured by the monotonic clocks of its leaders. It omits time that no
	// leader could measure, so the difference between two markers is a lower bound.
	Elapsed time.Duration
	// Clock is a timestamp such that every version with a successor at or below it was already superseded at the
	// marker.
	Clock hlc.Timestamp
	// NewestRequest is the largest time of a request ID that was recorded at the marker.
	NewestRequest uint64
}

// markerPrecision determines how densely markers are kept. The gap between two is at most 1/markerPrecision of the
// newer one's age, unless the leader has left a larger gap.
const markerPrecision = 16

// maxTimeMarkers is more than what markerPrecision retains of four markers per second over a hundred years.
const maxTimeMarkers = 1024

// addTimeMarker returns list with a new marker, and without those that are no longer needed. It does not modify list.
func addTimeMarker(list []TimeMarker, m TimeMarker) []TimeMarker {
	if n := len(list); n > 0 && m.Elapsed <= list[n-1].Elapsed {
		return list
	}
	kept := []TimeMarker{m} // newest first
	for i := len(list) - 1; i >= 0 && len(kept) < maxTimeMarkers; i-- {
		newer := kept[len(kept)-1].Elapsed
		if i > 0 && newer-list[i-1].Elapsed <= (m.Elapsed-newer)/markerPrecision {
			continue
		}
		kept = append(kept, list[i])
	}
	slices.Reverse(kept)
	return kept
}

func (a *applier) timeMarker(m *TimeMarker) error {
	list := addTimeMarker(a.view.timeMarkers, *m)
	a.fork().timeMarkers = list
	a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindTimeMarkers)
	a.row = appendTimeMarkers(a.row[:0], list)
	return a.set(a.key, a.row)
}

// TimeMarkers returns the group's markers, oldest first. The caller must not modify the slice.
func (m *Machine) TimeMarkers() []TimeMarker { return m.view.Load().timeMarkers }

// CurrentTimeMarker returns a marker for the current state, without Elapsed. The caller must measure Elapsed
// afterwards, so that the marker's age is not overestimated.
func (m *Machine) CurrentTimeMarker() TimeMarker {
	// Read the clock first: a transaction that prepared below it is then among the holders, or resolved. A holder
	// commits at or above its prepare timestamp, which may be below the clock.
	now := TimeMarker{Clock: m.Clock(), NewestRequest: m.NewestRequestTime()}
	for _, h := range m.Holders() {
		now.Clock = min(now.Clock, h.At-1)
	}
	return now
}

// The row of time markers:
//
//	| format u8 = 1 | elapsed milliseconds, clock, newest request u64 | ...
const timeMarkerBytes = 3 * 8

func appendTimeMarkers(dst []byte, list []TimeMarker) []byte {
	dst = append(dst, smallFormat)
	for i := range list {
		dst = appendTimeMarker(dst, &list[i])
	}
	return dst
}

func appendTimeMarker(dst []byte, m *TimeMarker) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(m.Elapsed.Milliseconds()))
	dst = binary.BigEndian.AppendUint64(dst, uint64(m.Clock))
	return binary.BigEndian.AppendUint64(dst, m.NewestRequest)
}

func decodeTimeMarkers(b []byte) ([]TimeMarker, error) {
	if len(b) > 0 && b[0] > smallFormat {
		return nil, fmt.Errorf("fsm: moments row of format %d: %w", b[0], ErrNewer)
	}
	if len(b) == 0 || b[0] != smallFormat || (len(b)-1)%timeMarkerBytes != 0 ||
		len(b) > 1+maxTimeMarkers*timeMarkerBytes {
		return nil, fmt.Errorf("fsm: moments row of %d bytes: %w", len(b), ErrDamaged)
	}
	var list []TimeMarker
	for b = b[1:]; len(b) > 0; b = b[timeMarkerBytes:] {
		m, err := decodeTimeMarker(b)
		if err != nil {
			return nil, fmt.Errorf("fsm: moments row: %w: %w", err, ErrDamaged)
		}
		list = append(list, m)
	}
	return list, nil
}

func decodeTimeMarker(b []byte) (TimeMarker, error) {
	elapsed := binary.BigEndian.Uint64(b)
	if elapsed > 1<<42 { // 139 years
		return TimeMarker{}, fmt.Errorf("a moment after %d ms", elapsed)
	}
	return TimeMarker{
		Elapsed:       time.Duration(elapsed) * time.Millisecond,
		Clock:         hlc.Timestamp(binary.BigEndian.Uint64(b[8:])),
		NewestRequest: binary.BigEndian.Uint64(b[16:]),
	}, nil
}
