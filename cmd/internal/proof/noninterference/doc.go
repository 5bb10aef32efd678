// Package noninterference tests that hidden data has no effect on what a user observes.
//
// Two in-memory clusters get the same visible data, and different hidden documents, hidden fields and masked
// values. A user under an access policy sends both the same random requests, while an administrator goes on changing
// visible and hidden data. Results and errors must be equal, apart from the channels that docs/policies.md lists:
// version numbers and timestamps are not compared, and the user's inserts avoid the IDs of hidden documents.
//
//	make test-all PARTS=noninterference
//	go test ./cmd/internal/proof/noninterference -run 'TestNoninterference/seed=17$' -seeds 17
package noninterference
