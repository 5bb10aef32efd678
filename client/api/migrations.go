package api

// KindPlanSteps validates the steps of migrations, and tries them on documents without writing.
const KindPlanSteps Kind = 28 // PlanStepsRequest → PlanStepsReply

// PlanStepsRequest names the steps of one collection, in order. Each sees the result of those before it.
type PlanStepsRequest struct {
	Collection string
	Steps      []PlannedStep `wire:"items"`
	Scan       bool          // false: only validate the steps; the collection need not exist
	After      string        `wire:"id"` // Next of the previous response
	Samples    uint32        // changes, and as many failures, to return for each step; at most MaxPlanSamples
	// Catalog checks the steps against the collection's definition also without Scan.
	Catalog bool `wire:"optional"`
	// Needs are permissions on the collection that the user must all have.
	Needs Rights `wire:"optional"`
}

// MaxPlanSamples bounds PlanStepsRequest.Samples.
const MaxPlanSamples = 100

// PlannedStep is one step of a migration.
type PlannedStep struct {
	Kind  string    // JobMigrateUpdate, PolicyExpansion, PolicySchema, PolicyReferences or StepIndex
	Body  []byte    // a MigrationUpdate or the policy's body, in canonical bytes; of references, those to add
	Index IndexSpec // of StepIndex
	// Dropped are the indexes and references that are dropped just before this step, as Dependent.What names them.
	Dropped []string `wire:"optional"`
}

// StepIndex is the kind of a PlannedStep that creates an index.
const StepIndex = "index"

// PlanStepsReply has an effect for each step, on one page of documents.
type PlanStepsReply struct {
	Effects  []StepEffect `wire:"items"`
	Examined uint64
	Next     string `wire:"id"` // empty: the collection has no more documents
	// Constraints says that the server checks unique values, references and dependents.
	Constraints bool `wire:"optional"`
	// Hooked says that the hook of a plugin names the collection.
	Hooked bool `wire:"optional"`
	// CappedBytes is the collection's cap, or 0.
	CappedBytes uint64 `wire:"optional"`
}

// StepEffect is what a step would do.
type StepEffect struct {
	Invalid string       `json:"-"`               // why the step cannot run; then nothing is scanned
	Key     string       `json:"-"`               // the key of the step that is invalid; empty: unknown
	Index   string       `json:"index,omitempty"` // the name of the index
	Matched uint64       `json:"matched"`
	Changed uint64       `json:"changed"`
	Failed  uint64       `json:"failed"` // the step would stop at them; of a schema: they violate it
	Lossy   uint64       `json:"lossy"`  // the reverse expressions do not reproduce their old fields
	Samples []StepSample `json:"samples,omitempty" wire:"items"`

	Code Code `json:"-" wire:"optional"` // of the first failure
	// Dependents use a field that the step may remove. Each page lists the same ones.
	Dependents []Dependent `json:"dependents,omitempty" wire:"optional,items"`
	// Values are the unique values that the documents hold after the step, if it may create or change one.
	Values []PlannedValue `json:"-" wire:"optional,items"`
	// BytesBefore and BytesAfter are the sizes of the documents, as a cap counts them.
	BytesBefore uint64 `json:"-" wire:"optional"`
	BytesAfter  uint64 `json:"-" wire:"optional"`
	// Unchecked are the fields whose references got new values that were not checked: the user may not read the target.
	Unchecked []string `json:"-" wire:"optional"`
}

// Dependent is a part of the catalog that uses a field.
type Dependent struct {
	// What is "index NAME", "unique constraint FIELDS", "reference FIELD", "schema", "access policy", "view NAME"
	// or "materialized view NAME".
	What  string `json:"what"`
	Field string `json:"field"`
	// Renamed says that the step moves the field. Otherwise it is gone only if no document is left with it.
	Renamed bool   `json:"-"`
	Lost    uint64 `json:"-"` // documents from which the step removes the field
	Left    uint64 `json:"-"` // documents that have it afterwards
}

// DependentPolicy is the Dependent.What of an access policy.
const DependentPolicy = "access policy"

// PlannedValue is a value of a unique index or constraint.
type PlannedValue struct {
	What string // as in Dependent
	Hash []byte // 16 bytes, of What and the value
	ID   string // of the document, as doc.FormatID writes it, truncated
}

// StepSample is a changed or failing document. Before and After are JSON objects with the top-level fields
// that differ, truncated to about 1,000 bytes.
type StepSample struct {
	ID     string `json:"id"` // as doc.FormatID writes it
	Before string `json:"before,omitempty"`
	After  string `json:"after,omitempty"`
	Error  string `json:"error,omitempty"`
}
