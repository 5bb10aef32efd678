package definition

import (
	"fmt"

	"github.com/impossibledb/idb/client/api"
)

// Purpose is why a definition is copied.
type Purpose int

// The purposes.
const (
	Restore    Purpose = iota // from a backup
	Import                    // from the files of an export or a dump
	LiveImport                // from a MongoDB server
	Clone                     // to an empty collection, as for $out
	Branch                    // to a branch
	Link                      // to the target of a link
	purposes
)

func (p Purpose) String() string {
	return [...]string{"restore", "import", "live import", "clone", "branch", "link"}[p]
}

// Decision is what a copy does with one part of a definition. The zero value is invalid.
type Decision struct {
	action action
	reason string
}

type action int

const (
	carry action = iota + 1
	carryFirst
	ignore
	report
	exclude
)

var (
	// Carry copies the part after the documents, which it would otherwise change or reject.
	Carry = Decision{action: carry}
	// CarryFirst copies it before the documents, which must never be without it.
	CarryFirst = Decision{action: carryFirst}
	// Ignore is for a part that describes only the original, or that the source cannot have.
	Ignore = Decision{action: ignore}
)

// Report leaves the part out, and says so. what completes "the copy lacks".
func Report(what string) Decision { return Decision{report, what} }

// Exclude keeps the whole collection from being copied. what completes "it is".
func Exclude(what string) Decision { return Decision{exclude, what} }

// Rule has the decisions about one part of a definition.
type Rule struct {
	Restore, Import, LiveImport, Clone, Branch, Link Decision
}

// Always returns the rule that has one decision for all purposes.
func Always(d Decision) Rule { return Rule{d, d, d, d, d, d} }

// For returns the decision for a purpose.
func (r Rule) For(p Purpose) Decision {
	return [purposes]Decision{r.Restore, r.Import, r.LiveImport, r.Clone, r.Branch, r.Link}[p]
}

// Check returns an error unless the rule decides for every purpose.
func (r Rule) Check() error {
	for p := range purposes {
		if r.For(p).action == 0 {
			return fmt.Errorf("it has no decision for a %s", p)
		}
	}
	if a := r.Clone.action; a == ignore || a == report {
		return fmt.Errorf("the placement group makes a clone, and cannot leave a part out")
	}
	return nil
}

// Rules has the rule of each kind of policy.
type Rules map[string]Rule

// Excluded returns why a collection with some kinds of policies is not copied for a purpose, or "".
func (r Rules) Excluded(policies []api.Policy, p Purpose) string {
	for _, policy := range policies {
		if d := r[policy.Kind].For(p); d.action == exclude {
			return d.reason
		}
	}
	return ""
}
