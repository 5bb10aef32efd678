package doc

import (
	"math/big"
	"math/rand/v2"
	"strings"
	"testing"
)

// floatMagnitude has every digit, on both sides of the limits of its short form.
func TestFloatMagnitudeIsExact(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 20_000 {
		f := float64(1+rng.Int64N(1<<rng.IntN(44))) / float64(int(1)<<rng.IntN(9))
		exact := new(big.Rat).SetFloat64(f).FloatString(8)
		want := strings.Trim(strings.Replace(exact, ".", "", 1), "0")
		if got := floatMagnitude(f, make([]byte, magnitudeRoom)); string(got.digits) != want {
			t.Fatalf("%s has the digits %s", exact, got.digits)
		}
	}
}
