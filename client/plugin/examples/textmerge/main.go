//go:build wasip1

// Textmerge merges concurrent edits of a text line by line, as diff3 does.
package main

import (
	"errors"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/plugin/go/idb"
)

func init() {
	idb.Merge("text", func(conflict idb.Value) (any, error) {
		return merge(conflict.Get("base"), conflict.Get("ours"), conflict.Get("theirs"))
	})
	idb.Function("merge", func(args idb.Value) (any, error) {
		if text, err := merge(args.At(0), args.At(1), args.At(2)); err == nil {
			return text, nil
		}
		return nil, nil
	})
}

func main() {}

// maxCells bounds the table of a comparison, so that it fits the fuel of a call.
const maxCells = 250_000

func merge(values ...idb.Value) (string, error) {
	var texts [3][]string
	for i, value := range values {
		text, ok := value.Str()
		if !ok {
			return "", errors.New("the base or a version is not a text")
		}
		texts[i] = strings.Split(text, "\n")
	}
	base, ours, theirs := texts[0], texts[1], texts[2]
	inOurs, inTheirs := match(base, ours), match(base, theirs)

	// Lines that both sides have kept divide the texts into chunks.
	var merged []string
	b, o, t := 0, 0, 0
	for i := range len(base) + 1 {
		if inOurs[i] < 0 || inTheirs[i] < 0 {
			continue
		}
		switch old, our, their := base[b:i], ours[o:inOurs[i]], theirs[t:inTheirs[i]]; {
		case slices.Equal(our, old):
			merged = append(merged, their...)
		case slices.Equal(their, old), slices.Equal(their, our):
			merged = append(merged, our...)
		default:
			return "", errors.New("both sides have changed the same lines")
		}
		merged = append(merged, base[i:min(i+1, len(base))]...)
		b, o, t = i+1, inOurs[i]+1, inTheirs[i]+1
	}
	return strings.Join(merged, "\n"), nil
}

// match returns the position in b of each line of a that is in their longest common subsequence, or -1.
// A last entry matches their ends. A changed part that is too large to compare counts as replaced.
func match(a, b []string) []int {
	at := slices.Repeat([]int{-1}, len(a)+1)
	start, n, m := 0, len(a), len(b)
	for ; start < n && start < m && a[start] == b[start]; start++ {
		at[start] = start
	}
	for at[n] = m; n > start && m > start && a[n-1] == b[m-1]; at[n] = m {
		n, m = n-1, m-1
	}
	a, b = a[start:n], b[start:m]
	if len(a)*len(b) > maxCells {
		return at
	}
	width := len(b) + 1
	common := make([]int32, (len(a)+1)*width) // of a[i:] and b[j:], at i*width+j
	for i := len(a) - 1; i >= 0; i-- {
		for j := len(b) - 1; j >= 0; j-- {
			if cell := i*width + j; a[i] == b[j] {
				common[cell] = common[cell+width+1] + 1
			} else {
				common[cell] = max(common[cell+width], common[cell+1])
			}
		}
	}
	for i, j := 0, 0; i < len(a) && j < len(b); {
		switch cell := i*width + j; {
		case a[i] == b[j]:
			at[start+i] = start + j
			i, j = i+1, j+1
		case common[cell+width] >= common[cell+1]:
			i++
		default:
			j++
		}
	}
	return at
}
