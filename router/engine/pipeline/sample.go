package pipeline

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
)

// $sample gives each document a random key, and keeps those with the lowest. As the first stage, it needs no more
// than a few partitions as its input: they are assigned by a hash of the ID, so each is a random subset already.

const (
	// maxSample is a size above that of any collection.
	maxSample = 1 << 53
	// spareDocuments is how many more documents than its size a sample chooses from. With so many, the
	// differences between the sizes of partitions hardly change the chance of a document.
	spareDocuments = 1000
	// maxGrowth bounds how many times more partitions a request reads than all before it, whose documents are
	// the only estimate of their size.
	maxGrowth = 32
)

func readSample(p *parser, spec doc.Raw) (stage, error) {
	size, err := readSampleSize(spec)
	if err != nil {
		return nil, err
	}
	p.planSample(size)
	randomKey := func(context.Context, doc.Raw) ([]byte, error) {
		return binary.BigEndian.AppendUint64(nil, rand.Uint64()), nil
	}
	return func(env *Env, from Source) Source {
		return &sorted{from: from, sorter: sorter{memory: stageMemory{env: env}, most: size}, key: randomKey}
	}, nil
}

func readSampleSize(spec doc.Raw) (int64, error) {
	if spec.Kind() != doc.KindMap {
		return 0, bad(28745, `expected a document such as {"size": 5}, not %s`, show(spec))
	}
	var size doc.Raw
	err := readOptions(spec, 28748, map[string]func(doc.Raw) error{"size": keep(&size)})
	if size != nil && !isNumber(size) {
		return 0, cmp.Or(query.WithMongoCode(err, 28746), bad(28746, "size is a number, not %s", show(size)))
	}
	if err != nil {
		return 0, err
	}
	if size == nil {
		return 0, bad(28749, "it needs the field size")
	}
	f := floatOf(size)
	if size.Kind() == doc.KindDecimal {
		f = math.RoundToEven(f)
	}
	if doc.Compare(size, doc.AppendInt(nil, maxSample)) > 0 {
		f = maxSample
	}
	if !(f >= 1) {
		return 0, bad(28747, "size must be above 0, not %s", show(size))
	}
	return int64(f), nil
}

// MayBeRandom reports whether two runs of some stages may have different results. A value that looks like such a
// stage or operator counts too.
func MayBeRandom(steps doc.Raw) bool {
	return query.MayBeRandom(steps) || bytes.Contains(steps, []byte("$sample"))
}

// planSample sets sampleInput, if the stage samples a whole collection.
func (p *parser) planSample(size int64) {
	isFirst := p.collection != "" && len(p.stages) == 0 && p.start == nil && p.pushed <= pushMatch
	isWhole := p.ask.Filter.Len() == 0 && p.ask.Rank == nil
	if !isFirst || !isWhole || p.isHinted || p.env.HashPartitions == nil {
		return
	}
	p.partitions = p.env.HashPartitions(p.collection)
	if p.partitions == 0 {
		return
	}
	p.sampleInput = size + spareDocuments
	if !mutant.On(mutant.SampleApart) {
		p.env.Rereads()
	}
}

// somePartitions is a Source of the documents of random partitions. It ends after a partition, once it has
// returned the documents that are wanted.
type somePartitions struct {
	Source
	find   func([]placement.PartitionID) Source
	unread []placement.PartitionID // in random order
	read   int                     // partitions
	found  int64                   // documents
	wanted int64
}

func (p *Pipeline) inSomePartitions(ask Ask) Source {
	s := &somePartitions{Source: List(nil), wanted: p.sampleInput}
	for _, n := range rand.Perm(p.partitions) {
		s.unread = append(s.unread, placement.PartitionID(n))
	}
	s.find = func(partitions []placement.PartitionID) Source {
		ask.Partitions = partitions
		return p.env.Store.Find(p.collection, ask)
	}
	return s
}

func (s *somePartitions) Next(ctx context.Context) (doc.Raw, error) {
	for {
		d, err := s.Source.Next(ctx)
		if d != nil {
			s.found++
		}
		if d != nil || err != nil || s.found >= s.wanted || len(s.unread) == 0 {
			return d, err
		}
		n := s.nextCount()
		s.Source.Close()
		s.Source = s.find(slices.Sorted(slices.Values(s.unread[:n])))
		s.unread = s.unread[n:]
		s.read += n
	}
}

// nextCount returns how many partitions are likely to have the missing documents.
func (s *somePartitions) nextCount() int {
	const margin = 1.25
	growth := float64(maxGrowth)
	if s.found > 0 {
		growth = min(growth, margin*float64(s.wanted-s.found)/float64(s.found))
	}
	return min(int(growth*float64(s.read))+1, len(s.unread))
}

func (s *somePartitions) Close() {
	s.unread = nil
	s.Source.Close()
}
