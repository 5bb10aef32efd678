// Package memory is the memory budget of a node.
//
// It counts bytes and decides who waits. What to do without memory (leave documents out, return a smaller
// page, spill to disk, fail) is for the caller to decide.
//
// Life of a request: it charges a Pool before it allocates, directly or through a Response or an Account,
// and releases the charge when it ends.
package memory
