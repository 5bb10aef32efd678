//go:build !amd64 || purego

package vector

func sumBlock(block, table []byte, sums *[blockRows]uint16) { sumBlockPortable(block, table, sums) }

func dotLevels(levels []byte, weights []int8) int32 { return dotLevelsPortable(levels, weights) }
