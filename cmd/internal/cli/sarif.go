package cli

import (
	"slices"

	"github.com/impossibledb/idb/cmd/internal/node"
)

// sarifOf returns the findings of idb doctor as a SARIF 2.1.0 log.
func sarifOf(k *checkup) any {
	type object = map[string]any
	// Code scanning services require a physical location, so the cluster stands in for a file.
	location := object{"physicalLocation": object{"artifactLocation": object{"uri": "clusters/" + k.cluster}}}
	var used []rule
	rules, results := []object{}, []object{}
	for _, d := range k.found {
		if !slices.Contains(used, d.rule) {
			used = append(used, d.rule)
			rules = append(rules, object{"id": d.ID, "shortDescription": object{"text": d.description}, "defaultConfiguration": object{"level": d.Level}})
		}
		text := d.What
		if d.Do != "" {
			text += ". Remedy: " + d.Do
		}
		results = append(results, object{
			"ruleId": d.ID, "ruleIndex": slices.Index(used, d.rule), "level": d.Level,
			"message": object{"text": text}, "locations": []object{location},
		})
	}
	return object{
		"$schema": "https://docs.oasis-open.org/sarif/sarif/v2.1.0/errata01/os/schemas/sarif-schema-2.1.0.json",
		"version": "2.1.0",
		"runs": []object{{
			"tool":    object{"driver": object{"name": "idb doctor", "version": node.Version, "rules": rules}},
			"results": results,
		}},
	}
}
