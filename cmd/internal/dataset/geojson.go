package dataset

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
)

// featureCollection reads the features of a GeoJSON FeatureCollection one at a time. Its members may be in any order.
type featureCollection struct {
	jsonStream
	opened, listed bool     // the object has begun; its features have
	kind           string   // the member type
	others         []string // names of the members that are left out
}

// maxOthers is how many of the omitted members a note names.
const maxOthers = 10

// peek skips white space and returns the next byte, which it does not consume.
func (f *featureCollection) peek() (byte, error) {
	for {
		c, err := f.r.ReadByte()
		switch {
		case err != nil:
			return 0, err
		case c == '\n':
			f.line++
		case c != ' ' && c != '\t' && c != '\r':
			return c, f.r.UnreadByte()
		}
	}
}

// accept consumes the next byte if it is one of want, and returns it. With must, any other byte is an error.
func (f *featureCollection) accept(want string, must bool) (byte, error) {
	switch c, err := f.peek(); {
	case err == io.EOF:
		return 0, errors.New("the FeatureCollection is not closed: the file ends early")
	case err != nil:
		return 0, err
	case strings.IndexByte(want, c) >= 0:
		return f.r.ReadByte()
	case must:
		return 0, fmt.Errorf("line %d: found %q where the FeatureCollection needs one of %s", f.line, c, want)
	}
	return 0, nil
}

// separator reads what precedes an element or a member, and reports whether the list has ended instead.
func (f *featureCollection) separator(end string) (ended bool, err error) {
	want := end
	if f.value {
		want += ","
	}
	c, err := f.accept(want, f.value)
	if c == ',' {
		_, err = f.accept("", false)
	}
	return c == end[0], err
}

func (f *featureCollection) next() (Record, error) {
	if !f.opened {
		f.opened, f.line = true, 1
		if _, err := f.accept("{", true); err != nil {
			return Record{}, err
		}
	}
	for f.array > 0 {
		ended, err := f.separator("]")
		if err != nil {
			return Record{}, err
		}
		if !ended {
			return f.one()
		}
		f.array, f.value = 0, true
	}
	for f.array == 0 {
		if err := f.member(); err != nil {
			return Record{}, err
		}
	}
	return f.next()
}

// member reads the next member of the collection, but of the features only their start.
func (f *featureCollection) member() error {
	ended, err := f.separator("}")
	if err != nil {
		return err
	}
	if ended {
		return f.end()
	}
	var name string
	if err = f.readValue(); err == nil && json.Unmarshal(f.buf, &name) != nil {
		err = fmt.Errorf("line %d: found %s where the name of a member is expected", f.line, firstWords(f.buf))
	}
	if err == nil {
		_, err = f.accept(":", true)
	}
	if err != nil {
		return err
	}
	if name == "features" && !f.listed {
		_, err = f.accept("[", true)
		f.array, f.value, f.listed = f.line, false, true
		return err
	}
	_, err = f.accept("", false)
	if err == nil {
		err = f.readValue()
	}
	if name == "type" {
		f.kind = string(f.buf[:min(len(f.buf), shownText)])
	} else if len(f.others) < maxOthers {
		f.others = append(f.others, fmt.Sprintf("%.40q", name))
	}
	return err
}

func (f *featureCollection) end() error {
	_, err := f.peek()
	switch {
	case !f.listed:
		return errors.New("the object has no array of features, so it is not a FeatureCollection")
	case err == nil:
		return fmt.Errorf("line %d: more text follows the FeatureCollection (import one collection per file)", f.line)
	}
	return err
}

func (f *featureCollection) notes() []string {
	if len(f.others) == 0 {
		return nil
	}
	return []string{"these members of the FeatureCollection belong to no feature and were not imported: " + strings.Join(f.others, ", ")}
}

// isFeatureCollection reports whether a file begins like one. Several in a row are records, and so is one with an _id.
func isFeatureCollection(head []byte) bool {
	head = bytes.TrimLeft(head, " \t\r\n")
	var v extent
	if n, done := v.scan(head); done && len(bytes.TrimSpace(head[n:])) > 0 {
		return false
	}
	f := featureCollection{jsonStream: jsonStream{textRows: textRows{r: bufio.NewReader(bytes.NewReader(head)), max: sampleBytes}}}
	rec, err := f.next()
	var first struct{ Type string }
	_ = json.Unmarshal(rec.JSON, &first) // without a type it is no feature
	for bad := (*RowError)(nil); err == nil || errors.As(err, &bad); {
		_, err = f.next()
	}
	named := f.kind == `"FeatureCollection"` || f.kind == "" && err != io.EOF && first.Type == "Feature" // the type may follow the sample
	return f.listed && named && !strings.Contains(strings.Join(f.others, ""), `"_id"`)
}
