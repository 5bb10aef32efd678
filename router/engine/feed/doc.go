// Package feed reads the changes of all shard groups and of the catalog in one order.
//
//	pages of groups ──┐
//	                  ├─► mergePages ──► a batch: complete up to Until, with whole commits where they fit
//	the journal ──────┘
package feed
