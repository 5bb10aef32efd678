package registry

import (
	"bytes"
	"context"
	_ "embed"
	"fmt"
	"html/template"
	"strings"
	"unicode"

	"github.com/impossibledb/idb/client/api"
)

//go:embed site.html
var siteTemplates string

var site = template.Must(template.New("").Funcs(template.FuncMap{"access": Access, "handlers": Handlers}).Parse(siteTemplates))

// page is the data of a template. Only the pages of plugins have a Release.
type page struct {
	*Index
	Key     PublicKey
	Release *Release
	Readme  string
}

// writeSite writes a page with all plugins, and one for each. They have no scripts, and load nothing.
func (h *Host) writeSite(ctx context.Context, x *Index, key PublicKey) error {
	write := func(name, template string, p page) error {
		var html bytes.Buffer
		if err := site.ExecuteTemplate(&html, template, p); err != nil {
			return err
		}
		if err := h.write(ctx, name, html.Bytes()); err != nil {
			return fmt.Errorf("the index was written, but not the site: %w", err)
		}
		return nil
	}
	for _, r := range x.Search() {
		p := page{Index: x, Key: key, Release: r}
		if content, err := h.Fetch(ctx, x, r); err == nil { // a damaged package must not prevent a yank
			p.Readme = content.Readme
		}
		if err := write("plugins/"+r.Manifest.Name+".html", "plugin", p); err != nil {
			return err
		}
	}
	return write("index.html", "index", page{Index: x, Key: key})
}

// Access describes the capabilities of a manifest before its settings are known: those stay as $NAME.
func Access(m api.PluginManifest) string {
	all := m.Capabilities
	for point, h := range m.Handlers() {
		if names := []string{h.Collection}; point == api.PluginTrigger {
			all = all.Union(api.PluginCapabilities{Read: names})
		} else if h.Collection != "" {
			all = all.Union(api.PluginCapabilities{Read: names, Write: names})
		}
	}
	return all.String()
}

// Handlers describes each extension point of a manifest in one line.
func Handlers(m api.PluginManifest) (lines []string) {
	for point, h := range m.Handlers() {
		line := point + " " + h.Name
		if h.Collection != "" {
			line += " on " + h.Collection
		}
		if h.Description != "" {
			line += ": " + h.Description
		}
		lines = append(lines, line)
	}
	return lines
}

// Printable escapes the characters with which a package's text could drive a terminal, or reorder a line.
func Printable(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsControl(r) || unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp) {
			fmt.Fprintf(&b, `\u%04x`, r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}
