package api

// Revision is one part of the catalog as it was just before a change. The catalog at an earlier
// time is the current one with every later revision put back, the newest first. A cluster records
// revisions from cluster level 4 on.
type Revision struct {
	Time uint64 // of the change
	Kind RevisionKind

	// With RevisionCollection.
	Collection uint32
	Options    CollectionOptions
	Indexes    []IndexInfo
	Audited    Audited

	// With RevisionSettings.
	Settings Settings
	Leaders  Leaders
	Balance  Balance

	// With RevisionView, beside Name. It is empty if there was none.
	View View

	// With the other kinds: the user, role or provider of this name. Access is empty if there was none.
	Name   string
	Access AccessState

	// With RevisionPolicy, beside Collection and the kind as Name. It is nil if there was none.
	Policy *Policy `wire:"optional" json:",omitempty"`
}

// RevisionKind says which part of the catalog a Revision describes. Numbers are on disk.
type RevisionKind uint32

// The parts of the catalog.
const (
	RevisionCollection RevisionKind = 1
	RevisionSettings   RevisionKind = 2
	RevisionUser       RevisionKind = 3
	RevisionRole       RevisionKind = 4
	RevisionProvider   RevisionKind = 5
	RevisionView       RevisionKind = 6
	RevisionPolicy     RevisionKind = 7
)

// IsAccess reports whether the revision is of a user, a role or a provider.
func (k RevisionKind) IsAccess() bool { return k >= RevisionUser && k <= RevisionProvider }

// Revisions is the history of the catalog, oldest first.
type Revisions struct {
	// From is the time after which the cluster still has every revision; 0: it records none.
	From uint64
	List []Revision
}
