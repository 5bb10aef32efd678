// Package jobs runs a node's long work: it schedules, throttles, checkpoints, lists and cancels it.
// What a job does is defined elsewhere, mostly in package tasks.
//
// A background job exists as long as the catalog calls for it, so every node knows it and any leader can
// resume it. It ends, or is canceled, by a change of the catalog.
//
//	catalog or leader changes ─► each kind lists its jobs ─► a task for each group that this node leads
//	task: load the checkpoint ─► Step ─► save the checkpoint ─► throttle ─► Step …
//
// A job that is attached to a request runs in the request's goroutine: Attach, Yield between batches, End.
package jobs
