package node

import (
	"runtime/debug"
	"testing"
)

func TestIdentifyBuild(t *testing.T) {
	t.Parallel()
	const revision = "924ec9e6a1b2c3d4e5f60718293a4b5c6d7e8f90"
	for _, c := range []struct{ name, described, module, revision, modified, version, commit string }{
		{"make, no tag", "924ec9e6", "(devel)", "", "", nextRelease + "+924ec9e6", "924ec9e6"},
		{"make, at a tag", "v0.2.0", "v0.2.0", revision, "false", "0.2.0", "924ec9e6"},
		{"make, after a tag", "v0.2.0-3-g924ec9e-dirty", "(devel)", "", "", nextRelease + "+924ec9e-dirty", "924ec9e-dirty"},
		{"make, edited at a tag", "v0.2.0-dirty", "v0.2.0+dirty", revision, "true", nextRelease + "+924ec9e6-dirty", "924ec9e6-dirty"},
		{"make, no git", "unknown", "(devel)", "", "", nextRelease, ""},
		{"go install in a clone", "", "v0.0.0-20261226011500-924ec9e6a1b2", revision, "false", nextRelease + "+924ec9e6", "924ec9e6"},
		{"go install of a commit", "", "v0.2.1-0.20261226011500-924ec9e6a1b2", "", "", nextRelease + "+924ec9e6", "924ec9e6"},
		{"go install of a tag", "", "v0.2.0", "", "", "0.2.0", ""},
	} {
		info := &debug.BuildInfo{
			Main:     debug.Module{Version: c.module},
			Settings: []debug.BuildSetting{{Key: "vcs.revision", Value: c.revision}, {Key: "vcs.modified", Value: c.modified}},
		}
		if version, commit := identifyBuild(c.described, info); version != c.version || commit != c.commit {
			t.Errorf("%s: version %q, commit %q; want %q, %q", c.name, version, commit, c.version, c.commit)
		}
	}
}
