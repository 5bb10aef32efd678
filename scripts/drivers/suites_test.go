package drivers

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// required is the percentage of a suite's tests that must pass, of those that pass on MongoDB.
var required = map[string]float64{"mongoengine": 98, "beanie": 98, "mongoose": 99}

// needsJavaScript matches the errors with which idb rejects server-side JavaScript.
var needsJavaScript = regexp.MustCompile(`JavaScript|\$where|\$function|mapReduce`)

// controls matches the control characters that Mocha can write into a report, and that XML forbids.
var controls = regexp.MustCompile(`&#x([0-8BCEF]|1[0-9A-F]);|[\x00-\x08\x0b\x0c\x0e-\x1f]`)

// runSuite runs a package's own tests against the server at addr, and writes a report in JUnit's format.
func runSuite(t *testing.T, dir, addr, report string) time.Duration {
	t.Helper()
	partial := report + ".part"
	_ = os.Remove(partial)
	cmd := python(dir, "-m", "pytest", "tests", "-p", "redirect", "-p", "no:cacheprovider", "-c", os.DevNull, "--rootdir", ".",
		"-q", "--tb=short", "--continue-on-collection-errors", "--junitxml", partial)
	switch filepath.Base(dir) {
	case "beanie":
		cmd.Args = append(cmd.Args, "-o", "asyncio_mode=auto", "-o", "asyncio_default_fixture_loop_scope=session", "-o", "asyncio_default_test_loop_scope=session")
	case "mongoose":
		// The two tests that are left out need $where. When they fail, they leave a time limit of 10 ms for all later tests.
		cmd = exec.Command("node", "--require", "../../redirect.cjs", "../node_modules/mocha/bin/mocha.js", "--exit", "--timeout", "20000",
			"--reporter", "xunit", "--reporter-option", "output="+partial, "--ignore", "test/encryption/**", "test/**/*.test.js",
			"--invert", "--fgrep", "level maxTimeMS() (gh-4066)")
		cmd.Env = append(os.Environ(), "MONGOOSE_TEST_URI=mongodb://"+addr+"/", "REPLICA_SET="+replicaSet)
	}
	_, port, _ := net.SplitHostPort(addr)
	cmd.Dir, cmd.Env = filepath.Join(dir, "checkout"), append(cmd.Env, "SUITE_PORT="+port)
	began := time.Now()
	out, err := cmd.CombinedOutput() // fails if any test does
	if errRename := os.Rename(partial, report); errRename != nil {
		t.Fatalf("%s wrote no report: %v\n%s", cmd, err, out)
	}
	return time.Since(began)
}

// outcomes reads a JUnit report. It maps each test to the reason why it did not pass, or to "".
func outcomes(t *testing.T, report string) map[string]string {
	t.Helper()
	all := map[string]string{}
	d := xml.NewDecoder(bytes.NewReader(controls.ReplaceAll(read(t, report), nil)))
	for {
		token, err := d.Token()
		if errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatalf("%s: %v", report, err)
		}
		start, ok := token.(xml.StartElement)
		if !ok || start.Name.Local != "testcase" {
			continue
		}
		var test struct {
			Class    string     `xml:"classname,attr"`
			Name     string     `xml:"name,attr"`
			Problems []struct { // failure, error or skipped
				XMLName xml.Name
				Message string `xml:"message,attr"`
				Text    string `xml:",chardata"`
			} `xml:",any"`
		}
		if err := d.DecodeElement(&test, &start); err != nil {
			t.Fatalf("%s: %v", report, err)
		}
		name := test.Class + " " + test.Name
		for _, taken := all[name]; taken; _, taken = all[name] {
			name += " (again)"
		}
		all[name] = ""
		for _, p := range test.Problems {
			all[name] += p.XMLName.Local + ": " + p.Message + " " + p.Text
		}
	}
}

// TestSuites runs the packages' own tests on MongoDB and on one idb node, both as a replica set.
// MongoDB's report is kept for later runs, which then compare no times.
func TestSuites(t *testing.T) {
	packages, names := installed(t)
	table := "| Suite | Pass on MongoDB | Need JavaScript | Pass on idb | Share | Time, idb / MongoDB |\n|---|---|---|---|---|---|\n"
	for _, name := range names {
		dir := filepath.Join(packages, name)
		baseline, report := filepath.Join(dir, "mongodb.xml"), filepath.Join(dir, "idb.xml")
		var peerTime time.Duration
		runPeer := func(t *testing.T) { peerTime = runSuite(t, dir, startMongod(t), baseline) }
		if _, err := os.Stat(baseline); err != nil && !t.Run(name+"/mongodb", runPeer) {
			continue
		}
		t.Run(name+"/idb", func(t *testing.T) {
			_, doors := startCluster(t, 1, "--mongo-replica-set", replicaSet)
			run(t, "cluster", "settings", "--insertion-order")
			took, ratio := runSuite(t, dir, doors[0], report), "-"
			if peerTime > 0 {
				ratio = fmt.Sprintf("%.2f (%.0f s / %.0f s)", took.Seconds()/peerTime.Seconds(), took.Seconds(), peerTime.Seconds())
			}
			want, got := outcomes(t, baseline), outcomes(t, report)
			var total, scripts, passed int
			for _, test := range slices.Sorted(maps.Keys(want)) {
				if want[test] != "" {
					continue
				}
				total++
				switch problem, ran := got[test]; {
				case !ran:
					t.Logf("%s: not run", test)
				case problem == "":
					passed++
				case needsJavaScript.MatchString(problem):
					scripts++
				default:
					t.Logf("%s: %.200s", test, strings.Join(strings.Fields(problem), " "))
				}
			}
			share := 100 * float64(passed) / float64(max(total-scripts, 1))
			table += fmt.Sprintf("| %s | %d of %d | %d | %d | %.1f%% | %s |\n", name, total, len(want), scripts, passed, share, ratio)
			if share < required[name] {
				t.Errorf("%.1f%% pass, want at least %v%%", share, required[name])
			}
		})
	}
	fmt.Print(table)
}
