package matrix

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/router/engine/sample"
)

// migrationStep is a kind of step of a migration.
type migrationStep struct {
	name    string
	text    string        // in a file
	flags   string        // of idb migrate up
	prepare []sample.Step // runs before, as a part of the operation
	// change applies the step to the model, before the cluster does. Nil: the documents stay.
	change func(collection, model)
	// effect must succeed after the step, and fail after it is undone.
	effect []sample.Step
	// replaces names the sample that the step is meant to end.
	replaces string
	// renames is the collection's name after the step; empty: its own.
	renames string
}

// redFilter depends on a default collation.
const redFilter = `{"$or":[{"tag":"RED"},{"data.tag":"RED"}]}`

var migrationSteps = []migrationStep{
	{
		name: "update",
		text: `update: {collection: $C, filter: ` + redFilter + `, update: {$inc: {size: 100}}}`,
		change: func(c collection, m model) {
			matches := c.find(c.String(), redFilter)
			for _, d := range m.documents {
				if slices.ContainsFunc(matches, func(match document) bool { return match["_id"] == d["_id"] }) {
					d["size"] = 103
				}
			}
		},
	},
	{
		name:  "expand",
		text:  `expand: {collection: $C, forward: {volume: $size}, reverse: {size: $volume}}`,
		flags: "--finish",
		change: func(_ collection, m model) {
			for _, d := range m.documents {
				d["volume"] = d["size"]
				delete(d, "size")
			}
		},
	},
	{
		name:     "setSchema",
		text:     `setSchema: {collection: $C, jsonSchema: {properties: {size: {maximum: 50}}}}`,
		effect:   []sample.Step{sample.Prints("schema get $C", "maximum")},
		replaces: "schema",
	},
	{name: "removeSchema", text: `removeSchema: {collection: $C}`, replaces: "schema"},
	{
		name:   "createIndex",
		text:   `createIndex: {collection: $C, fields: [size], name: added}`,
		effect: []sample.Step{sample.Run("find $C --hint added")},
	},
	{
		name:    "dropIndex",
		text:    `dropIndex: {collection: $C, name: added}`,
		prepare: []sample.Step{sample.Run("index create $C size --name added --wait 1m")},
		effect:  []sample.Step{sample.Fails("find $C --hint added", "added")},
	},
	{name: "createCollection", text: `createCollection: {collection: $C}`},
	{name: "renameCollection", text: `renameCollection: {collection: $C, to: $DB.other}`, renames: "other"},
}

// migrations returns two operations for each step: the step, and the step with its undoing.
func migrations() (all []operation) {
	for _, step := range migrationSteps {
		all = append(all, operation{"migration: " + step.name, step.up, nil}, operation{"migration: " + step.name + ", down", step.down, nil})
	}
	for _, step := range fieldRenames {
		all = append(all, operation{"migration: " + step.name, step.renameFields, nil})
	}
	return all
}

// fieldRenames rename two fields on which samples depend.
var fieldRenames = []migrationStep{
	{name: "update that renames fields", text: `update: {collection: $C, update: {$rename: {code: code2, secret: secret2}}}`},
	{
		name:  "expand that renames fields",
		text:  `expand: {collection: $C, forward: {code2: $code, secret2: $secret}, reverse: {code: $code2, secret: $secret2}}`,
		flags: "--finish",
	},
}

// renameFields expects that a sample follows its field.
func (step migrationStep) renameFields(w *world) {
	c := w.start()
	m := c.snapshot()
	step.apply(c)
	for _, d := range m.documents {
		for _, name := range []string{"code", "secret"} {
			if value, ok := d[name]; ok {
				d[name+"2"] = value
				delete(d, name)
			}
		}
	}
	w.samples = slices.Clone(w.samples)
	for i, s := range w.samples {
		w.samples[i].Probe = slices.Clone(s.Probe)
		for j, probe := range s.Probe {
			w.samples[i].Probe[j].Command = strings.ReplaceAll(probe.Command, `"code"`, `"code2"`)
		}
	}
	c.expect(m)
}

func (step migrationStep) apply(c collection) {
	for _, s := range step.prepare {
		c.operate(s.Command)
	}
	c.script([]sample.Step{{Command: "write $DIR/migrations/1_step.yaml", Input: "steps:\n  - " + step.text}})
	c.operate("migrate up --dir $DIR/migrations " + step.flags)
}

func (step migrationStep) up(w *world) {
	c := w.start()
	m := c.snapshot()
	if step.change != nil {
		step.change(c, m)
	}
	step.apply(c)
	if step.renames != "" {
		c = c.sibling(step.renames)
	}
	c.script(step.effect)
	c.judge(m, func(s sample.Sample) (collection, bool) { return c, s.Name != step.replaces })
}

func (step migrationStep) down(w *world) {
	c := w.start()
	m := c.snapshot()
	step.apply(c)
	c.operate("migrate down --dir $DIR/migrations")
	if step.effect != nil && w.attempt(func() { c.script(step.effect) }).verdict == works {
		w.stop(failed, "the step still has its effect")
	}
	c.expect(m)
}
