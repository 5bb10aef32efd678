// Package race tells tests whether they run under the race detector. They cannot count allocations then: sync.Pool
// drops items at random, and Pebble records a stack trace for each iterator.
package race
