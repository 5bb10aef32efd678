package query

import (
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
)

// Limits of a query. Parsing returns CodeBadQuery if one is exceeded.
const (
	maxDepth   = 100       // operators and documents within each other
	maxNodes   = 100_000   // operators and fields, all together
	maxValues  = 2_000_000 // values of $in and $nin, all together: more than 16 MiB of BSON can hold
	maxPattern = 16 << 10  // bytes of a regular expression, as in MongoDB
	maxParts   = 200       // names in a path
)

// Options are the settings that affect the meaning of a query. The node that sends a query to others fixes them once,
// so that all nodes use the same.
type Options struct {
	// Foreign presents documents as MongoDB's clients see them: _version, _createdAt and _updatedAt are ordinary
	// fields, not system fields.
	Foreign bool
	// Now is $$NOW. If it is zero, expressions that use it are rejected.
	Now time.Time
	// Let has the variables that expressions find as $$name; nil: none.
	Let doc.Raw
	// Collation is how strings compare, as MongoDB writes it: {"locale": "en",
	// "strength": 2}. nil: by their bytes.
	Collation doc.Raw
	// Text allows $text in a filter. Only a find can decide that condition.
	Text bool
	// Deterministic rejects expressions whose value does not follow from the document: $rand, $meta and $$NOW.
	Deterministic bool
	// MaxSteps replaces the limit on the operators that are computed for one document, unless it is 0.
	MaxSteps int
	// Functions resolves $plugin. Nil rejects it.
	Functions Functions
	// Stored marks a schema or a policy. The memory that other queries use does not make its parsing fail.
	Stored bool
	// SchemaPaths makes the dotted names of a Stored $jsonSchema paths, as they are in a query.
	SchemaPaths bool

	collator  *collation.Order // Collation, parsed
	allowance *allowance       // see Shared
}

// parser holds what all parts of one query share.
type parser struct {
	Options
	nodes  int
	values int
	vars   []string // names of variables, by their place in evaluator.vars
	// inner is above 0 inside $elemMatch, where names are those of an element.
	inner int
	// noExpr: the filter is one of an update, for an array's elements.
	noExpr bool
	text   *Text // of a filter
	// late is above 0 in arguments that may never be evaluated. An invalid constant there is an error only if they
	// are.
	late int
	// unwound are the paths that the first variables stand for. needsRow: an expression cannot be
	// computed from those variables. See unwind.go.
	unwound  [][]string
	needsRow bool
	// wholeFilter: the parser reads a filter of documents, which may have $near. nears counts those.
	wholeFilter, geospatial bool
	nears                   int
}

func newParser(opts Options) (*parser, error) {
	if opts.allowance == nil {
		opts = opts.Shared()
	}
	var err error
	opts.collator, err = newCollator(opts.Collation)
	return &parser{Options: opts}, err
}

func newStoredParser() *parser { return &parser{Options: Options{Stored: true}.Shared()} }

// collated returns a constant in the form in which it is compared (see evaluator.collated).
func (p *parser) collated(v doc.Raw) doc.Raw {
	e := evaluator{collator: p.collator}
	return e.collated(v)
}

// enter counts a part of the query at a depth.
func (p *parser) enter(at *queryPath, depth int) error {
	if p.nodes++; p.nodes > maxNodes {
		return at.bad(codeBadValue, "the query has more than %d operators and fields", maxNodes)
	}
	if depth > maxDepth {
		return at.bad(codeOverflow, "the query is nested deeper than %d", maxDepth)
	}
	return p.allowance.charge(at, nodeBytes)
}

// fromJSON reads a query's text.
func fromJSON(text []byte) (doc.Raw, error) {
	raw, err := doc.FromExtendedJSON(text, false)
	if err != nil {
		return nil, (*queryPath)(nil).bad(codeFailedToParse, "%v", err)
	}
	return raw, nil
}
