package differential

import (
	"fmt"
	"regexp"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"
)

// shrink removes documents, their fields and parts of the command as long as a difference remains, and describes
// what is left.
func (r *round) shrink(op operation, documents []bson.RawValue, difference string) string {
	attempts := 40
	differs := func(command bson.D, candidate []bson.RawValue) bool {
		if attempts--; attempts < 0 {
			return false
		}
		if op.writes || !slices.EqualFunc(candidate, r.documents, bson.RawValue.Equal) {
			r.load(candidate)
		}
		smaller := op
		smaller.command = command
		_, found := r.check(&smaller)
		if found != "" {
			op, documents, difference = smaller, candidate, found
		}
		return found != ""
	}
	for size := (len(documents) + 1) / 2; size > 0; size /= 2 {
		for at := 0; at < len(documents) && len(documents) > 1; {
			if !differs(op.command, slices.Delete(slices.Clone(documents), at, min(at+size, len(documents)))) {
				at += size
			}
		}
	}
	var relevant []bson.RawValue
	for _, v := range documents {
		relevant = append(relevant, namedFields(v, show(op.command)))
	}
	attempts = 25
	differs(op.command, relevant)
	for i := 0; attempts > 0 && op.arguments == nil; i++ { // an expression is small, and needs its arguments
		if all := simpler(op.command, 0); i >= len(all) {
			break
		} else if differs(all[i].(bson.D), documents) {
			i--
		}
	}
	return fmt.Sprintf("  command %s\n  on      %v\n  indexes %s, default collation: %v\n%s", show(op.command), result{values: documents}, show(d("all", r.indexes)), r.collated, difference)
}

// namedFields returns a document without the fields that the text of a command does not have.
func namedFields(document bson.RawValue, command string) bson.RawValue {
	kept := d()
	for _, e := range must(document.Document().Elements()) {
		if e.Key() == "_id" || regexp.MustCompile(`\b`+regexp.QuoteMeta(e.Key())+`\b`).MatchString(command) {
			kept = with(kept, e.Key(), e.Value())
		}
	}
	return raw(kept)
}

// essential are the fields without which the result of a command may depend on the plan.
var essential = []string{"_id", "sort", "$sort", "sortBy", "multi", "limit", "cursor", "hint", "q", "u", "$literal"}

// simpler returns the values that have one part less than v.
func simpler(v any, depth int) (all []any) {
	switch v := v.(type) {
	case bson.D:
		for i, e := range v {
			isEssential := slices.Contains(essential, e.Key)
			if !isEssential && (len(v) > 1 || depth == 1) && (i > 0 || depth > 0) {
				all = append(all, slices.Delete(slices.Clone(v), i, i+1))
			}
			if !isEssential || e.Key == "q" || e.Key == "u" {
				for _, value := range simpler(e.Value, depth+1) {
					all = append(all, with(v, e.Key, value))
				}
			}
		}
	case bson.A:
		for i, element := range v {
			if stage, _ := element.(bson.D); len(v) > 1 && (len(stage) == 0 || stage[0].Key != "$sort") && (depth > 1 || i < len(v)-1) {
				all = append(all, slices.Delete(slices.Clone(v), i, i+1))
			}
			for _, value := range simpler(element, depth+1) {
				all = append(all, slices.Replace(slices.Clone(v), i, i+1, value))
			}
		}
	}
	return all
}
