// Package erasure removes every stored version of a person's documents, and the copies that views, sinks, links
// and session records have made. It is a submitted job, whose checkpoint has no identifiers.
package erasure
