// Package links replicates collections asynchronously between clusters.
//
// Each linked document has a merge state (package fsm/merge) in api.LinkStates. One job per cluster
// maintains the states, and every node serves their changes to other clusters:
//
//	local writes ─► capture ─► states ─► serve ═══ network ═══► pull ─► join ─► states and documents
//
// Joining is commutative, associative and idempotent, and a join that changes nothing writes nothing. So
// repeated pages, rings and meshes need no further protocol. router/DESIGN.md has the details.
package links
