// Package limits tests that no request within the documented limits takes a node down.
//
// A seeded generator makes requests that are large in one dimension, and sends each over a surface that can
// express it. The node runs as in a container of 2 GiB, and serves another client meanwhile.
package limits
