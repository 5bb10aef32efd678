package mongo

import (
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

const (
	splitStage = "$changeStreamSplitLargeEvent"

	// maxEventBytes is the size of BSON from which splitStage splits an event. The largest document fits with the
	// other fields of its event.
	maxEventBytes = maxDocumentBytes + 8<<10
)

// splitEvent is an event that is delivered in fragments, one in each batch. The token of the last fragment is the
// event's own. The others name the position before the event, so a stream that resumes there reads and splits it
// again. The checksum shows whether that has produced the same event. The zero value is no event.
type splitEvent struct {
	from   []byte    // the subscription's token before the event
	sum    uint32    // of the event, after the pipeline
	sent   uint32    // fragments that the client has got
	token  doc.Raw   // after those
	unsent []doc.Raw // nil with sent > 0: the event has to be read again
	bytes  int       // of the event, while unsent has a part of it
}

// inProgress reports whether the client lacks fragments.
func (e *splitEvent) inProgress() bool { return e.sent > 0 || len(e.unsent) > 0 }

// cutSplitStage removes splitStage from the end of the stages that follow $changeStream.
func cutSplitStage(stages []doc.Raw) (rest []doc.Raw, found bool, err error) {
	i := slices.IndexFunc(stages, func(stage doc.Raw) bool { return stage.Len() == 1 && named(stage, splitStage) })
	switch {
	case i < 0:
		return stages, false, nil
	case !fieldOf(stages[i], splitStage).Equal(doc.EmptyMap()):
		return nil, false, refuse(7182800, "%s spec should be an empty object", splitStage)
	case i != len(stages)-1:
		return nil, false, refuse(7182802, "%s must be the last stage in the pipeline", splitStage)
	}
	return stages[:i], true, nil
}

// divide splits a result of the pipeline if it is too large, or if the client has some of its fragments.
func (s *streamEvents) divide(event doc.Raw) error {
	if !s.splits || s.split.sent == 0 && len(event) < maxEventBytes/16 { // BSON is at most ten times as large
		return nil
	}
	parts, err := fragmentFields(event)
	if err != nil {
		return err
	}
	e := &s.split
	sum := crc32.Checksum(event, castagnoli)
	switch {
	case e.sent > 0 && (sum != e.sum || int(e.sent) >= len(parts)):
		return streamFatal("the stream resumes within a split event, which is no longer the same " +
			"(resume with the same options, pipeline and permissions, or before the event)")
	case len(parts) == 1:
		return nil
	case named(event, "splitEvent"):
		return refuse(7182502, "Cannot split an event which already contains the field 'splitEvent'")
	case e.sent == 0:
		e.from, e.sum = s.prior, sum
		e.token = s.tokenOf(tokenPlace, 0, e.from)
	}
	e.bytes = len(event)
	for i := int(e.sent); i < len(parts); i++ {
		token := s.last
		if i < len(parts)-1 {
			token = s.fragmentToken(uint32(i + 1))
		}
		place := doc.AppendInt(doc.AppendString(doc.AppendMapHead(nil, 2), "fragment"), int64(i+1))
		place = doc.AppendInt(doc.AppendString(place, "of"), int64(len(parts)))
		fragment := fields{list: append([]field{{doc.FieldID, token}, {"splitEvent", place}}, parts[i]...)}
		e.unsent = append(e.unsent, fragment.raw())
	}
	return nil
}

// fragmentFields distributes the fields of an event other than _id, the smallest first, so that the first fragment
// says what has happened. A field is never divided.
func fragmentFields(event doc.Raw) ([][]field, error) {
	type sized struct {
		field
		bytes int
	}
	var all []sized
	for it := event.Iter(); it.Next(); {
		one := fields{list: []field{{string(it.Key()), it.Value()}}}
		if one.list[0].name == doc.FieldID {
			continue
		}
		bytes, err := bson.Size(one.raw(), bson.Options{CutTimes: true})
		if err != nil {
			return nil, wordOf(err)
		}
		all = append(all, sized{one.list[0], bytes})
	}
	slices.SortStableFunc(all, func(a, b sized) int { return cmp.Compare(a.bytes, b.bytes) })
	parts, bytes := [][]field{nil}, 0
	for _, one := range all {
		if bytes > 0 && bytes+one.bytes > maxEventBytes {
			parts, bytes = append(parts, nil), 0
		}
		last := len(parts) - 1
		parts[last] = append(parts[last], one.field)
		bytes += one.bytes
	}
	return parts, nil
}

// sendFragment writes the next fragment as a batch's only element.
func (e *splitEvent) sendFragment(r *reply) error {
	fragment := e.unsent[0]
	r.name(0x03, "0")
	if err := r.raw(fragment); err != nil {
		return wordOf(err)
	}
	e.unsent = e.unsent[1:]
	e.sent++
	e.token = slices.Clone(fieldOf(fragment, doc.FieldID))
	if len(e.unsent) == 0 {
		*e = splitEvent{}
	}
	return nil
}

// fragmentHead is the size of what a token of the kind tokenFragment has before its position:
//
//	fragments that the client has got u32 | the event's checksum u32
const fragmentHead = 8

// fragmentToken resumes after some fragments of the last event.
func (s *streamEvents) fragmentToken(sent uint32) doc.Raw {
	b := binary.BigEndian.AppendUint32([]byte{tokenFragment}, sent)
	b = binary.BigEndian.AppendUint32(b, s.split.sum)
	return s.encodeToken(s.lastPlace, append(b, s.split.from...))
}

// parseFragmentToken reads what follows the kind.
func parseFragmentToken(b []byte) splitEvent {
	return splitEvent{sent: binary.BigEndian.Uint32(b), sum: binary.BigEndian.Uint32(b[4:]), from: b[fragmentHead:]}
}

// streamStagesOf checks the stages that follow $changeStream, and returns those that the engine runs.
func streamStagesOf(steps doc.Raw) (stages doc.Raw, splits bool, err error) {
	rest, splits, err := cutSplitStage(pipeline.Elements(steps)[1:])
	for _, stage := range rest {
		it := stage.Iter()
		if it.Next() && !streamStages[string(it.Key())] && !fillsValues(stage) {
			return nil, false, refuse(codeIllegalOperation, "%s is not permitted in a $changeStream pipeline", it.Key())
		}
	}
	return pipeline.Array(rest), splits, err
}

// fillsValues reports whether a stage is a $fill that needs no other documents.
func fillsValues(stage doc.Raw) bool {
	for it := fieldOf(fieldOf(stage, "$fill"), "output").Iter(); it.Next(); {
		if !named(it.Value(), "value") {
			return false
		}
	}
	return named(stage, "$fill")
}
