package vector

import (
	"encoding/binary"
	"math"
	"math/bits"
)

// What an index entry stores, with numbers in little endian:
//
//	length f64 | sign factor, level factor, level error f32 | levels | filter fields
//
// The vector is padded to a multiple of 64 dimensions, scaled to length 1 and rotated. Each dimension then
// becomes one of 16 levels, which stand for -7.5 to 7.5. Byte i has dimension i in its lower half, and that
// of the second half of the vector in its upper half. The levels times their factor estimate the vector, and
// so do their signs times theirs. The error is the length of what the estimate lacks, which is orthogonal to
// the vector. The filter fields are a document, or absent if they are too large.
const codeHead = 20

// code is the part of an entry before its filter fields.
type code []byte

func (c code) length() float64      { return math.Float64frombits(binary.LittleEndian.Uint64(c)) }
func (c code) signFactor() float64  { return c.float(8) }
func (c code) levelFactor() float64 { return c.float(12) }
func (c code) levelError() float64  { return c.float(16) }
func (c code) levels() []byte       { return c[codeHead:] }

func (c code) float(at int) float64 {
	return float64(math.Float32frombits(binary.LittleEndian.Uint32(c[at:])))
}

func padded(dimensions int) int { return (dimensions + 63) &^ 63 }

func codeBytes(dimensions int) int { return codeHead + padded(dimensions)/2 }

// levelStep is the distance of the levels that fit a normal distribution best, in standard deviations.
const levelStep = 0.3352

// appendCode appends the code of a vector.
func appendCode(dst []byte, v []float32) []byte {
	u, norm := rotated(v)
	return appendRotated(dst, u, norm)
}

// appendRotated appends the code of a vector, given as its rotated direction and its length.
func appendRotated(dst []byte, u []float64, norm float64) []byte {
	half, perStep := len(u)/2, math.Sqrt(float64(len(u)))/levelStep
	levels := make([]byte, half)
	var signDot, levelDot, levelSquare float64
	for i, x := range u {
		n := min(max(math.Floor(float64(x*perStep)), -8), 7)
		levels[i%half] |= byte(int(n)+8) << (i / half * 4)
		signDot += math.Abs(x)
		levelDot += float64(x * (n + 0.5))
		levelSquare += float64((n + 0.5) * (n + 0.5))
	}
	var factors [3]float64
	if norm > 0 {
		factors = [3]float64{1 / signDot, 1 / levelDot, math.Sqrt(max(levelSquare/float64(levelDot*levelDot)-1, 0))}
	}
	dst = binary.LittleEndian.AppendUint64(dst, math.Float64bits(norm))
	for _, f := range factors {
		dst = binary.LittleEndian.AppendUint32(dst, math.Float32bits(float32(f)))
	}
	return append(dst, levels...)
}

// rotated returns a vector's length, and its direction after the rotation. That consists of rounds of
// pseudo-random sign changes and a Hadamard transform. The transform needs a power of two, so it alternates
// between both ends of the vector, and a last step of each round mixes the halves.
func rotated(v []float32) (u []float64, norm float64) {
	u, norm = make([]float64, padded(len(v))), length(v)
	if norm == 0 {
		return u, 0
	}
	for i, x := range v {
		u[i] = float64(x) / norm
	}
	block, half := 1<<(bits.Len(uint(len(u)))-1), len(u)/2
	scale, random := 1/math.Sqrt(float64(block)), uint64(0)
	for round := range 4 {
		for at := 0; at < len(u); at += 64 {
			random += 0x9e3779b97f4a7c15
			signs := mix(random)
			for i, x := range u[at : at+64] {
				u[at+i] = math.Float64frombits(math.Float64bits(x) ^ signs>>i<<63)
			}
		}
		hadamard(u[round%2*(len(u)-block):][:block], scale)
		for i := 0; i < half && block < len(u); i++ {
			a, b := u[i], u[half+i]
			u[i], u[half+i] = float64((a+b)*(math.Sqrt2/2)), float64((a-b)*(math.Sqrt2/2))
		}
	}
	return u, norm
}

// mix is the output function of SplitMix64.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

func hadamard(u []float64, scale float64) {
	for step := 1; step < len(u); step *= 2 {
		for at := 0; at < len(u); at += 2 * step {
			low, high := u[at:at+step], u[at+step:at+2*step]
			for i, a := range low {
				low[i], high[i] = a+high[i], a-high[i]
			}
		}
	}
	for i, x := range u {
		u[i] = float64(x * scale)
	}
}

// probe is a query vector in the forms that codes are compared with. Its integers stand for the rotated
// direction, so estimates are cosines.
type probe struct {
	// weights are the dimensions in units of weightUnit, and offset is what levels of 0 to 15 add to their
	// product. weightError is the length of what they lack.
	weights                         []int8
	weightUnit, offset, weightError float64

	// table has 16 sums for each half byte of a block's columns. A total of n stands for n·tableUnit + tableBase.
	table                []byte
	tableUnit, tableBase float64
}

func newProbe(u []float64) *probe {
	p := &probe{weights: make([]int8, len(u)), table: make([]byte, 4*len(u)), weightUnit: math.SmallestNonzeroFloat32, tableUnit: math.SmallestNonzeroFloat32}
	// Two entries of the table fit in a byte, and all of them in 16 bits.
	mostEntry := float64(min(127, math.MaxUint16/(len(u)/4)))
	for i, x := range u {
		p.weightUnit, p.tableBase = max(p.weightUnit, math.Abs(x)/127), p.tableBase-math.Abs(x)
		if i%4 == 0 {
			p.tableUnit = max(p.tableUnit, 2*(math.Abs(x)+math.Abs(u[i+1])+math.Abs(u[i+2])+math.Abs(u[i+3]))/mostEntry)
		}
	}
	for i, x := range u {
		n := math.Round(x / p.weightUnit)
		p.weights[i], p.offset = int8(n), p.offset+7.5*n
		p.weightError += (x - n*p.weightUnit) * (x - n*p.weightUnit)
	}
	p.weightError = math.Sqrt(p.weightError)
	for at := 0; at < len(p.table); at += 16 {
		column, upper := at/32, at/16%2
		four := u[upper*len(u)/2+4*column:][:4]
		var sums [16]float64 // of the elements whose signs agree
		for _, x := range four {
			sums[0] += math.Abs(x) - x
		}
		for signs := uint(1); signs < 16; signs++ {
			sums[signs] = sums[signs&(signs-1)] + 2*four[bits.TrailingZeros(signs)]
		}
		for signs, sum := range sums {
			p.table[at+signs] = byte(sum/p.tableUnit + 0.5)
		}
	}
	return p
}

// setCode makes a code the query, for estimate only.
func (p *probe) setCode(c code) {
	half, sum := len(c.levels()), 0
	if p.weights == nil {
		p.weights = make([]int8, 2*half)
	}
	for i, b := range c.levels() {
		lower, upper := int8(b&15)*2-15, int8(b>>4)*2-15
		p.weights[i], p.weights[half+i] = lower, upper
		sum += int(lower + upper)
	}
	p.weightUnit, p.offset = c.levelFactor()/2, 7.5*float64(sum)
}

// estimate estimates the cosine between the query and a code.
func (p *probe) estimate(c code) float64 {
	return (float64(dotLevels(c.levels(), p.weights)) - p.offset) * p.weightUnit * c.levelFactor()
}

// cosine estimates the cosine between the query and a code, and bounds the error. With a spread of 1 the bound
// always holds. A lower one is the share of the error's length that may point along the query.
func (p *probe) cosine(c code, spread float64) (estimate, bound float64) {
	const rounding = 1e-6
	estimate = p.estimate(c)
	own, query := spread*c.levelError(), spread*p.weightError*(1+c.levelError())+rounding
	// Only the part of the query that is orthogonal to the vector meets the code's error.
	least := min(max(math.Abs(estimate)-own-query, 0), 1)
	return estimate, own*math.Sqrt(1-least*least) + query
}
