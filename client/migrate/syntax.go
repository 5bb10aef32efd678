package migrate

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"gopkg.in/yaml.v3"

	"github.com/impossibledb/idb/client/doc"
)

const (
	// maxValueBytes bounds all values of a file as JSON, with YAML's aliases expanded.
	maxValueBytes = 2 * MaxFileBytes
	maxDepth      = 200
)

var yamlError = regexp.MustCompile(`(?s)^yaml: (?:line (\d+): )?(.*)`)

// syntaxCauses are what editors and pasting leave in a file, and the parser's messages do not name.
var syntaxCauses = []struct {
	pattern *regexp.Regexp
	text    string
}{
	{regexp.MustCompile(`(?m)^ *\t`), "is indented with a tab; YAML needs spaces"},
	{regexp.MustCompile(`\x{a0}`), "has a no-break space"},
	{regexp.MustCompile("(?m)^```"), "has a Markdown fence"},
}

// readYAML returns the root of the only document. The parser reports no column for a syntax error.
func readYAML(file string, text []byte) (*yaml.Node, error) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	root := &yaml.Node{Kind: yaml.MappingNode, Line: 1, Column: 1}
	for found := false; ; {
		var document yaml.Node
		err := decoder.Decode(&document)
		switch {
		case errors.Is(err, io.EOF):
			return root, nil
		case err != nil:
			at, message := position{line: 1}, err.Error()
			if m := yamlError.FindStringSubmatch(message); m != nil {
				line, _ := strconv.Atoi(m[1])
				at.line, message = max(line, 1), m[2]
			}
			for _, cause := range syntaxCauses {
				if found := cause.pattern.FindIndex(text); found != nil {
					message += " (line " + strconv.Itoa(positionAt(text, found[0]).line) + " " + cause.text + ")"
				}
			}
			return nil, invalid(file, at, "invalid YAML: %s", message)
		case len(document.Content) == 0 || document.Content[0].Tag == "!!null":
		case found:
			return nil, invalid(file, positionOf(document.Content[0]), "the file has a second YAML document (list all steps under one key steps)")
		default:
			root, found = document.Content[0], true
		}
	}
}

// readJSON returns the same tree as readYAML. The YAML parser would reject valid JSON, such as surrogate
// pairs, and accept invalid JSON.
func readJSON(file string, text []byte) (*yaml.Node, error) {
	if bad, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(json.RawMessage))); ok {
		return nil, invalid(file, positionAt(text, int(bad.Offset)-1), "invalid JSON: %v", bad)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	open := []*yaml.Node{{}}
	for offset, at := 0, (position{1, 1}); ; {
		rest := bytes.TrimLeft(text[decoder.InputOffset():], " \t\n,:")
		for ; offset < len(text)-len(rest); offset++ {
			if text[offset] == '\n' {
				at = position{at.line + 1, 1}
			} else if utf8.RuneStart(text[offset]) {
				at.column++
			}
		}
		token, err := decoder.Token()
		if err != nil { // the end, because the text is valid
			return open[0].Content[0], nil
		}
		if token == json.Delim('}') || token == json.Delim(']') {
			open = open[:len(open)-1]
			continue
		}
		n := &yaml.Node{Kind: yaml.ScalarNode, Line: at.line, Column: at.column, Value: string(text[offset:decoder.InputOffset()])}
		open[len(open)-1].Content = append(open[len(open)-1].Content, n)
		switch token := token.(type) {
		case json.Delim:
			if n.Kind, open = yaml.SequenceNode, append(open, n); token == '{' {
				n.Kind = yaml.MappingNode
			}
		case string:
			if _, err := doc.Form2.FromJSON([]byte(n.Value)); err != nil { // the decoder would replace half a surrogate pair
				return nil, invalid(file, at, "%v", err)
			}
			n.Tag, n.Style, n.Value = "!!str", yaml.DoubleQuotedStyle, token
		case json.Number:
			n.Tag = "!!float"
		case bool:
			n.Tag = "!!bool"
		default:
			n.Tag = "!!null"
		}
	}
}

func positionOf(n *yaml.Node) position { return position{n.Line, n.Column} }

// parser converts the tree of one file.
type parser struct {
	file   string
	budget int // bytes of JSON that values may still take
}

func (p *parser) errorAt(n *yaml.Node, format string, args ...any) error {
	return invalid(p.file, positionOf(n), format, args...)
}

// resolved follows an alias.
func resolved(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// eachKey visits the entries of a mapping.
func (p *parser) eachKey(n *yaml.Node, visit func(key, value *yaml.Node) error) error {
	seen := map[string]bool{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key := n.Content[i]
		switch {
		case key.Kind != yaml.ScalarNode || key.Tag == "!!merge":
			return p.errorAt(key, "a key must be a name; merge keys (<<) are not supported")
		case key.Style == 0 && strings.Contains(key.Value, "\u00a0"):
			return p.errorAt(key, "the key %.100q has a no-break space (replace it, or quote the key)", key.Value)
		case seen[key.Value]:
			return p.errorAt(key, "the key %.100q appears twice", key.Value)
		case key.Style == 0 && strings.Contains(key.Value, ":") && n.Content[i+1].Value == "" && n.Content[i+1].Tag == "!!null":
			return p.errorAt(key, "%.100q is one key without a value (write a space after the colon)", key.Value)
		}
		seen[key.Value] = true
		if err := visit(key, resolved(n.Content[i+1])); err != nil {
			return err
		}
	}
	return nil
}

// value converts a tree to a value, with the types of Extended JSON.
func (p *parser) value(n *yaml.Node) (doc.Raw, error) {
	text, err := p.appendJSON(nil, n, 0)
	if err != nil {
		return nil, err
	}
	p.budget -= len(text)
	v, err := doc.Form2.FromJSON(text)
	if err == nil {
		return v, nil
	}
	p.budget += len(text)
	for _, inner := range resolved(n).Content { // the innermost value that fails has the position
		if _, err := p.value(inner); err != nil && inner.Tag != "!!timestamp" {
			return nil, err
		}
	}
	return nil, p.errorAt(n, "%v", err)
}

func (p *parser) appendJSON(dst []byte, n *yaml.Node, depth int) (_ []byte, err error) {
	if depth > maxDepth || len(dst) > p.budget {
		return nil, p.errorAt(n, "the value is too large or nested too deeply, with its aliases expanded")
	}
	n = resolved(n)
	if n.Style&yaml.TaggedStyle != 0 && n.Tag != "!!str" {
		return nil, p.errorAt(n, "the tag %.40s is not supported (use Extended JSON, as in {$numberLong: \"5\"})", n.Tag)
	}
	switch {
	case n.Kind == yaml.MappingNode:
		dst = append(dst, '{')
		err = p.eachKey(n, func(key, value *yaml.Node) (err error) {
			if dst = append(appendQuoted(dst, key.Value), ':'); key.Value == "$date" && value.Tag == "!!timestamp" {
				dst = appendQuoted(dst, value.Value)
			} else {
				dst, err = p.appendJSON(dst, value, depth+1)
			}
			dst = append(dst, ',')
			return err
		})
		return append(bytes.TrimSuffix(dst, []byte(",")), '}'), err
	case n.Kind == yaml.SequenceNode:
		dst = append(dst, '[')
		for _, item := range n.Content {
			if dst, err = p.appendJSON(dst, item, depth+1); err != nil {
				return nil, err
			}
			dst = append(dst, ',')
		}
		return append(bytes.TrimSuffix(dst, []byte(",")), ']'), nil
	case n.Tag == "!!null":
		return append(dst, "null"...), nil
	case n.Tag == "!!bool":
		return append(dst, strings.ToLower(n.Value)...), nil
	case n.Tag == "!!timestamp":
		return nil, p.errorAt(n, "%s could be a date or a string (write {$date: …}, or quote it)", n.Value)
	case n.Tag != "!!int" && n.Tag != "!!float":
		return appendQuoted(dst, n.Value), nil
	case !json.Valid([]byte(n.Value)):
		return nil, p.errorAt(n, "%.40s is not a plain decimal number (write it as in JSON, or quote it)", n.Value)
	}
	return append(dst, n.Value...), nil
}

func appendQuoted(dst []byte, s string) []byte {
	quoted, _ := json.Marshal(s) // a string always encodes
	return append(dst, quoted...)
}
