package scim

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	scimerrors "github.com/elimity-com/scim/errors"
	"github.com/elimity-com/scim/schema"

	"github.com/impossibledb/idb/placement"
)

// maxValues bounds a user's multi-valued attribute while a request edits it.
const maxValues = 100

// draft is a resource that a request edits. It has only the changes of a group's members, so that their cost
// does not depend on the size of the group.
type draft struct {
	kind       *resourceType
	attributes object
	members    map[string]bool // true: the user joins; false: the user leaves
	cleared    bool            // all other members leave
}

// replace applies the body of a POST or a PUT.
func (d *draft) replace(body []byte) error {
	var resource object
	if err := json.Unmarshal(body, &resource); err != nil {
		return invalid(scimerrors.ScimTypeInvalidSyntax, "the body is not a JSON object")
	}
	attributes, problem := d.kind.schema.Validate(resource)
	if problem != nil {
		return *problem
	}
	d.attributes = attributes
	return d.editMembers("replace", path{}, attributes["members"])
}

// patch applies the body of a PATCH.
func (d *draft) patch(body []byte) error {
	var request struct {
		Operations []struct {
			Op, Path string
			Value    any
		}
	}
	if json.Unmarshal(body, &request) != nil || len(request.Operations) == 0 {
		return invalid(scimerrors.ScimTypeInvalidSyntax, "the body is not a PatchOp with operations")
	}
	for _, o := range request.Operations {
		op := strings.ToLower(o.Op)
		if op != "add" && op != "replace" && op != "remove" {
			return invalid(scimerrors.ScimTypeInvalidSyntax, "unknown operation %.100q", o.Op)
		}
		if err := d.edit(op, o.Path, o.Value); err != nil {
			return err
		}
	}
	return nil
}

// edit applies one operation. It skips attributes and extensions that are not stored, so that they cannot block a
// deactivation in the same request.
func (d *draft) edit(op, target string, value any) error {
	if target == "" || strings.EqualFold(target, d.kind.schema.ID) {
		values, ok := value.(object)
		if !ok || op == "remove" {
			return invalid(scimerrors.ScimTypeNoTarget, "an operation without a path must add or replace an object")
		}
		for _, name := range slices.Sorted(maps.Keys(values)) {
			if err := d.edit(op, name, values[name]); err != nil {
				return err
			}
		}
		return nil
	}
	target = d.kind.relative(target)
	p, ok := parsePath(target)
	attribute, stored := d.kind.schema.Attributes.ContainsAttribute(p.attribute)
	_, storedSub := attribute.SubAttributes().ContainsAttribute(p.sub)
	switch {
	case p.attribute != "" && !stored, ok && p.sub != "" && attribute.HasSubAttributes() && !storedSub:
		return nil
	case !ok || !stored || !p.resolve(attribute):
		return invalid(scimerrors.ScimTypeInvalidPath, "invalid or unsupported path %.200q", target)
	case p.attribute == "members":
		return d.editMembers(op, p, value)
	case op != "remove" && value == nil:
		return d.edit("remove", target, nil)
	case op == "remove" && attribute.Required():
		return invalid(scimerrors.ScimTypeMutability, "%s cannot be removed", p.attribute)
	case op == "remove" && p.isWhole():
		delete(d.attributes, p.attribute)
		return nil
	case attribute.MultiValued():
		return d.editList(op, p, attribute, value)
	case attribute.HasSubAttributes():
		element, _ := d.attributes[p.attribute].(object)
		if element == nil {
			element = object{}
		}
		d.attributes[p.attribute] = element
		return editElement(element, op, p, attribute, value)
	}
	d.attributes[p.attribute] = value
	return nil
}

// editList applies an operation to a multi-valued attribute of a user.
func (d *draft) editList(op string, p path, attribute schema.CoreAttribute, value any) error {
	list, _ := d.attributes[p.attribute].([]any)
	switch {
	case p.isWhole():
		if op == "replace" {
			list = nil
		}
		for _, element := range listOf(value) {
			if len(list) <= maxValues && !slices.ContainsFunc(list, func(have any) bool { return reflect.DeepEqual(have, element) }) {
				list = append(list, element)
			}
		}
	case op == "remove" && p.sub == "":
		list = slices.DeleteFunc(list, p.selects)
	default:
		if op != "remove" && len(p.where) > 0 && !slices.ContainsFunc(list, p.selects) { // as Microsoft Entra ID expects
			element := object{}
			for _, e := range p.where {
				element[e.name] = e.value
			}
			list = append(list, element)
		}
		for _, element := range list {
			if !p.selects(element) {
				continue
			}
			if err := editElement(element.(object), op, p, attribute, value); err != nil {
				return err
			}
		}
	}
	if len(list) > maxValues {
		return invalid(scimerrors.ScimTypeInvalidValue, "%s has at most %d values", p.attribute, maxValues)
	}
	d.attributes[p.attribute] = list
	return nil
}

// editElement sets or removes sub-attributes.
func editElement(element object, op string, p path, attribute schema.CoreAttribute, value any) error {
	if op == "remove" {
		delete(element, p.sub)
		return nil
	}
	if p.sub != "" {
		value = object{p.sub: value}
	}
	valid, problem := attribute.ValidateSingular(value)
	if problem != nil {
		return *problem
	}
	maps.Copy(element, valid.(object))
	return nil
}

func (d *draft) editMembers(op string, p path, value any) error {
	switch id, one := p.member(); {
	case op == "remove" && one:
		d.members[id] = false
		return nil
	case !p.isWhole():
		return invalid(scimerrors.ScimTypeInvalidPath, `a member can only be added, or removed with members[value eq "ID"]`)
	case op == "replace", op == "remove" && value == nil:
		d.members, d.cleared = map[string]bool{}, true
	}
	for _, element := range listOf(value) {
		member, _ := element.(object)
		id, ok := member["value"].(string)
		if !ok {
			return invalid(scimerrors.ScimTypeInvalidValue, "a member must have the ID of a user as its value")
		}
		d.members[id] = op != "remove"
	}
	return nil
}

// command validates the draft, and returns its difference from a stored entry.
func (d *draft) command(dir *placement.Directory, old *placement.Provisioned) (*placement.Provision, error) {
	attributes, problem := d.kind.schema.ValidateExtension(d.attributes) // Validate would require "schemas"
	if problem != nil {
		return nil, *problem
	}
	c := &placement.Provision{Entry: old.DirectoryEntry, Version: old.Version}
	d.kind.store(attributes, &c.Entry)
	if d.cleared && old.Group {
		for _, id := range dir.Members(&old.DirectoryEntry) {
			if d.members[id] {
				delete(d.members, id)
			} else {
				d.members[id] = false
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(d.members)) {
		if d.members[id] {
			c.Entry.Members = append(c.Entry.Members, id)
		} else if dir.Get(placement.Section{Provider: old.Provider}, id) != nil {
			c.Remove = append(c.Remove, id)
		}
	}
	return c, nil
}

// listOf returns the elements of an array, or a single value as a list.
func listOf(value any) []any {
	if list, ok := value.([]any); ok || value == nil {
		return list
	}
	return []any{value}
}
