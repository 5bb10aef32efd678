package transfer

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// folderNames finds the files of collections in a folder. Some file systems ignore case, and Users and users
// would be one file there: the second one has its letters escaped, which idb import reads as they were.
type folderNames struct {
	folder string
	exists func(path string) bool
	known  map[string]map[string]bool // names in folders, as they are written there
}

func newFolderNames(folder string) *folderNames {
	exists := func(path string) bool {
		_, err := os.Lstat(path)
		return err == nil
	}
	return &folderNames{folder, exists, map[string]map[string]bool{}}
}

// path is the file of a collection.
func (f *folderNames) path(collection, ending string) (string, error) {
	plain := folderPath("", collection)
	database, err := f.name(f.folder, filepath.Dir(plain), "")
	if err != nil {
		return "", err
	}
	folder := filepath.Join(f.folder, database)
	name, err := f.name(folder, filepath.Base(plain), ending)
	return filepath.Join(folder, name), err
}

// name is a name in a folder that no other one hides behind, and that is not taken for metadata.
func (f *folderNames) name(folder, name, ending string) (string, error) {
	known := f.known[folder]
	if known == nil {
		known = map[string]bool{}
		f.known[folder] = known
		entries, err := os.ReadDir(folder)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", exit.Refusedf("%s cannot be read: %w", folder, exit.Bare(err))
		}
		for _, e := range entries {
			known[e.Name()] = true
		}
	}
	if whole := name + ending; noDocuments(whole) && ending != metadataEnding || !known[whole] && f.exists(filepath.Join(folder, whole)) {
		name = escapeLetters(name)
	}
	known[name+ending] = true
	return name + ending, nil
}

// escapeLetters escapes the letters of a name that is escaped as in URLs.
func escapeLetters(name string) string {
	var b strings.Builder
	for i := 0; i < len(name); i++ {
		switch c := name[i]; {
		case c == '%' && i+2 < len(name):
			b.WriteString(name[i : i+3])
			i += 2
		case 'a' <= c|0x20 && c|0x20 <= 'z':
			fmt.Fprintf(&b, "%%%02X", c)
		default:
			b.WriteByte(c)
		}
	}
	return b.String()
}
