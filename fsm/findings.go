package fsm

import (
	"cmp"
	"slices"
)

// MaxMarkPartitions is the maximum number of partitions in one Mark. Their checksums must fit into one response.
const MaxMarkPartitions = 2048

func sortCollections(all []CollectionStats) {
	slices.SortFunc(all, func(a, b CollectionStats) int { return cmp.Compare(a.Collection, b.Collection) })
}

func sortHorizons(all []HistoryHorizon) {
	slices.SortFunc(all, func(a, b HistoryHorizon) int { return cmp.Compare(a.Collection, b.Collection) })
}
