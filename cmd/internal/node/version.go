package node

import (
	"cmp"
	"regexp"
	"runtime/debug"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// nextRelease is the version of a build that no tag names.
const nextRelease = "0.4.0-dev"

var (
	// Version identifies this build: "0.3.0" for a release, "0.4.0-dev+924ec9e6" otherwise.
	// The linker may preset it to the output of git describe.
	Version string
	// Commit is the abbreviated commit of this build. It is empty if Go recorded none, as for
	// go install of a tagged module version.
	Commit string
)

func init() {
	info, _ := debug.ReadBuildInfo()
	Version, Commit = identifyBuild(Version, cmp.Or(info, &debug.BuildInfo{}))
}

// describedCommit finds the commit in "924ec9e6-dirty" or "v0.2.0-3-g924ec9e6".
var describedCommit = regexp.MustCompile(`(?:^|-g)([0-9a-f]{7,40})(?:-dirty)?$`)

// identifyBuild derives version and commit from git describe, if the linker passed it on, and
// from what the Go toolchain recorded: the checkout's revision, or the module's version.
func identifyBuild(described string, info *debug.BuildInfo) (version, commit string) {
	tag, dirty := strings.CutSuffix(described, "-dirty")
	if m := describedCommit.FindStringSubmatch(described); m != nil {
		tag, commit = "", m[1]
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			commit = cmp.Or(commit, s.Value)
		case "vcs.modified":
			dirty = dirty || s.Value == "true"
		}
	}
	if rev, err := module.PseudoVersionRev(info.Main.Version); err == nil {
		commit = cmp.Or(commit, rev)
	} else if described == "" {
		tag = info.Main.Version
	}
	commit = commit[:min(len(commit), 8)]
	if dirty && commit != "" {
		commit += "-dirty"
	}
	if semver.IsValid(tag) && !dirty {
		return tag[1:], commit
	}
	return strings.TrimSuffix(nextRelease+"+"+commit, "+"), commit
}
