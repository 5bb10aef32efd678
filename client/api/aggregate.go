package api

// AggregateRequest runs a pipeline over a collection, as of one instant. The answer is a
// stream of AggregatePage. docs/aggregation.md has the stages.
type AggregateRequest struct {
	Collection string `wire:"shared"` // empty: the pipeline begins with $documents
	Pipeline   []byte `wire:"shared"` // an array of stages in canonical bytes
	Let        []byte `wire:"shared"` // variables, as in FindRequest; empty: none
	Collation  []byte `wire:"shared"`
	Foreign    bool   // documents are seen as MongoDB's clients see them
	AtTime     uint64 // 0: now
	Explain    bool   // tell in Stages how the pipeline ran
	// Job names a pipeline that ends with $out or $merge, and is empty for others. A request with
	// the name of an earlier one goes on where that has ended, so no result is written twice.
	Job string `wire:"shared"`
	// MaxCost limits each read of the pipeline, as in FindRequest. 0: no limit.
	MaxCost uint64 `wire:"optional"`
	// PlanOnly, with Explain and without Job, plans the first reads and examines no document.
	PlanOnly bool `wire:"optional"`
}

// AggregatePage is a part of the results.
type AggregatePage struct {
	Results []byte     `wire:"shared"` // an array in canonical bytes
	Time    uint64     // the instant that collections were read at; 0: none was read. Of the last page
	Stages  []StageRun `wire:"items"`
	// Missing are the collections that SessionAggregateRequest.Sources lacks. The pipeline has not run then.
	Missing []string `wire:"optional"`
	// Views is a digest of the definitions of the pipeline's views, in a transaction that the client keeps; empty: it reads none.
	Views []byte `wire:"optional"`
}

// StageRun is what a stage of a pipeline took. Stages stand in the order in which documents
// flow through them; those of a pipeline within a stage follow it, one deeper.
type StageRun struct {
	Depth uint32
	// Stage is its name, as in $group. What the shard groups did together has one StageRun: the
	// collection, and the names of these stages if there are any, as in "cities: $match, $sort".
	Stage   string
	Shards  bool       // the shard groups did it, else the node that was asked
	In      uint64     // documents; of the shard groups those that were looked at
	Out     uint64     // documents
	Bytes   uint64     // of the documents that came out
	Micros  uint64     // that it took, without the stages before it
	Spilled uint64     // bytes that it put into files, because memory did not hold them
	How     string     // which way it chose, for people; empty: there is one only
	Uses    []IndexUse `wire:"items"`
}
