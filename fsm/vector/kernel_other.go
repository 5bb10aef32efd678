//go:build !amd64 || purego

package vector

func sumBlock(block, table []byte, least uint16, sums *[blockRows]uint16) uint32 {
	return sumBlockPortable(block, table, least, sums)
}

func dotLevels(levels []byte, weights []int8) int32 { return dotLevelsPortable(levels, weights) }
