package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

func TestOverviewListsEveryCommandOnce(t *testing.T) {
	t.Parallel()
	var listed, commands []string
	for _, s := range overview {
		listed = append(listed, strings.Fields(s.commands)...)
	}
	for _, c := range testTree().Subcommands {
		if !c.Hidden {
			commands = append(commands, c.Name)
		}
	}
	slices.Sort(listed)
	slices.Sort(commands)
	if !slices.Equal(listed, commands) {
		t.Errorf("idb --help lists\n%v\nthe commands are\n%v", listed, commands)
	}
}

func TestSuggestions(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"insert users ada {}":              "did you mean idb put --if-absent?",
		"status":                           "did you mean idb cluster status?",
		"status --addr h:1":                "did you mean idb cluster status?",
		"drop users":                       "did you mean idb collection drop?",
		"restore /backup":                  "idb backup restore FOLDER",
		"restore s3://bucket/backup":       "idb backup restore FOLDER",
		"restore /backup --collection a":   "idb backup restore FOLDER",
		"restore --at 2h /backup --into b": "idb backup restore FOLDER",
		"key delete shop":                  "did you mean idb key revoke?",
		"user add ada":                     "did you mean idb user create?",
		"query kill n1:7":                  "did you mean idb query cancel?",
		"kill n1:7":                        "did you mean idb query cancel?",
		"txn kill 7":                       "did you mean idb txn abort?",
		"cluster health":                   "did you mean idb cluster status?",
		"add users ada":                    "did you mean idb put --if-absent?",
		"user grant ada reader":            "did you mean idb user roles?",
		"delete users --filter {}":         "did you mean --where?",
		"index status2":                    "did you mean idb index status?",
		"cluster drop n1":                  `unknown command "drop"`,
		"cert remove ada.crt":              `unknown command "remove"`,
		"role revoke reports":              "PERMISSION is missing",
	} {
		code, _, errOut := runCLI(t, "", nil, strings.Fields(args)...)
		if code != exit.Usage || !strings.Contains(errOut, want) {
			t.Errorf("idb %s: exit code %d, %q; want %q", args, code, errOut, want)
		}
	}
	_, _, errOut := runCLI(t, "", nil, "restore", "users", "u17")
	if strings.Contains(errOut, "backup") {
		t.Errorf("a missing version suggests a backup: %s", errOut)
	}
	for word, command := range suggestions {
		l, err := arrange(testTree(), strings.Fields(command))
		if err != nil || l.cmd.Action == nil || testTree().Command(word) != nil {
			t.Errorf("%s suggests idb %s: %v", word, command, err)
		}
	}
}

func TestAliases(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"collection remove users --yes":    "idb collection drop --yes -- users",
		"index remove users email":         "idb index drop -- users email",
		"role remove reports":              "idb role drop -- reports",
		"role revoke reports read":         "idb role revoke -- reports read",
		"schema drop users":                "idb schema remove -- users",
		"policy drop users":                "idb policy remove -- users",
		"key drop shop":                    "idb key revoke -- shop",
		"key remove shop":                  "idb key revoke -- shop",
		"registry publisher revoke dir me": "idb registry publisher remove -- dir me",
	} {
		l, err := arrange(testTree(), strings.Fields(args))
		if got := strings.Join(l.argv(), " "); err != nil || got != want {
			t.Errorf("idb %s is %q, %v; want %q", args, got, err, want)
		}
	}
}
