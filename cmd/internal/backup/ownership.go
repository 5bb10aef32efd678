package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"regexp"
	"slices"

	"github.com/klauspost/compress/zstd"
)

// A destination may hold other files too. A file is deleted only if it has the name of a data
// file, and either a manifest lists it or it begins like one.

const idPattern = `[0-9]{8}T[0-9]{6}\.[0-9]{3}Z`

var (
	dataPattern     = regexp.MustCompile(`^data/(` + idPattern + `)/[0-9]{6,}$`)
	manifestPattern = regexp.MustCompile(`^` + copies + `/` + idPattern + `\.json$`)
)

// ErrForeign: a file that a backup has to write exists, and idb did not write it.
var ErrForeign = errors.New("the file was not written by idb, and a backup needs its name (move it, or choose another destination)")

// backupOf returns the ID in the name of a data file; empty: the name is of another form.
func backupOf(name string) string {
	if match := dataPattern.FindStringSubmatch(name); match != nil {
		return match[1]
	}
	return ""
}

// namesOf returns the names of files that a manifest lists, provided they are in its own folder.
func namesOf(id string, files []File) (names []string) {
	for _, f := range files {
		if id != "" && backupOf(f.Name) == id {
			names = append(names, f.Name)
		}
	}
	return names
}

// removeOrphans deletes data files that no manifest lists, of the backups that orphaned selects.
func removeOrphans(ctx context.Context, s Store, orphaned func(id string) bool) error {
	names, err := s.List(ctx, "data")
	if err != nil {
		return err
	}
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return backupOf(name) == "" || !orphaned(backupOf(name)) }) {
		own, err := isDataFile(ctx, s, name)
		if own {
			err = s.Remove(ctx, name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isDataFile reports whether a file begins with compressed records or with age's header.
func isDataFile(ctx context.Context, s Store, name string) (bool, error) {
	r, err := s.Open(ctx, name)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	head, err := io.ReadAll(io.LimitReader(r, 256<<10)) // more than one compressed block
	if err = errors.Join(err, r.Close()); err != nil {
		return false, err
	}
	if bytes.HasPrefix(head, []byte("age-encryption.org/v1\n")) {
		return true, nil
	}
	records, err := zstd.NewReader(bytes.NewReader(head), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(8<<20))
	if err != nil {
		return false, err
	}
	defer records.Close()
	_, err = newRecordReader(records)
	return err == nil, nil
}
