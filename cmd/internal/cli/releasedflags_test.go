package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
)

// commandLines has a line for every spelling of every command and flag. A flag that takes a value ends with =.
func commandLines(path string, c *cli.Command) (lines []string) {
	for _, name := range c.Names() {
		command := strings.TrimSpace(path + " " + name)
		lines = append(lines, command)
		for _, f := range c.Flags {
			value := ""
			if f, ok := f.(cli.DocGenerationFlag); ok && f.TakesValue() {
				value = "="
			}
			for _, flag := range f.Names() {
				lines = append(lines, command+" --"+flag+value)
			}
		}
		for _, sub := range c.Subcommands {
			lines = append(lines, commandLines(command, sub)...)
		}
	}
	return lines
}

// Every command and flag of a release still exists. For a new release, IDB_TEST_COMMANDS names the file to write.
func TestReleasedCommands(t *testing.T) {
	t.Parallel()
	have := commandLines("", testTree())
	if file := os.Getenv("IDB_TEST_COMMANDS"); file != "" {
		if err := os.WriteFile(file, []byte(strings.Join(have, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	files, _ := filepath.Glob(formatsDir + "commands-v*.txt")
	for _, name := range []string{"commands-v8.txt", "commands-v9.txt"} {
		if !slices.Contains(files, formatsDir+name) {
			t.Fatalf("%s is missing", name)
		}
	}
	for _, file := range files {
		released, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(released)) {
			line = strings.TrimSpace(line)
			if !slices.Contains(have, line) {
				t.Errorf("%s was released, and is gone", line)
			}
		}
	}
}
