// Package sample describes how a feature is used, for the compatibility matrix in cmd/internal/proof/matrix.
//
// A sample is data: commands of idb, and what they must print. They can contain these variables:
//
//	$DB      the database
//	$C       the full name of the collection, and $NAME its name in the database
//	$DIR     a directory for files
//	$ID      a name that no other script has, as for a new document
//	$FIELDS  the members of a JSON object that every sample accepts in a new document
//
// Before a probe, the collection has documents like this one, and always those with the IDs a and b:
//
//	{"_id": "a", "n": 1, "code": "code-a", "tag": "red", "text": "green tea a", "owner": "ada", "secret": "s3",
//	 "price": 2, "size": 3, "at": DATE, "place": [1, 0], "vector": [1, 1, 0], "maker": "m", "parent": "root"}
//
// The owner of b is bob, and its tag is RED.
package sample

import "fmt"

// Sample is one use of a feature in a collection.
type Sample struct {
	// Name is the sample's name in the manual's table.
	Name string
	// Term is a regular expression for the words by which a rejection or a report names the feature.
	Term string
	// Scope is where the feature is defined. An operation that copies less need not copy it.
	Scope Scope
	// GuardsName means that the feature must also act on a collection that takes over the name.
	GuardsName bool
	// InMongoDB means that the source of a live import can have the feature. Otherwise its target has it.
	InMongoDB bool

	// Create creates the collection, if the feature is one of its options. Nil means idb collection create.
	Create Steps
	// Fixture gives the feature to the empty collection.
	Fixture Steps
	// Insert adds the document $DOC with the ID $ID. Nil means idb put.
	Insert Steps
	// Derived are the fields that the feature adds to a document. The model ignores them.
	Derived []string
	// Probe succeeds only if the feature acts.
	Probe Steps
}

// Check returns an error if a required property is unset.
func (s *Sample) Check() error {
	if s.Name == "" || s.Term == "" || s.Scope == 0 || len(s.Create)+len(s.Fixture) == 0 || len(s.Probe) == 0 {
		return fmt.Errorf("sample %q needs Name, Term, Scope, Create or Fixture, and Probe", s.Name)
	}
	return nil
}

// Steps run in order.
type Steps = []Step

// Scope is the part of a cluster to which a definition belongs.
type Scope int

// The scopes, from the narrowest.
const (
	Collection Scope = iota + 1 // as an index
	Database                    // as a view of the collection
	Cluster                     // as a sink
)

// Step is a command and its expected result.
type Step struct {
	// Command has the arguments of idb, between spaces. Single quotes enclose one that has spaces.
	// There are four more commands:
	//
	//	mongo COMMAND       runs a command of MongoDB in $DB
	//	policy KIND BODY    sets a policy of $C
	//	write PATH          writes Input to a file
	//	read DIRECTORY      prints all files below a directory
	Command string
	Input   string
	// AsGuest runs the command as the user ada, who has the roles reader and writer.
	AsGuest bool

	Fails  bool   // the command must fail
	Prints string // a regular expression that its output or error must match
	Omits  string // one that they must not match
	Await  bool   // the command is repeated until it has this result, for at most a minute
}

// Run returns a step that must succeed.
func Run(command string) Step { return Step{Command: command} }

// Prints returns a step that must succeed, with output that matches a regular expression.
func Prints(command, pattern string) Step { return Step{Command: command, Prints: pattern} }

// Fails returns a step that must fail, with an error that matches a regular expression.
func Fails(command, pattern string) Step { return Step{Command: command, Fails: true, Prints: pattern} }
