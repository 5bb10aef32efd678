// Package views maintains materialized views. A view is a collection whose policy has its definition. A job builds
// it from a snapshot of its source, and then applies the source's changes.
//
// Materialized views are collections whose policy has the definition and the user. So the catalog calls for their
// jobs, and backups carry them. A job commits rows, exact group sums and its feed position in one transaction that
// validates the previous position. The sums and the position are in system.tmp.view.NUMBER, which is not restored; a
// view without them is built in a temporary clone and renamed, as $out does. The lag is computed from the position
// and the source's next change, so an idle view writes only its position, every ten minutes.
package views
