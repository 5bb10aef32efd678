package mongo

import (
	"cmp"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// checkLayout checks the options of create that describe MongoDB's storage. Dumps and frameworks send them.
func (c *call) checkLayout() error {
	switch {
	case c.has("autoIndexId") && !c.flag("autoIndexId"):
		return refuse(50001, "autoIndexId cannot be false: every collection has an index on _id")
	case c.flag("temp"):
		return refuse(codeInvalidOptions, "the 'temp' field is an invalid option")
	case c.flag("recordIdsReplicated"):
		return refuse(codeNotSupported, "create: the option recordIdsReplicated is not supported")
	}
	return cmp.Or(c.checkClustered(), c.checkIDIndex(), checkStorageEngine(c.get("storageEngine")), c.checkIndexDefaults())
}

// checkClustered checks the option clusteredIndex. idb stores every collection by _id.
func (c *call) checkClustered() error {
	v := c.get("clusteredIndex")
	switch {
	case v == nil && c.named("clusteredIndex"):
		return refuse(codeTypeMismatch, "'clusteredIndex' has to be a boolean or object")
	case !truth(v) || c.has("timeseries"):
		return nil
	case v.Kind() != doc.KindMap:
		return refuse(5979703, "The 'clusteredIndex' legacy format {clusteredIndex: <bool>} is not supported (give its key and unique)")
	}
	f, err := fieldsOf("clusteredIndex", v, shapes{"key": object | required, "unique": flag | required, "name": text, "v": whole})
	switch {
	case err != nil:
		return err
	case doc.CompareOrdered(f.get("key"), idKey) != 0:
		return refuse(197, "The clusteredIndex option is only supported for key: {_id: 1}")
	case !f.flag("unique"):
		return refuse(5979700, "The clusteredIndex option requires unique: true")
	case f.has("v") && f.number("v") != 2:
		return refuse(5979704, "Invalid clusteredIndex specification, unsupported index version: %d", f.number("v"))
	case c.has("viewOn"):
		return refuse(6026500, "The 'clusteredIndex' option is not supported with views")
	case c.has("max"):
		return refuse(6049204, "'max' field for capped collections is not allowed on clustered collections")
	}
	return nil
}

// checkIDIndex checks the option idIndex, which can only describe the index that every collection has.
func (c *call) checkIDIndex() error {
	index := c.get("idIndex")
	if index == nil {
		return nil
	}
	if c.has("viewOn") || c.flag("clusteredIndex") {
		return refuse(codeInvalidOptions, "'idIndex' is not allowed with 'viewOn' or 'clusteredIndex'")
	}
	for it := index.Iter(); it.Next(); {
		if name := string(it.Key()); name != "key" && name != "name" && name != "v" && name != "ns" && name != "collation" {
			return refuse(197, "The field '%s' is not valid for an _id index specification", name)
		}
	}
	f, err := fieldsOf("idIndex", index, shapes{"key": object | own, "name": text | own, "v": whole | own, "ns": text, "collation": object})
	switch {
	case err != nil:
		return err
	case !f.has("key") || !f.has("name"):
		return refuse(codeFailedToParse, "The fields 'key' and 'name' are required properties of an index specification")
	case doc.CompareOrdered(f.get("key"), idKey) != 0:
		return refuse(codeBadValue, "The field 'key' for an _id index must be {_id: 1}, but got %s", shown(f.get("key")))
	case f.text("name") == "":
		return cannot("index names cannot be empty")
	case f.has("v") && !isWhole(f.get("v")):
		return refuse(codeBadValue, "Index version must be an integer, but got %s", shown(f.get("v")))
	case f.has("v") && f.number("v") != 1 && f.number("v") != 2:
		return cannot("Invalid index specification: cannot create an index with v=%d", f.number("v"))
	case f.has("collation") && collationKey(f.get("collation")) != collationKey(c.get("collation")):
		return refuse(codeBadValue, "'idIndex' must have the same collation as the collection")
	}
	return nil
}

func (c *call) checkIndexDefaults() error {
	if !c.has("indexOptionDefaults") {
		return nil
	}
	f, err := fieldsOf("indexOptionDefaults", c.get("indexOptionDefaults"), shapes{"storageEngine": object})
	return cmp.Or(err, checkStorageEngine(f.get("storageEngine")))
}

// checkStorageEngine checks the form of options for MongoDB's storage engines.
func checkStorageEngine(engines doc.Raw) error {
	for it := engines.Iter(); it.Next(); {
		name, options := string(it.Key()), it.Value()
		config, _ := fieldOf(options, "configString").Str()
		switch {
		case options.Kind() != doc.KindMap:
			return refuse(codeBadValue, "'storageEngine.%s' has to be an embedded document", name)
		case name == "inMemory":
		case name != "wiredTiger":
			return refuse(codeInvalidOptions, "%s is not a storage engine of MongoDB", name)
		case options.Len() > 1 || options.Len() == 1 && !named(options, "configString"):
			return refuse(codeInvalidOptions, "'storageEngine.wiredTiger' has only the option configString")
		case strings.Contains(config, "\x00"):
			return refuse(codeFailedToParse, "malformed 'configString' value")
		}
	}
	return nil
}
