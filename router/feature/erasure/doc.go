// Package erasure removes every stored version of a person's documents, and the copies that views, sinks, links
// and session records have made. It is a submitted job, whose checkpoint has no identifiers.
//
// An erasure (erase.go) has only digests of the identifiers. It reads every stored version, deletes the current ones
// that match, and has the groups remove the history (fsm/DESIGN.md). It recognizes copies (targets.go) by the IDs,
// timestamps and identifiers of its matches, which stay in memory. The matches are removed last, so a repeated
// attempt finds the same copies.
package erasure
