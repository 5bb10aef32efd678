// Package merge holds the replicated state of one document in linked clusters,
// and decides what concurrent writes result in. It does no I/O and reads no clock.
//
// A State is the set of the document's versions that no other version has
// superseded. Each version has a body, a version vector, and for every field the
// writes that created it and last changed it. Join is the union of two such sets
// without the superseded versions. It is commutative, associative and idempotent,
// so states may arrive in any order and any number of times.
//
// The document is a function of the state alone. With one version it is that
// version's body, byte for byte. Several versions are merged field by field.
// A value carries the rule under which it was written, so a change of rules
// affects later writes only, and clusters with different rules still converge.
//
// A local write replaces all versions by one. So a state has about one version
// per cluster at most, and does not grow with the number of writes. The values
// that lost the merge leave the state then: store ConflictsSince at every join.
//
// # Concurrent writes
//
//   - Among different values, that of a preferred cluster wins, then the later
//     timestamp, then the greater cluster ID. Timestamps only choose the winner:
//     the others are conflicts. Equal values conflict only if they may be the results
//     of two additions: numbers, arrays, and objects that are one value.
//   - Objects are merged by field. An array is one value, unless it is a set. An
//     object and a scalar at one path compete as whole values.
//   - A delete wins against changes of the document that it deleted, and the
//     removal of a field against changes of that field. The changed value is a
//     conflict, and is not merged into a document that was created again.
//     An insert that the delete had not seen survives.
//   - The delete of an expired document loses against every write, without a conflict.
//   - Fields are sorted if they are sorted in every version. Otherwise they have the
//     winner's order, followed by those that only other versions have.
//   - A counter adds up the differences that each cluster made, from zero for a
//     new field. Overwriting it counts as a difference. The sum is exact, and is
//     rounded once if it is a float. If it does not fit its type, the values
//     conflict. The value that a counter had before the link or the rule counts once;
//     if clusters differ in it, the greatest counts and the others are conflicts.
//   - In a set, adding an element wins against removing it. Elements are equal if
//     their bytes are.
//   - Minimum and maximum compare values of one class, such as numbers or times.
//     The result accounts for all of them, so there is no conflict.
//   - A value that does not fit its rule, such as a string in a counter, is an
//     ordinary value.
//
// Writes are found by comparing bodies. A write that leaves a value as it is does
// not compete for it.
package merge
