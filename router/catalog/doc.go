// Package catalog translates between descriptors and MongoDB's names and definitions.
//
// It does no I/O. The engine, MongoDB's port, import, export and restore share it.
package catalog
