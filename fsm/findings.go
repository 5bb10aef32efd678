package fsm

import (
	"cmp"
	"slices"
)

// MaxMarkPartitions is how many partitions one mark may take: their sums have
// to fit into one answer.
const MaxMarkPartitions = 2048

func sortCollections(all []CollectionStats) {
	slices.SortFunc(all, func(a, b CollectionStats) int { return cmp.Compare(a.Collection, b.Collection) })
}

func sortHorizons(all []HistoryHorizon) {
	slices.SortFunc(all, func(a, b HistoryHorizon) int { return cmp.Compare(a.Collection, b.Collection) })
}
