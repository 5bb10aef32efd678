package api

// Kinds that compare the two sides of a link.
const (
	KindLinkVerify  Kind = 135 // LinkVerifyRequest → LinkVerifyReply: the target compares one page of documents
	KindLinkDigests Kind = 136 // LinkDigestsRequest → LinkDigestsReply: the target requests the source's digests
)

// LinkVerifyRequest is sent to the target of a link.
type LinkVerifyRequest struct {
	Name   string
	Cursor []byte // from the previous reply; empty: from the start
}

// LinkVerifyReply is the result for some documents of one collection.
type LinkVerifyReply struct {
	Compared    uint64           // documents that are equal or listed
	Changing    uint64           // documents that were not compared, because they kept changing
	Differences []LinkDifference `wire:"items"`
	Cursor      []byte           // empty: this was the last page
}

// Kinds of differences between the sides of a link.
const (
	LinkMissing   = "missing"   // only the source has the document
	LinkExtra     = "extra"     // only the target has it
	LinkDifferent = "different" // both have it, with different fields
)

// LinkDifference is a document that stays different although the link has delivered all earlier changes.
type LinkDifference struct {
	Collection string
	Document   string `wire:"id"`
	Kind       string
}

// LinkDigestsRequest is sent by the target of a link to its source.
type LinkDigestsRequest struct {
	Cluster    string   // the target's ID
	Spec       LinkSpec // without Source
	Collection string   // empty: the reply has no digests, and all its other fields
	After      string   `wire:"id"`
	Limit      uint32
}

// LinkDigestsReply has the digests of a collection's next documents, or the state of the source.
type LinkDigestsReply struct {
	Cluster   string           // the source's ID
	Documents []DocumentDigest `wire:"items"` // in order of ID
	More      bool

	Collections []string // those that the link replicates
	Time        uint64   // follows every write that the source has acknowledged
	// Pulls is set if the source has a link from the target, and Applied is then that link's.
	Pulls   bool
	Applied uint64
}

// DocumentDigest stands for one version of a document.
type DocumentDigest struct {
	Document string `wire:"id"`
	Time     uint64 // of the version's commit
	Digest   uint64 // the first eight bytes of the SHA-256 of its fields, big-endian
}
