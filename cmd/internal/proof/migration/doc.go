// Package migration tests package client/migrate against a real node, which that package cannot import.
package migration
