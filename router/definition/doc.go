// Package definition decides how the definition of a collection is copied: its options, indexes, policies and
// auditing. Restores, imports, clones, branches and links all ask it, so none can forget a part.
package definition
