package main

import (
	"errors"
	"fmt"
	"slices"
)

// shareOf returns the rows of a share such as "1/4". Rows with one catcher are in one share, so that the catcher's
// control run is not repeated.
func shareOf(rows []row, share string) ([]row, error) {
	var i, n int
	_, err := fmt.Sscanf(share, "%d/%d", &i, &n)
	if err != nil || i < 1 || i > n {
		return nil, fmt.Errorf("share %q is not of the form 1/4", share)
	}
	mine := map[string]bool{}
	for k, r := range catchers(rows) {
		mine[r.by.key()] = k%n == i-1
	}
	return slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return !mine[r.by.key()] }), nil
}

// shorten gives each row's catcher the flags of make test, and one run.
func shorten(rows []row) []row {
	rows = slices.Clone(rows)
	for i := range rows {
		rows[i].by.args = []string{"-test.short"}
		rows[i].by.seeds = ""
		rows[i].within = 1
	}
	return rows
}

// judgeShort requires two thirds of the mutants to be caught. The count is a lower bound, because make test also
// runs the tests that are not a mutant's catcher.
func judgeShort(controls, mutants []outcome) error {
	for _, o := range controls {
		if o.err != nil && !errors.Is(o.err, errNoTest) {
			return o.err
		}
	}
	caught := 0
	for _, o := range mutants {
		if o.err == nil {
			caught++
		}
	}
	fmt.Printf("make test catches at least %d of %d mutants\n", caught, len(mutants))
	if 3*caught < 2*len(mutants) {
		return errors.New("that is less than two thirds")
	}
	return nil
}
