package differential

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unicode/utf8"

	"go.mongodb.org/mongo-driver/v2/bson"
)

var (
	operations = flag.Int("ops", 2000, "how many operations to compare")
	firstSeed  = flag.Uint64("seed", 1, "the seed of the first round")
	reports    = flag.Int64("reports", 30, "the number of differences that ends the test")
)

const (
	roundOperations = 500
	workers         = 4 // they overlap the waits for the disk
)

// tally counts the outcomes of all rounds.
type tally struct {
	differences atomic.Int64
	mu          sync.Mutex
	counts      map[string]int
}

func (t *tally) add(what string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts[what]++
}

func TestDifferential(t *testing.T) {
	mongod, idb := os.Getenv("IDB_TEST_MONGOD"), os.Getenv("IDB_TEST_BINARY")
	if mongod == "" || idb == "" {
		t.Skip("needs IDB_TEST_MONGOD and IDB_TEST_BINARY (make test-all PARTS=differential)")
	}
	ours, theirs, began := startIDB(t, idb, "--shards=3"), startMongod(t, mongod), time.Now()
	total := &tally{counts: map[string]int{}}
	var rounds atomic.Int64
	var wg sync.WaitGroup
	for range workers {
		wg.Go(func() {
			r := &round{t: t, tally: total, ours: dial(ours), theirs: dial(theirs)}
			defer r.ours.Close()
			defer r.theirs.Close()
			for n := int(rounds.Add(1)) - 1; n*roundOperations < *operations && total.differences.Load() < *reports; n = int(rounds.Add(1)) - 1 {
				r.play(*firstSeed+uint64(n), min(roundOperations, *operations-n*roundOperations))
			}
		})
	}
	wg.Wait()
	for _, what := range slices.Sorted(maps.Keys(total.counts)) {
		t.Logf("%7d %s", total.counts[what], what)
	}
	t.Logf("%7d undocumented differences, in %v", total.differences.Load(), time.Since(began).Round(time.Second))
}

// round has a connection to each server, and the state of the current seed.
type round struct {
	*generator
	t            *testing.T
	tally        *tally
	ours, theirs conn
}

func (r *round) both(command bson.D) (ours, theirs result) {
	r.ours.send(command)
	r.theirs.send(command)
	return r.ours.receive(), r.theirs.receive()
}

// prepare runs a command that must succeed.
func (r *round) prepare(command bson.D) {
	if ours, theirs := r.both(command); ours.code != 0 || theirs.code != 0 {
		r.t.Errorf("%.300s\n  idb     %v\n  MongoDB %v", show(command), ours, theirs)
	}
}

func (r *round) play(seed uint64, operations int) {
	name := strconv.FormatUint(seed, 10)
	r.generator = &generator{Rand: rand.New(rand.NewPCG(seed, 0)), collection: "c" + name, other: "d" + name}
	create := d("create", r.collection)
	if r.collated = r.chance(15); r.collated {
		create = with(create, "collation", r.collation())
	}
	r.ordered = r.chance(25)
	must(0, errors.Join(r.ours.run(with(create, "insertionOrder", r.ordered)).err(), r.theirs.run(create).err()))
	r.prepare(d("insert", r.other, "documents", r.list(12, 12, func() any { return r.document(r.newID()) })))
	r.ids = 0
	size := pick(r.generator, 8, 12, 12, 20, 50)
	r.prepare(d("insert", r.collection, "documents", r.list(size, size, func() any { return r.document(r.newID()) })))
	for i := range r.IntN(4) {
		x := r.index("x" + strconv.Itoa(i))
		if r.theirs.run(d("createIndexes", r.collection, "indexes", a(x))).code == 0 { // it may repeat an earlier one
			r.prepare(d("createIndexes", r.collection, "indexes", a(x)))
			r.indexes = append(r.indexes, x)
		}
	}
	r.documents = r.theirs.run(r.readAll()).values
	for i := 0; i < operations && r.tally.differences.Load() < *reports; i++ {
		op := r.operation()
		before := r.documents
		ignored, difference := r.check(&op)
		r.tally.add("operations")
		for l, sentence := range tolerated {
			if ignored&l != 0 && difference == "" {
				r.tally.add("documented: " + sentence)
			}
		}
		if difference != "" {
			r.tally.differences.Add(1)
			after := r.documents
			r.t.Errorf("make differential SEED=%d OPS=%d\n%s", seed, i+1, r.shrink(op, before, difference))
			r.load(after)
		}
	}
	r.prepare(d("drop", r.collection))
	r.prepare(d("drop", r.other))
}

func (r *round) readAll() bson.D { return d("find", r.collection, "batchSize", int32(1000)) }

// load replaces the documents of the collection on both servers.
func (r *round) load(documents []bson.RawValue) {
	r.prepare(d("delete", r.collection, "deletes", a(d("q", d(), "limit", int32(0)))))
	if r.documents = documents; len(documents) > 0 {
		r.prepare(d("insert", r.collection, "documents", documents))
	}
}

// check runs an operation, and describes the difference if there is an undocumented one.
func (r *round) check(op *operation) (ignored leniency, difference string) {
	ours, theirs := r.both(op.command)
	ignored, agree := compare(op, ours, theirs)
	if !agree && !op.writes && !slices.ContainsFunc(op.command, func(e bson.E) bool { return e.Key == "hint" }) {
		ignored, agree = compare(op, ours, r.theirs.run(unoptimized(op.command)))
		ignored |= mongoPlan
	}
	if !agree && ours.code == 0 && theirs.failedInAdvance() && slices.ContainsFunc(op.arguments, r.hidesError) {
		ignored, agree = unusedError, true
	}
	if !agree && ours.code == 0 && slices.ContainsFunc(op.arguments, r.splitsCharacter) {
		ignored, agree = splitCharacter, true
	}
	if !agree && slices.ContainsFunc(op.arguments, r.convertsToText) {
		ignored, agree = textOfAny, true
	}
	if !agree && slices.ContainsFunc(op.arguments, r.convertsBinary) {
		ignored, agree = numberOfBinary, true
	}
	if !agree && slices.ContainsFunc(op.arguments, r.losesSecond) {
		ignored, agree = earlyDate, true
	}
	if !agree && slices.ContainsFunc(op.arguments, r.isNegativeZero) {
		ignored, agree = negativeZero, true
	}
	if !agree {
		difference = describe(op, ours, theirs)
	} else if theirs.code != 0 {
		r.tally.add("operations that both servers reject")
	}
	if !op.writes || agree && !op.multi && ours.code != 0 && theirs.code != 0 || agree && ours.matchedNone() {
		return ignored, difference // a change would show after the next write
	}
	failed := theirs.code != 0
	ours, theirs = r.both(r.readAll())
	must(0, theirs.err())
	contents := &operation{unordered: !r.ordered, open: op.open}
	more, agree := compare(contents, ours, theirs)
	switch r.documents = theirs.values; {
	case difference != "":
	case ignored == twoArrays:
		r.load(r.documents)
	case !agree && op.multi && failed:
		more = partialWrite
		r.load(r.documents)
	case !agree:
		difference = "  documents afterwards:\n" + describe(contents, ours, theirs)
	case more != 0: // it would cause other differences later
		r.load(ours.values)
	}
	return ignored | more, difference
}

// hidesError reports whether a part of an expression has an invalid constant, which idb also rejects when it
// evaluates that part. A $dateTrunc of null does not evaluate its binSize.
func (r *round) hidesError(command bson.D) bool {
	const binSizeType, binSizeRange = 5439017, 5439018
	ours, theirs := r.both(command)
	if len(ours.values) == 1 && (theirs.code == binSizeType || theirs.code == binSizeRange) {
		return ours.values[0].Document().Lookup("set", "0").Type == bson.TypeNull
	}
	return ours.code != 0 && theirs.failedInAdvance()
}

// splitsCharacter reports whether a $replaceAll returns invalid UTF-8 in MongoDB.
func (r *round) splitsCharacter(command bson.D) bool {
	return strings.Contains(show(command), "set: [{$replaceAll:") && slices.ContainsFunc(r.theirs.run(command).values, func(v bson.RawValue) bool {
		s, _ := v.Document().Lookup("set", "0").StringValueOK()
		return !utf8.ValidString(s)
	})
}

// convertsToText reports whether a part of an expression converts a value to a string that only idb can convert.
func (r *round) convertsToText(command bson.D) bool {
	stages := slices.Clone(command[1].Value.(bson.A))
	part := raw(stages[1]).Document().Lookup("$project", "set", "0")
	expression, _ := part.DocumentOK()
	input, err := expression.LookupErr("$toString", "0")
	if to, _ := expression.Lookup("$convert", "to").StringValueOK(); to == "string" {
		input, err = expression.LookupErr("$convert", "input")
	}
	if err != nil {
		return false
	}
	stages[1] = d("$project", d("set", d("$toString", a(input))))
	return strings.Contains(r.theirs.run(with(command, "pipeline", stages)).message, "Unsupported conversion") &&
		r.ours.run(with(command, "pipeline", stages)).code == 0
}

// convertsBinary reports whether a part of an expression converts binary data to a number, which only idb can.
func (r *round) convertsBinary(command bson.D) bool {
	stages := slices.Clone(command[1].Value.(bson.A))
	expression, _ := raw(stages[1]).Document().Lookup("$project", "set", "0").DocumentOK()
	input, err := expression.LookupErr("$convert", "input")
	to, _ := expression.Lookup("$convert", "to").StringValueOK()
	if err != nil {
		input, err = expression.LookupErr("$toDouble", "0")
		to = "double"
	}
	if err != nil || !slices.Contains([]string{"int", "long", "double"}, to) {
		return false
	}
	stages[1] = d("$project", d("set", d("$convert", d("input", input, "to", to))))
	return strings.Contains(r.theirs.run(with(command, "pipeline", stages)).message, "Unsupported conversion from binData") &&
		r.ours.run(with(command, "pipeline", stages)).code == 0
}

// losesSecond reports whether a $dateAdd or $dateSubtract is exactly one second earlier in MongoDB.
func (r *round) losesSecond(command bson.D) bool {
	if !addsToDate.MatchString(show(command)) {
		return false
	}
	ours, theirs := r.both(command)
	if len(ours.values) != 1 || len(theirs.values) != 1 {
		return false
	}
	x, isDate := ours.values[0].Document().Lookup("set", "0").DateTimeOK()
	y, _ := theirs.values[0].Document().Lookup("set", "0").DateTimeOK()
	return isDate && x%1000 != 0 && x-y == 1000
}

var addsToDate = regexp.MustCompile(`set: \[{\$date(Add|Subtract):`)

// isNegativeZero reports whether an argument is -0 in MongoDB, which a conversion to a string reveals.
func (r *round) isNegativeZero(command bson.D) bool {
	values := r.theirs.run(command).values
	return !slices.Equal(texts(values, 0), texts(values, negativeZero))
}

// unoptimized returns a command that MongoDB runs as a collection scan, and stage by stage.
func unoptimized(command bson.D) bson.D {
	if m := nestedPaths.FindStringSubmatch(show(command)); m != nil && m[1] == m[2] {
		command = asPipeline(command)
	}
	if command[0].Key == "aggregate" {
		stages := a()
		for _, stage := range command[1].Value.(bson.A) {
			stages = append(stages, d("$_internalInhibitOptimization", d()), stage)
		}
		command = with(command, "pipeline", stages)
	}
	if slices.ContainsFunc(command, func(e bson.E) bool { return e.Key == "sort" && e.Value.(bson.D)[0].Key == "$natural" }) {
		return command
	}
	return with(command, "hint", d("$natural", int32(1)))
}

// nestedPaths finds the top-level fields within which a find projects and sorts. MongoDB can apply the projection
// first, although that changes the sort key if they are the same array.
var nestedPaths = regexp.MustCompile(`^{find: .*projection: {(\w+)\.[^{]*sort: {(\w+)\.`)

// asPipeline returns the aggregate command that is equivalent to a find.
func asPipeline(find bson.D) bson.D {
	options, stages := raw(find).Document(), a()
	for _, e := range d("filter", "$match", "sort", "$sort", "skip", "$skip", "limit", "$limit", "projection", "$project") {
		if v, err := options.LookupErr(e.Key); err == nil {
			stages = append(stages, d(e.Value, v))
		}
	}
	command := d("aggregate", find[0].Value, "pipeline", stages, "cursor", d())
	if v, err := options.LookupErr("collation"); err == nil {
		command = with(command, "collation", v)
	}
	return command
}

// describe shows two results without the values that they have in common.
func describe(op *operation, ours, theirs result) string {
	without := func(r, other result) result {
		common := texts(other.values, op.open)
		r.values = slices.DeleteFunc(slices.Clone(r.values), func(v bson.RawValue) bool { return slices.Contains(common, text(v, op.open)) })
		return r
	}
	if x, y := without(ours, theirs), without(theirs, ours); len(x.values)+len(y.values) > 0 && (!op.writes || op.command[0].Key == "findAndModify") {
		ours, theirs = x, y
	}
	return fmt.Sprintf("  idb     %v\n  MongoDB %v", ours, theirs)
}

func raw(v any) bson.RawValue {
	kind, data, err := bson.MarshalValue(v)
	return must(bson.RawValue{Type: kind, Value: data}, err)
}

func show(v any) string { return text(raw(v), 0) }
