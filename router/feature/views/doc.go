// Package views maintains materialized views. A view is a collection whose policy has its definition. A job builds
// it from a snapshot of its source, and then applies the source's changes.
package views
