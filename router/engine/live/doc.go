// Package live keeps the results of queries up to date, and delivers their changes as patches.
//
// It knows no protocol and no user: the engine gives each set an Access, which narrows a query to what
// its principal may read.
//
// The node has one reader of changes (Manager), and one timestamp at which all results are exact. Equal
// queries share an evaluation. A subscription remembers only the baseline, which describes the result
// that its client has. A delivery is the difference between that and the current result, so nothing queues
// up for a slow client.
//
// Life of a write: the reader gets it with its pre-image, the index names the evaluations that it can
// match, each edits its result and marks its subscriptions, and their sets wake up and compute patches.
package live
