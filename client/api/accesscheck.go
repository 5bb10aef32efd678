package api

// Operations of an AccessQuery.
const (
	AccessRead    = "read"
	AccessInsert  = "insert"
	AccessUpdate  = "update"
	AccessReplace = "replace"
	AccessDelete  = "delete"
	AccessManage  = "manage" // change the collection, its indexes or its policies
)

// AccessQuery asks whether grants and access policies allow an operation on a document. Nothing is changed.
type AccessQuery struct {
	User   string   // empty, without Roles: the caller
	Groups []string // in the token of a provider's user
	Roles  []string // in place of the user's; the user then need not exist
	Claims []byte   // of the token: a document in canonical bytes, or empty

	Operation  string
	Collection string
	ID         string `wire:"id"` // empty, without Document: any document
	Document   []byte // the inserted document, or one in place of the stored one
	Change     []byte // the update operators, or the replacement
}

// AccessDecision is the response to an AccessQuery.
type AccessDecision struct {
	Allowed  bool     // for any document: on at least some
	Reason   string   // why it is denied
	Rules    []string // that apply to the user, for people to read
	Document []byte   // of an allowed read, as the user sees it
	Roles    []string // of the user
}

// UserLimits bound the load of each user on each node. A number that is 0 sets no limit. Users with the operate
// permission have no limits.
type UserLimits struct {
	Rate        uint32 // requests per second, and the largest burst
	Concurrent  uint32 // requests in progress
	LiveQueries uint32 // open live queries
	// Roles are those whose users are limited, separated by commas; empty or "*": all. So UserLimits{Roles: "*"}
	// removes all limits.
	Roles string
}

// None reports whether nothing is limited.
func (m *UserLimits) None() bool { return m.Rate == 0 && m.Concurrent == 0 && m.LiveQueries == 0 }
