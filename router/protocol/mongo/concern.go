package mongo

import (
	"math"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// Clients say how safe a write and how fresh a read must be. Here every write is safe and
// every read is fresh: what they say is checked, and has no further effect.

var readConcernShapes = shapes{"level": text, "afterClusterTime": stamp | own, "atClusterTime": stamp | own, "provenance": text, "allowTransactionTableSnapshot": boolean, "waitLastStableRecoveryTimestamp": boolean}

var provenances = map[string]bool{"clientSupplied": true, "implicitDefault": true, "customDefault": true, "getLastErrorDefaults": true, "internalWriteDefault": true}

func (c *call) checkReadConcern(cmd *command) error {
	v := c.get("readConcern")
	if v == nil {
		return nil
	}
	f, err := fieldsOf("readConcern", v, readConcernShapes)
	if err != nil {
		return err
	}
	if f.has("level") {
		switch f.text("level") {
		case "local", "available", "majority", "linearizable", "snapshot":
		default:
			return refuse(codeBadValue, "Enumeration value '%s' for field 'readConcern.level' is not a valid value.", f.text("level"))
		}
		// A getMore may repeat its cursor's, as Go's driver does in snapshot sessions.
		if !cmd.reads && c.of != "getMore" && f.text("level") != "local" && !c.has("startTransaction") {
			return refuse(codeInvalidOptions, "Command %s does not support { readConcern: { level: \"%s\" } }", c.of, f.text("level"))
		}
	}
	at, _ := f.get("atClusterTime").MongoTime()
	switch after, ok := f.get("afterClusterTime").MongoTime(); {
	case f.has("atClusterTime") && (f.text("level") != "snapshot" || at.Seconds == 0 || ok):
		return refuse(codeInvalidOptions, "atClusterTime needs the level snapshot and a time after 0, and excludes afterClusterTime")
	case ok && after == doc.MongoTime{}:
		return refuse(codeInvalidOptions, "afterClusterTime cannot be a null timestamp")
	}
	return checkProvenance("readConcern", &f)
}

func checkProvenance(of string, f *fields) error {
	if f.has("provenance") && !provenances[f.text("provenance")] {
		return refuse(codeBadValue, "Enumeration value '%s' for field '%s.provenance' is not a valid value.", f.text("provenance"), of)
	}
	return nil
}

var writeConcernShapes = shapes{"w": anything | own, "j": flag, "fsync": flag, "wtimeout": anything, "provenance": text, "getLastError": anything, "wOpTime": anything, "wElectionId": anything}

// maxNodes is how many nodes a replica set of MongoDB's has at most.
const maxNodes = 50

func (c *call) checkWriteConcern(cmd *command) error {
	v := c.get("writeConcern")
	if v == nil {
		return nil
	}
	if !cmd.writes {
		return refuse(codeInvalidOptions, "Command %s does not support writeConcern", c.of)
	}
	f, err := fieldsOf("writeConcern", v, writeConcernShapes)
	if err != nil {
		return err
	}
	if n := f.get("wtimeout"); isNumber(n) && wholeOf(n) > math.MaxInt32 {
		return refuse(codeFailedToParse, "wtimeout must be a number of 32 bits")
	}
	w := f.get("w")
	switch kind := w.Kind(); {
	case w == nil, kind == doc.KindString:
	case isNumber(w):
		if n := wholeOf(w); n < 0 || n > maxNodes || isNotFinite(w) {
			return refuse(codeFailedToParse, "w has to be a non-negative number and not greater than %d; found: %s", maxNodes, shown(w))
		}
	case kind == doc.KindMap:
		if w.Len() == 0 {
			return refuse(codeFailedToParse, "tagged write concern requires tags")
		}
		for it := w.Iter(); it.Next(); {
			if !isNumber(it.Value()) {
				return refuse(codeFailedToParse, "tags must be a single level document with only number values")
			}
		}
	default:
		return refuse(codeFailedToParse, "w has to be a number, string, or object; found: %s", query.TypeName(w))
	}
	return checkProvenance("writeConcern", &f)
}

func isNotFinite(v doc.Raw) bool {
	switch v.Kind() {
	case doc.KindFloat:
		f, _ := v.Float()
		return math.IsNaN(f) || math.IsInf(f, 0)
	case doc.KindDecimal:
		d, _ := v.Decimal()
		_, finite := d.Rat()
		return !finite
	}
	return false
}
