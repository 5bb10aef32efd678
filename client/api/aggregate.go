package api

import "github.com/tinylib/msgp/msgp"

// AggregateRequest runs a pipeline over a collection, as of one instant. The answer is a
// stream of AggregatePage. docs/aggregation.md has the stages.
type AggregateRequest struct {
	Collection string // empty: the pipeline begins with $documents
	Pipeline   []byte // an array of stages in canonical bytes
	Let        []byte // variables, as in FindRequest; empty: none
	Collation  []byte
	Foreign    bool   // documents are seen as MongoDB's clients see them
	AtTime     uint64 // 0: now
	Explain    bool   // tell in Stages how the pipeline ran
	// Job names a pipeline that ends with $out or $merge, and is empty for others. A request with
	// the name of an earlier one goes on where that has ended, so no result is written twice.
	Job string
}

// AggregatePage is a part of the results.
type AggregatePage struct {
	Results []byte // an array in canonical bytes
	Time    uint64 // the instant that collections were read at; 0: none was read. Of the last page
	Stages  []StageRun
}

// StageRun is what a stage of a pipeline took. Stages stand in the order in which documents
// flow through them; those of a pipeline within a stage follow it, one deeper.
type StageRun struct {
	Depth uint32
	// Stage is its name, as in $group. What the shard groups did together has one StageRun: the
	// collection, and the names of these stages if there are any, as in "cities: $match, $sort".
	Stage   string
	Shards  bool   // the shard groups did it, else the node that was asked
	In      uint64 // documents; of the shard groups those that were looked at
	Out     uint64 // documents
	Bytes   uint64 // of the documents that came out
	Micros  uint64 // that it took, without the stages before it
	Spilled uint64 // bytes that it put into files, because memory did not hold them
	How     string // which way it chose, for people; empty: there is one only
	Uses    []IndexUse
}

// AppendTo appends the encoding.
func (m *AggregateRequest) AppendTo(dst []byte) []byte {
	dst = msgp.AppendString(appendArray(dst, 8), m.Collection)
	for _, value := range [][]byte{m.Pipeline, m.Let, m.Collation} {
		dst = msgp.AppendBytes(dst, value)
	}
	dst = msgp.AppendBool(msgp.AppendUint64(msgp.AppendBool(dst, m.Foreign), m.AtTime), m.Explain)
	return msgp.AppendString(dst, m.Job)
}

func (m *AggregateRequest) decodeFrom(body []byte) error {
	r := newReader(body)
	m.decode(&r)
	return r.err
}

func (m *AggregateRequest) decode(r *reader) {
	*m = AggregateRequest{}
	outer, ok := r.open()
	if !ok {
		return
	}
	m.Collection = r.shared()
	m.Pipeline, m.Let, m.Collation = r.bytes(), r.bytes(), r.bytes()
	m.Foreign, m.AtTime, m.Explain = r.bool(), r.uint64(), r.bool()
	m.Job = r.shared()
	r.close(outer)
}

// AppendTo appends the encoding.
func (m *AggregatePage) AppendTo(dst []byte) []byte {
	dst = msgp.AppendUint64(msgp.AppendBytes(appendArray(dst, 3), m.Results), m.Time)
	dst = appendArray(dst, len(m.Stages))
	for i := range m.Stages {
		dst = m.Stages[i].AppendTo(dst)
	}
	return dst
}

func (m *AggregatePage) decodeFrom(body []byte) error {
	r := newReader(body)
	m.decode(&r)
	return r.err
}

func (m *AggregatePage) decode(r *reader) {
	*m = AggregatePage{}
	outer, ok := r.open()
	if !ok {
		return
	}
	m.Results = r.bytes()
	m.Time = r.uint64()
	m.Stages = eachOf(r, "stages", (*StageRun).decode)
	r.close(outer)
}

// AppendTo appends the encoding.
func (m *StageRun) AppendTo(dst []byte) []byte {
	dst = msgp.AppendString(msgp.AppendUint64(appendArray(dst, 10), uint64(m.Depth)), m.Stage)
	dst = msgp.AppendBool(dst, m.Shards)
	for _, n := range []uint64{m.In, m.Out, m.Bytes, m.Micros, m.Spilled} {
		dst = msgp.AppendUint64(dst, n)
	}
	dst = appendArray(msgp.AppendString(dst, m.How), len(m.Uses))
	for i := range m.Uses {
		dst = m.Uses[i].AppendTo(dst)
	}
	return dst
}

func (m *StageRun) decodeFrom(body []byte) error {
	r := newReader(body)
	m.decode(&r)
	return r.err
}

func (m *StageRun) decode(r *reader) {
	*m = StageRun{}
	outer, ok := r.open()
	if !ok {
		return
	}
	m.Depth, m.Stage, m.Shards = r.uint32(), r.string(), r.bool()
	m.In, m.Out, m.Bytes, m.Micros, m.Spilled = r.uint64(), r.uint64(), r.uint64(), r.uint64(), r.uint64()
	m.How = r.string()
	m.Uses = eachOf(r, "uses of indexes", (*IndexUse).decode)
	r.close(outer)
}
