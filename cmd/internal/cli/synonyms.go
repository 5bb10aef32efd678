package cli

import "fmt"

// aliases returns the other names of a subcommand of parent. drop, remove and revoke are interchangeable only
// where they delete the same object.
func aliases(parent, name string) []string {
	switch parent + " " + name {
	case "idb key revoke":
		return []string{"drop", "remove"}
	case "idb registry publisher remove":
		return []string{"drop", "revoke"}
	case "idb cluster remove": // "cluster drop" would read as dropping the cluster
		return nil
	}
	switch name {
	case "drop":
		return []string{"remove"}
	case "remove":
		return []string{"drop"}
	}
	return nil
}

// suggestions maps the top-level commands of other databases to the nearest command of idb.
var suggestions = map[string]string{
	"insert": "put --if-absent",
	"add":    "put --if-absent",
	"upsert": "put",
	"select": "find",
	"tail":   "find --follow",
	"remove": "delete",
	"create": "collection create",
	"drop":   "collection drop",
	"list":   "collection list",
	"ls":     "collection list",
	"status": "cluster status",
	"health": "cluster status",
	"ping":   "cluster status",
	"kill":   "query cancel",
	"start":  "node",
	"serve":  "node",
	"server": "node",
	"dump":   "backup create",

	"explain":   "find --explain",
	"rebalance": "cluster balance",
}

// nearestMeaning returns the command that a word most likely means below a command, whatever its spelling, or "".
func nearestMeaning(l line, word string) string {
	switch {
	case len(l.path) == 0:
		return suggestions[word]
	case word == "delete" && l.cmd.Command("drop") != nil:
		return l.cmd.Command("drop").Name
	case word == "add" && l.cmd.Command("create") != nil:
		return "create"
	case word == "kill" && l.cmd.Command("cancel") != nil:
		return "cancel"
	case word == "kill" && l.cmd.Command("abort") != nil:
		return "abort"
	case word == "health" && l.cmd.Command("status") != nil:
		return "status"
	case l.name() == "idb user" && (word == "grant" || word == "revoke"):
		return "roles"
	}
	return ""
}

// suggestBackupRestore extends a usage error of idb restore that has at most one argument, as a backup folder is.
func suggestBackupRestore(l line, err error) error {
	if l.name() != "idb restore" || len(l.words) > 1 {
		return err
	}
	return fmt.Errorf("%w; this command restores one document: for a backup, use idb backup restore FOLDER", err)
}
