//go:build !purego

package vector

import "golang.org/x/sys/cpu"

func sumBlock(block, table []byte, least uint16, sums *[blockRows]uint16) uint32 {
	if !cpu.X86.HasAVX2 {
		return sumBlockPortable(block, table, least, sums)
	}
	return sumBlockAVX2(&block[0], &table[:len(block)][0], len(block), sums, int(least))
}

func dotLevels(levels []byte, weights []int8) int32 {
	if !cpu.X86.HasAVX2 {
		return dotLevelsPortable(levels, weights)
	}
	return dotLevelsAVX2(&levels[0], &weights[:2*len(levels)][0], len(levels))
}

// In both, n is a positive multiple of 32.

//go:noescape
func sumBlockAVX2(block, table *byte, n int, sums *[blockRows]uint16, least int) uint32

//go:noescape
func dotLevelsAVX2(levels *byte, weights *int8, n int) int32
