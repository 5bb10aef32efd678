package definition

import (
	"errors"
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
	Standby                   // to an exact standby
	purposes
)

func (p Purpose) String() string {
	return [...]string{"restore", "import", "live import", "clone", "branch", "link", "standby"}[p]
}

// Decision is what a copy does with one part of a definition. The zero value is invalid.
type Decision struct {
	action action
	reason string
}

type action int

const (
	carryFirst action = iota + 1
	carry
	carryLast
	ignore
	report
	exclude
)

var (
	// CarryFirst copies a part before the documents, which must never be without it.
	CarryFirst = Decision{action: carryFirst}
	// Carry copies it after the documents.
	Carry = Decision{action: carry}
	// CarryLast copies it after the documents and indexes of all collections, which it could reject or need.
	CarryLast = Decision{action: carryLast}
	// Ignore is for a part that describes only the original, or that the source cannot have.
	Ignore = Decision{action: ignore}
)

// Report leaves the part out, and says so in a message.
func Report(message string) Decision { return Decision{report, message} }

// Exclude keeps the whole collection from being copied. what completes "it is".
func Exclude(what string) Decision { return Decision{exclude, what} }

// Rule has the decisions about one part of a definition.
type Rule struct {
	Restore, Import, LiveImport, Clone, Branch, Link, Standby Decision
}

// Always returns the rule that has one decision for all purposes.
func Always(d Decision) Rule { return Rule{d, d, d, d, d, d, d} }

// Except returns the rule with another decision for one purpose.
func (r Rule) Except(p Purpose, d Decision) Rule {
	*r.of(p) = d
	return r
}

// For returns the decision for a purpose.
func (r Rule) For(p Purpose) Decision { return *r.of(p) }

func (r *Rule) of(p Purpose) *Decision {
	return [purposes]*Decision{&r.Restore, &r.Import, &r.LiveImport, &r.Clone, &r.Branch, &r.Link, &r.Standby}[p]
}

// Check returns an error unless the rule decides for every purpose.
func (r Rule) Check() error {
	for p := range purposes {
		if r.For(p).action == 0 {
			return fmt.Errorf("it has no decision for a %s", p)
		}
	}
	if a := r.Clone.action; a == ignore || a == report {
		return errors.New("the placement group makes a clone, and cannot leave a part out")
	}
	return nil
}

// Rules has the rule of each kind of policy.
type Rules map[string]Rule

// decision returns that for a kind of policy. A kind of a newer release is carried, so that its server decides.
func (r Rules) decision(kind string, p Purpose) Decision {
	if rule, known := r[kind]; known {
		return rule.For(p)
	}
	return CarryLast
}

// Excluded returns why a collection with some kinds of policies is not copied for a purpose, or "".
func (r Rules) Excluded(policies []api.Policy, p Purpose) string {
	for _, policy := range policies {
		if d := r.decision(policy.Kind, p); d.action == exclude {
			return d.reason
		}
	}
	return ""
}
