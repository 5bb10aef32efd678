// Package exec runs gets, scans, finds and counts over the shard groups.
//
// It chooses the read timestamp, calls the groups and merges their results. It checks no permissions.
package exec
