// Package noninterference tests that hidden data has no effect on what a user observes.
//
// Two in-memory clusters get the same visible data, and different hidden documents, hidden fields and masked
// values. A user under an access policy sends both the same random requests, while an administrator goes on changing
// data and memberships, and replaces a collection. Results and errors must be equal, apart from the channels that docs/policies.md lists:
// version numbers and timestamps are not compared, and the user's inserts avoid the IDs of hidden documents.
//
// The converse checks are that the user's writes keep all concealed values, and that an erasure changes no one else's data.
//
//	make test-all PARTS=noninterference
//	go test ./cmd/internal/proof/noninterference -run 'TestNoninterference/seed=17$' -seeds 17
package noninterference
