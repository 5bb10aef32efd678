package cli

import (
	"archive/zip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"runtime/debug"
	"slices"
	"strings"

	"golang.org/x/mod/semver"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// A vulnerability as OSV files have it (https://ossf.github.io/osv-schema), as far as it is needed.
type vulnerability struct {
	ID        string `json:"id"`
	Withdrawn string `json:"withdrawn"`
	Summary   string `json:"summary"`
	Affected  []struct {
		Package struct {
			Name      string `json:"name"`
			Ecosystem string `json:"ecosystem"`
		} `json:"package"`
		Ranges []struct {
			Type   string `json:"type"`
			Events []struct {
				Introduced string `json:"introduced"`
				Fixed      string `json:"fixed"`
			} `json:"events"`
		} `json:"ranges"`
	} `json:"affected"`
}

// module is a part of this build. The standard library is the module stdlib, as in OSV files.
type module struct{ name, version string }

// modulesOf lists what a binary was built from.
func modulesOf(info *debug.BuildInfo) []module {
	number := strings.TrimPrefix(strings.Fields(info.GoVersion + " ")[0], "go")
	all := []module{{"stdlib", number}}
	for _, m := range info.Deps {
		if m.Replace != nil {
			m = m.Replace
		}
		all = append(all, module{m.Path, strings.TrimPrefix(m.Version, "v")})
	}
	return all
}

// affects says in which version a vulnerability of a module is mended; none: it is not, or not yet.
func (v *vulnerability) affects(m module) (fixed string, yes bool) {
	for _, a := range v.Affected {
		if a.Package.Name != m.name || a.Package.Ecosystem != "Go" {
			continue
		}
		for _, r := range a.Ranges {
			if r.Type != "SEMVER" {
				continue
			}
			in := false
			for _, e := range r.Events { // in the order of versions
				switch {
				case e.Introduced != "" && (e.Introduced == "0" || semver.Compare("v"+m.version, "v"+e.Introduced) >= 0):
					in, fixed = true, ""
				case e.Fixed != "" && semver.Compare("v"+m.version, "v"+e.Fixed) >= 0:
					in = false
				case e.Fixed != "" && in && fixed == "":
					fixed = e.Fixed
				}
			}
			if in {
				return fixed, true
			}
		}
	}
	return "", false
}

// vulnerabilities finds those of a list that a build has. That a module is part of the build does not
// say that the build ever calls what is wrong in it.
func vulnerabilities(file string, build []module) (all []finding, err error) {
	seen := 0
	look := func(r io.Reader) error {
		for dec := json.NewDecoder(r); ; {
			var v vulnerability
			switch err := dec.Decode(&v); {
			case errors.Is(err, io.EOF):
				return nil
			case err != nil:
				return err
			}
			if v.ID == "" {
				continue
			}
			if seen++; v.Withdrawn != "" {
				continue
			}
			for _, m := range build {
				if fixed, yes := v.affects(m); yes {
					do := "upgrade idb to a build with " + m.name + " " + fixed + " or later"
					if fixed == "" {
						do = "check whether a later build of idb removes " + m.name
					}
					all = append(all, finding{fmt.Sprintf("this build contains %s %s, which has the known vulnerability %s: %s", m.name, m.version, v.ID, v.Summary), do})
				}
			}
		}
	}
	if packed, err := zip.OpenReader(file); err == nil {
		defer packed.Close()
		for _, f := range packed.File {
			if !strings.HasSuffix(f.Name, ".json") || path.Base(path.Dir(f.Name)) == "index" {
				continue
			}
			r, err := f.Open()
			if err == nil {
				err = errors.Join(look(io.LimitReader(r, 16<<20)), r.Close())
			}
			if err != nil {
				return nil, exit.Refusedf("%s: %s: %w", file, f.Name, err)
			}
		}
	} else {
		f, err := os.Open(file)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		if err := look(f); err != nil {
			return nil, exit.Refusedf("%s: %w (expected OSV entries as JSON, or a zip file of them)", file, err)
		}
	}
	if seen == 0 {
		return nil, exit.Refusedf("%s lists no vulnerabilities (expected OSV entries as JSON, or a zip file of them)", file)
	}
	slices.SortFunc(all, func(a, b finding) int { return strings.Compare(a.What, b.What) })
	return all, nil
}
