package vector

// The two loops that a search spends its time in. They compute with integers, so the portable versions and
// those with vector instructions have the same results.

// blockRows is how many codes a block has. A block holds their sign bits by column: byte 32·c + r has the
// signs of the levels in bytes 4·c to 4·c + 3 of row r, first those of their lower halves.
const blockRows = 32

// sumBlockPortable adds up, for each row of a block, the table's entries that its half bytes select. It
// returns a bit for each row whose sum is at least least.
func sumBlockPortable(block, table []byte, least uint16, sums *[blockRows]uint16) (rows uint32) {
	*sums = [blockRows]uint16{}
	for ; len(block) >= blockRows; block, table = block[blockRows:], table[32:] {
		entries := (*[32]byte)(table)
		for row, signs := range (*[blockRows]byte)(block) {
			sums[row] += uint16(entries[signs&15] + entries[16+signs>>4])
		}
	}
	for row, sum := range sums {
		if sum >= least {
			rows |= 1 << row
		}
	}
	return rows
}

// dotLevelsPortable is the inner product of levels from 0 to 15 with weights.
func dotLevelsPortable(levels []byte, weights []int8) (sum int32) {
	lower, upper := weights[:len(levels)], weights[len(levels):][:len(levels)]
	for i, b := range levels {
		sum += int32(b&15)*int32(lower[i]) + int32(b>>4)*int32(upper[i])
	}
	return sum
}
