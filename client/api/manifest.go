package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// ManifestFile is the name of the manifest in a plugin's project or package.
const ManifestFile = "plugin.json"

// PluginABI is the version of the interface between idb and a plugin's module.
const PluginABI = 1

// MaxManifestBytes bounds a manifest, and separately the values of its settings.
const MaxManifestBytes = 64 << 10

// PluginManifest declares what a plugin implements and needs. Wherever it names a collection, a field, a
// cluster or a host, "$NAME" stands for the value of a setting, or for each value of a list. An empty value
// switches that entry off.
type PluginManifest struct {
	Name        string `json:"name"`
	Version     string `json:"version"` // MAJOR.MINOR.PATCH, with an optional -PRERELEASE
	ABI         uint32 `json:"abi"`
	Description string `json:"description,omitempty"`
	License     string `json:"license,omitempty"`

	Functions  []PluginHandler `json:"functions,omitempty"`
	Hooks      []PluginHandler `json:"hooks,omitempty"`
	Triggers   []PluginHandler `json:"triggers,omitempty"`
	Procedures []PluginHandler `json:"procedures,omitempty"`
	Merges     []PluginHandler `json:"merges,omitempty"`

	Settings     []PluginSetting    `json:"settings,omitempty"`
	Capabilities PluginCapabilities `json:"capabilities,omitzero"`
}

// PluginHandler is a function of the module at one extension point.
type PluginHandler struct {
	Name        string `json:"name"`
	Description string `json:"description,omitempty"`
	Collection  string `json:"collection,omitempty"` // of a hook, a trigger or a merge function
	Field       string `json:"field,omitempty"`      // the dotted path that a merge function merges
	Cluster     string `json:"cluster,omitempty"`    // the linked cluster at which a merge function runs
}

// Extension points.
const (
	PluginFunction  = "function"
	PluginHook      = "hook"
	PluginTrigger   = "trigger"
	PluginProcedure = "procedure"
	PluginMerge     = "merge"
)

// PluginSetting declares a value that the administrator chooses.
type PluginSetting struct {
	Name string `json:"name"`
	// Type is string, number, boolean, or list: strings that commas separate. Empty: string.
	Type        string `json:"type,omitempty"`
	Description string `json:"description,omitempty"`
	Default     string `json:"default,omitempty"` // as text, whatever the type
	Required    bool   `json:"required,omitempty"`
	Secret      bool   `json:"secret,omitempty"` // no response shows its value
}

// PluginCapabilities are what a plugin may access.
type PluginCapabilities struct {
	// Read and Write have names of collections. As in a role, "shop.*" is all that begin with "shop.", and "*"
	// is all. System collections are never included.
	Read  []string `json:"read,omitempty"`
	Write []string `json:"write,omitempty"`
	// Hosts are those that triggers may call: HOST for HTTPS on its standard port, or HOST:PORT for HTTP and HTTPS.
	Hosts []string `json:"hosts,omitempty"`
}

var (
	pluginNamePattern  = regexp.MustCompile(`^[a-z][a-z0-9-]{0,63}$`)
	handlerNamePattern = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_-]{0,63}$`)
	versionPattern     = regexp.MustCompile(`^(0|[1-9]\d{0,8})\.(0|[1-9]\d{0,8})\.(0|[1-9]\d{0,8})(-[0-9A-Za-z][0-9A-Za-z.-]{0,39})?$`)
	hostPattern        = regexp.MustCompile(`^([a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?|\[[0-9a-f:.]{2,45}\])(:[1-9]\d{0,4})?$`)
)

func badPlugin(format string, args ...any) error { return Refuse(CodeBadPlugin, format, args...) }

// ParseManifest reads and validates a ManifestFile. Its errors are *Error with CodeBadPlugin.
func ParseManifest(text []byte) (*PluginManifest, error) {
	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	switch {
	case len(text) > MaxManifestBytes:
		return nil, badPlugin("the manifest has %d bytes; at most %d are allowed", len(text), MaxManifestBytes)
	case !utf8.Valid(text) || bytes.IndexByte(text, 0) >= 0:
		return nil, badPlugin("the manifest is not UTF-8 text (save it as UTF-8)")
	}
	m, d := new(PluginManifest), json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	line := func(offset int64) int { return 1 + bytes.Count(text[:min(offset, int64(len(text)))], []byte("\n")) }
	err := d.Decode(m)
	if e, ok := errors.AsType[*json.SyntaxError](err); ok {
		return nil, badPlugin("the manifest is not valid JSON: line %d: %v", line(e.Offset), e)
	}
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		want := map[string]string{"string": "a string", "bool": "true or false", "uint32": "a whole number", "slice": "an array"}[e.Type.Kind().String()]
		return nil, badPlugin("the manifest is invalid: line %d: %s must be %s", line(e.Offset), cmp.Or(e.Field, "it"), cmp.Or(want, "an object"))
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, badPlugin("the manifest is empty or incomplete")
	}
	if err != nil {
		return nil, badPlugin("the manifest is invalid: %s", strings.TrimPrefix(err.Error(), "json: "))
	}
	if _, err := d.Token(); err != io.EOF {
		return nil, badPlugin("the manifest has text after its end")
	}
	if err := m.Validate(); err != nil {
		return nil, err
	}
	return m, nil
}

// Handlers yields each handler with its extension point.
func (m *PluginManifest) Handlers() iter.Seq2[string, PluginHandler] {
	return func(yield func(string, PluginHandler) bool) {
		points := [...]string{PluginFunction, PluginHook, PluginTrigger, PluginProcedure, PluginMerge}
		for i, list := range [...][]PluginHandler{m.Functions, m.Hooks, m.Triggers, m.Procedures, m.Merges} {
			for _, h := range list {
				if !yield(points[i], h) {
					return
				}
			}
		}
	}
}

// Setting returns the declaration of a setting, or nil.
func (m *PluginManifest) Setting(name string) *PluginSetting {
	if i := slices.IndexFunc(m.Settings, func(s PluginSetting) bool { return s.Name == name }); i >= 0 {
		return &m.Settings[i]
	}
	return nil
}

// Validate returns the first mistake, as an *Error with CodeBadPlugin.
func (m *PluginManifest) Validate() error {
	switch {
	case !pluginNamePattern.MatchString(m.Name):
		return badPlugin("invalid plugin name %.80q (use up to 64 lowercase letters, digits and '-', and start with a letter)", m.Name)
	case !versionPattern.MatchString(m.Version):
		return badPlugin("plugin %s: invalid version %.80q (use MAJOR.MINOR.PATCH, as in 1.0.0)", m.Name, m.Version)
	case m.ABI != PluginABI:
		return badPlugin("plugin %s: it has ABI version %d, and this version of idb supports %d", m.Name, m.ABI, PluginABI)
	case len(Append(nil, m)) > MaxManifestBytes:
		return badPlugin("plugin %s: the manifest has more than %d bytes", m.Name, MaxManifestBytes)
	}
	if err := cmp.Or(checkLine("the description", m.Description), checkLine("the license", m.License), m.checkSettings(), m.checkHandlers(), m.checkCapabilities()); err != nil {
		return badPlugin("plugin %s: %v", m.Name, err)
	}
	return nil
}

func checkLine(what, text string) error {
	if len(text) > 1000 || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		return fmt.Errorf("%s must be one line of at most 1,000 bytes", what)
	}
	return nil
}

func (m *PluginManifest) checkSettings() error {
	for i := range m.Settings {
		s := &m.Settings[i]
		switch {
		case !handlerNamePattern.MatchString(s.Name):
			return fmt.Errorf("invalid setting name %.80q (use up to 64 letters, digits, '_' and '-', and start with a letter)", s.Name)
		case m.Setting(s.Name) != s:
			return fmt.Errorf("the setting %s is declared twice", s.Name)
		case !slices.Contains([]string{"", "string", "number", "boolean", "list"}, s.Type):
			return fmt.Errorf("the setting %s has the type %.80q (use string, number, boolean or list)", s.Name, s.Type)
		case s.Default != "" && (s.Required || s.Secret):
			return fmt.Errorf("the setting %s is required or secret, so it cannot have a default", s.Name)
		}
		if _, err := s.Parse(s.Default); err != nil {
			return err
		}
		if err := checkLine("the description of the setting "+s.Name, s.Description); err != nil {
			return err
		}
	}
	return nil
}

func (m *PluginManifest) checkHandlers() error {
	seen := map[string]bool{}
	for point, h := range m.Handlers() {
		what := point + " " + h.Name
		attached, merges := point != PluginFunction && point != PluginProcedure, point == PluginMerge
		switch {
		case !handlerNamePattern.MatchString(h.Name):
			return fmt.Errorf("invalid %s name %.80q (use up to 64 letters, digits, '_' and '-', and start with a letter)", point, h.Name)
		case seen[what]:
			return fmt.Errorf("the %s is declared twice", what)
		case attached != (h.Collection != ""):
			return fmt.Errorf("%s: hooks, triggers and merge functions need a collection, and no other handler has one", what)
		case merges != (h.Field != "") || merges != (h.Cluster != ""):
			return fmt.Errorf("%s: merge functions need a field and a cluster, and no other handler has them", what)
		}
		seen[what] = true
		err := checkLine("its description", h.Description)
		if attached {
			err = cmp.Or(err, m.checkEntry(h.Collection, checkHandledCollection))
		}
		if merges {
			err = cmp.Or(err, m.checkEntry(h.Field, checkMergeName), m.checkEntry(h.Cluster, checkMergeName))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	if len(seen) == 0 {
		return errors.New("it declares no function, hook, trigger, procedure or merge function")
	}
	return nil
}

func (m *PluginManifest) checkCapabilities() (err error) {
	c := &m.Capabilities
	if len(c.Hosts) > 0 && len(m.Triggers) == 0 {
		return errors.New("only triggers can call hosts, and it has none")
	}
	for _, name := range slices.Concat(c.Read, c.Write) {
		err = cmp.Or(err, m.checkEntry(name, checkCollectionPattern))
	}
	for _, host := range c.Hosts {
		err = cmp.Or(err, m.checkEntry(host, checkHost))
	}
	return err
}

// checkEntry checks a literal, or the reference to a setting.
func (m *PluginManifest) checkEntry(entry string, check func(string) error) error {
	name, refers := strings.CutPrefix(entry, "$")
	if !refers {
		return check(entry)
	}
	if s := m.Setting(name); s == nil || s.Secret || s.Type == "number" || s.Type == "boolean" {
		return fmt.Errorf("%.80q must name a setting that is a string or a list, and not secret", entry)
	}
	return nil
}

func checkCollectionPattern(pattern string) error {
	name := strings.TrimSuffix(pattern, "*")
	if pattern == "" || len(name) > MaxCollectionBytes || checkLine("", name) != nil || strings.ContainsAny(name, "$#*") || strings.HasPrefix(name, "_") || strings.HasPrefix(name, "system.") {
		return fmt.Errorf("%.80q is not the name of a user's collection, or a prefix with * at its end", pattern)
	}
	return nil
}

func checkHandledCollection(name string) error {
	if strings.HasSuffix(name, "*") {
		return fmt.Errorf("%.80q must name one collection", name)
	}
	return checkCollectionPattern(name)
}

func checkMergeName(name string) error {
	if checkLine("", name) != nil || slices.Contains(strings.Split(name, "."), "") {
		return fmt.Errorf("%.80q is not the name of a field or a cluster", name)
	}
	return nil
}

func checkHost(host string) error {
	if !hostPattern.MatchString(host) {
		return fmt.Errorf("invalid host %.80q (use HOST or HOST:PORT, in lowercase and without a scheme)", host)
	}
	return nil
}

// Parse converts the text of a value to a string, an int64, a float64, a bool or a []string. An empty text
// is nil. Errors do not repeat the text, which may be secret.
func (s *PluginSetting) Parse(text string) (any, error) {
	switch {
	case text == "":
		return nil, nil
	case !utf8.ValidString(text):
		return nil, fmt.Errorf("the setting %s must be UTF-8 text", s.Name)
	case s.Type == "number":
		if n, err := strconv.ParseInt(text, 10, 64); err == nil {
			return n, nil
		}
		if f, err := strconv.ParseFloat(text, 64); err == nil && !math.IsNaN(f) && !math.IsInf(f, 0) {
			return f, nil
		}
		return nil, fmt.Errorf("the setting %s must be a number", s.Name)
	case s.Type == "boolean":
		if text != "true" && text != "false" {
			return nil, fmt.Errorf("the setting %s must be true or false", s.Name)
		}
		return text == "true", nil
	case s.Type == "list":
		var list []string
		for item := range strings.SplitSeq(text, ",") {
			if item = strings.TrimSpace(item); item != "" {
				list = append(list, item)
			}
		}
		return list, nil
	}
	return text, nil
}

// Value returns the parsed value of a setting, which is the last one in values or else its default.
func (s *PluginSetting) Value(values []PluginValue) (any, error) {
	text := s.Default
	for _, v := range values {
		if v.Name == s.Name {
			text = v.Value
		}
	}
	if text == "" && s.Required {
		return nil, fmt.Errorf("the setting %s is required (set it with --set %[1]s=VALUE)", s.Name)
	}
	return s.Parse(text)
}

// Expand returns what an entry of a valid manifest stands for, in order and without repetitions.
func (m *PluginManifest) Expand(entry string, values []PluginValue) []string {
	name, refers := strings.CutPrefix(entry, "$")
	if !refers {
		return []string{entry}
	}
	var value any
	if s := m.Setting(name); s != nil {
		value, _ = s.Value(values) // Needs reports the error
	}
	list, _ := value.([]string)
	if text, ok := value.(string); ok {
		list = []string{text}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// Needs checks the values of a valid manifest's settings, and returns the capabilities that the plugin then
// needs. A trigger reads its collection. A hook and a merge function read and write theirs. Errors are *Error
// with CodeBadPlugin.
func (m *PluginManifest) Needs(values []PluginValue) (needs PluginCapabilities, err error) {
	size := 0
	for _, v := range values {
		if size += len(v.Name) + len(v.Value); m.Setting(v.Name) == nil {
			err = cmp.Or(err, fmt.Errorf("it has no setting %.80q", v.Name))
		}
	}
	if size > MaxManifestBytes {
		err = cmp.Or(err, fmt.Errorf("its settings have more than %d bytes", MaxManifestBytes))
	}
	for i := range m.Settings {
		_, invalid := m.Settings[i].Value(values)
		err = cmp.Or(err, invalid)
	}
	expand := func(check func(string) error, entries ...string) (all []string) {
		for _, entry := range entries {
			for _, value := range m.Expand(entry, values) {
				all, err = append(all, value), cmp.Or(err, check(value))
			}
		}
		return all
	}
	c := &m.Capabilities
	needs = PluginCapabilities{expand(checkCollectionPattern, c.Read...), expand(checkCollectionPattern, c.Write...), expand(checkHost, c.Hosts...)}
	for point, h := range m.Handlers() {
		if h.Collection == "" {
			continue
		}
		names := expand(checkHandledCollection, h.Collection)
		if needs.Read = append(needs.Read, names...); point != PluginTrigger {
			needs.Write = append(needs.Write, names...)
		}
		if point == PluginMerge && len(expand(checkMergeName, h.Field)) > 0 && len(expand(checkMergeName, h.Cluster)) != 1 && len(names) > 0 {
			err = cmp.Or(err, fmt.Errorf("the merge function %s must run at exactly one cluster", h.Name))
		}
	}
	if err != nil {
		return PluginCapabilities{}, badPlugin("plugin %s: %v", m.Name, err)
	}
	return needs.Union(PluginCapabilities{}), nil
}

// Union returns the capabilities of both, in order and without repetitions.
func (c PluginCapabilities) Union(other PluginCapabilities) PluginCapabilities {
	join := func(a, b []string) []string { return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b)))) }
	return PluginCapabilities{join(c.Read, other.Read), join(c.Write, other.Write), join(c.Hosts, other.Hosts)}
}

// Without returns the capabilities that a grant does not cover.
func (c PluginCapabilities) Without(grant PluginCapabilities) PluginCapabilities {
	rest := func(wanted, granted []string) []string {
		return slices.DeleteFunc(slices.Clone(wanted), func(name string) bool { return covers(granted, name) })
	}
	return PluginCapabilities{rest(c.Read, grant.Read), rest(c.Write, grant.Write), rest(c.Hosts, grant.Hosts)}
}

func covers(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(on string) bool { return (&Grant{On: on}).Covers(name) })
}

// Allows reports whether the capabilities include RightRead or RightWrite on a collection.
func (c *PluginCapabilities) Allows(right Rights, collection string) bool {
	patterns := c.Read
	if right == RightWrite {
		patterns = c.Write
	}
	return collection != "" && !strings.HasPrefix(collection, "system.") && !strings.Contains(collection, "#") && covers(patterns, collection)
}

// None reports whether there are no capabilities.
func (c PluginCapabilities) None() bool { return len(c.Read)+len(c.Write)+len(c.Hosts) == 0 }

// String lists the capabilities: "read posts, users; write posts; call example.org".
func (c PluginCapabilities) String() string {
	var parts []string
	for i, list := range [][]string{c.Read, c.Write, c.Hosts} {
		if len(list) > 0 {
			parts = append(parts, [...]string{"read ", "write ", "call "}[i]+strings.Join(list, ", "))
		}
	}
	return cmp.Or(strings.Join(parts, "; "), "none")
}
