//go:build mongofailpoints

package mongo

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router"
)

// Drivers test themselves with a server that fails on demand. Only a build with the tag
// mongofailpoints has these commands.

const hasFailPoints = true

// failPoint is what configureFailPoint has asked for.
type failPoint struct {
	commands []string
	app      string
	times    int64 // how often it fails; less than 0: always
	skip     int64
	code     int32
	closes   bool
	labels   []string
	labelled bool
	concern  doc.Raw
	blocks   time.Duration
}

var failing struct {
	sync.Mutex
	points map[string]*failPoint
}

func init() {
	register("configureFailPoint", command{admin: true, fields: shapes{"configureFailPoint": text | required, "mode": anything | required, "data": object}, run: runConfigureFailPoint})
}

func runConfigureFailPoint(_ context.Context, c *call, r *reply) error {
	failing.Lock()
	defer failing.Unlock()
	name, mode := c.text("configureFailPoint"), c.get("mode")
	if text, _ := mode.Str(); text == "off" {
		delete(failing.points, name)
		r.int32("count", 0)
		return nil
	}
	p := &failPoint{times: -1}
	if v, ok := doc.Field(mode, "times"); ok {
		p.times = wholeOf(v)
	}
	if v, ok := doc.Field(mode, "skip"); ok {
		p.skip = wholeOf(v)
	}
	data := c.get("data")
	for it := data.Iter(); it.Next(); {
		v := it.Value()
		switch string(it.Key()) {
		case "failCommands":
			for all := v.Iter(); all.Next(); {
				name, _ := all.Value().Str()
				p.commands = append(p.commands, name)
			}
		case "appName":
			p.app, _ = v.Str()
		case "errorCode":
			p.code = int32(wholeOf(v))
		case "closeConnection":
			p.closes = truth(v)
		case "errorLabels":
			p.labelled = true
			for all := v.Iter(); all.Next(); {
				label, _ := all.Value().Str()
				p.labels = append(p.labels, label)
			}
		case "writeConcernError":
			p.concern = v
		case "blockTimeMS":
			p.blocks = time.Duration(wholeOf(v)) * time.Millisecond
		}
	}
	if failing.points == nil {
		failing.points = map[string]*failPoint{}
	}
	failing.points[name] = p
	r.int32("count", 0)
	return nil
}

var errCloses = errors.New("the fail point closes the connection")

// fail is the failure that a command is to have.
func (c *call) fail(ctx context.Context, name string) (*concernError, error) {
	failing.Lock()
	p := failing.points["failCommand"]
	stream := name == "getMore" && failing.points["failGetMoreAfterCursorCheckout"] != nil
	if stream { // it is for change streams, which name no commands
		p = failing.points["failGetMoreAfterCursorCheckout"]
		p.commands = []string{name}
	}
	if p == nil || !slices.Contains(p.commands, name) || p.app != "" && p.app != c.conn.app {
		failing.Unlock()
		return nil, nil
	}
	if p.skip > 0 || p.times == 0 {
		p.skip = max(p.skip-1, 0)
		failing.Unlock()
		return nil, nil
	}
	p.times--
	failing.Unlock()
	if p.blocks > 0 {
		router.Pause(ctx, p.blocks)
	}
	switch {
	case p.closes:
		return nil, errCloses
	case p.code != 0:
		e := refuse(p.code, "Failing command via 'failCommand' failpoint")
		if e.Labels = p.labels; !p.labelled {
			e.Labels = c.labelsOf(p.code)
		}
		if stream {
			e.Labels = []string{labelResumable}
		}
		e.fixed = true
		return nil, e
	}
	if p.concern != nil {
		code := int32(wholeOf(fieldOf(p.concern, "code")))
		if !p.labelled && (c.session.repeats || name == "commitTransaction" || name == "abortTransaction") {
			p.labels = c.labelsOf(code)
		}
		return &concernError{p.concern, p.labels}, nil
	}
	return nil, nil
}

// labelsOf are the labels that a mongos adds to an error by its code.
func (c *call) labelsOf(code int32) []string {
	passing := slices.Contains([]int32{6, 7, 89, 91, 134, 189, 262, 9001, 10107, 11600, 11602, 13435, 13436}, code)
	ends := c.list[0].name == "commitTransaction" || c.list[0].name == "abortTransaction"
	switch {
	case passing && (c.session.repeats || ends):
		return []string{labelRepeat}
	case c.has("autocommit") && !ends && (passing || slices.Contains([]int32{24, 112, 225, 251, 267}, code)), ends && slices.Contains([]int32{24, 112, 246, 251, 267}, code):
		return []string{labelTransient}
	}
	return nil
}
