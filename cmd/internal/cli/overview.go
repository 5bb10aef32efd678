package cli

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"
)

// overview is the list of commands in idb --help. Every top-level command is in exactly one section.
var overview = []struct{ title, commands, note string }{
	{title: "Everyday commands", commands: "dev init shell put get find update delete index import backup cluster"},
	{title: "Query and change documents", commands: "count scan distinct aggregate search txn export"},
	{title: "Define collections", commands: "collection schema reference view stream migrate"},
	{title: "Use history", commands: "history restore diff branch"},
	{title: "Follow changes", commands: "watch consumer sink"},
	{title: "Control access", commands: "user role key policy access provider login logout cert"},
	{title: "Protect data", commands: "encryption vault privacy audit"},
	{title: "Run a cluster", commands: "node top query job link conflict upgrade-check record replay"},
	{title: "Diagnose", commands: "doctor insights check verify report debug", note: whichDiagnosis},
	{title: "Extend", commands: "plugin registry ask mcp"},
	{title: "Other", commands: "completion version"},
}

const whichDiagnosis = `
  Run doctor after you set up or reconfigure a cluster. If an application is slow, run query
  top and index advise, and then insights for hot documents and conflicts. Run check, which
  reads all data, if you suspect damage. Run verify, which generates load, before you trust
  new hardware or a new version. report is for an auditor.
`

// writeOverview lists the top-level commands by task.
func writeOverview(b *strings.Builder, root *cli.Command) {
	for _, section := range overview {
		var rows [][2]string
		for name := range strings.FieldsSeq(section.commands) {
			rows = append(rows, [2]string{name, root.Command(name).Usage})
		}
		fmt.Fprintf(b, "\n%s:\n", section.title)
		writeRows(b, rows)
		b.WriteString(section.note)
	}
}
