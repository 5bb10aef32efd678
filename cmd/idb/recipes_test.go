package main

import (
	"regexp"
	"strings"
	"testing"
)

var (
	codeBlocks = regexp.MustCompile("(?s)```\\w+\n(.*?)```")
	codeWords  = regexp.MustCompile(`[\w<>]+`)
)

// wordsOf drops punctuation and case, so that a line of a properties file equals its entry in a Python dict.
func wordsOf(code string) string {
	return " " + strings.Join(codeWords.FindAllString(strings.ToLower(code), -1), " ") + " "
}

// TestConnectorRecipes: TestManual cannot install the connectors, so each line of their recipes must be in the script
// that tests the connector.
func TestConnectorRecipes(t *testing.T) {
	page := readSource(t, "docs/mongodb-connectors.md")
	for _, recipe := range []struct {
		section, script string
		replace         []string // pairs of the manual's text and the script's
	}{
		{"Connect", "jvm.py", []string{"ca.pem", "ca", "trust.p12", "store"}},
		{"Apache Spark", "spark/check.py", nil},
		{"dlt", "dlt/check.py", []string{`"duckdb"`, `dlt.destinations.duckdb(directory + "/shop.duckdb")`}},
		{"Kafka Connect", "kafka/check.py", []string{
			"shop", "db_name", "name=source", `("source", source)`, "name=sink", `("sink", sink)`,
		}},
		{"Trino", "trino/check.py", []string{"idb.shop.", "", "mongodb.connection", `\nmongodb.connection`}},
	} {
		_, section, _ := strings.Cut(page, "\n## "+recipe.section+"\n")
		section, _, _ = strings.Cut(section, "\n## ")
		blocks := codeBlocks.FindAllStringSubmatch(section, -1)
		if len(blocks) == 0 {
			t.Errorf("the manual has no recipe in the section %s", recipe.section)
		}
		script := wordsOf(readSource(t, "scripts/connectors/"+recipe.script))
		replacer := strings.NewReplacer(recipe.replace...)
		for _, block := range blocks {
			for line := range strings.Lines(block[1]) {
				if codeWords.MatchString(line) && !strings.Contains(script, wordsOf(replacer.Replace(line))) {
					t.Errorf("scripts/connectors/%s lacks this line of its recipe: %s", recipe.script, line)
				}
			}
		}
	}
}
