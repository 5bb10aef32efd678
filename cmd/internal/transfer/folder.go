package transfer

import (
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/impossibledb/idb/cmd/internal/dataset"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/placement"
)

// A folder of collections is laid out as mongodump does it, whatever the format:
//
//	FOLDER/shop/orders.bson            collection shop.orders
//	FOLDER/shop/orders.metadata.json   its options and indexes
//	FOLDER/shop/open.metadata.json     view shop.open
//	FOLDER/idb/users.ndjson            collection users
//	FOLDER/users.ndjson                the same, as people put files together
//
// Names of collections are escaped as in URLs. Files may be packed.
const (
	// ownDatabase is the folder of collections whose names have no dot.
	ownDatabase    = "idb"
	metadataEnding = ".metadata.json"
	preludeFile    = "prelude.json" // mongodump's own notes
)

// noDocuments says that a file of this name has none, though it ends as if it had.
func noDocuments(name string) bool {
	return strings.HasSuffix(name, metadataEnding) || name == preludeFile
}

// bucketsPrefix begins the names of the files in which mongodump writes time series.
const bucketsPrefix = "system.buckets."

// dataEndings are names of files with documents.
var dataEndings = []string{".bson", ".ndjson", ".jsonl", ".json", ".csv", ".tsv", ".xlsx", ".parquet", ".geojson"}

// withoutPacking is a file's name without .gz and the like.
func withoutPacking(name string) string {
	if ext := filepath.Ext(name); slices.Contains(packedEndings, ext) {
		return strings.TrimSuffix(name, ext)
	}
	return name
}

// unescape is a name that was escaped for a file, or one that never was.
func unescape(name string) string {
	if plain, err := url.PathUnescape(name); err == nil {
		return plain
	}
	return name
}

// ofFinder says that a file is what macOS keeps beside another one when it copies to disks of other
// systems, and into archives: ._orders.bson beside orders.bson.
func ofFinder(path string) bool {
	if !strings.HasPrefix(filepath.Base(path), "._") {
		return false
	}
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	var head [4]byte
	_, err = io.ReadFull(f, head[:])
	return err == nil && string(head[:]) == "\x00\x05\x16\x07"
}

// unimportable are the files of a dump that idb cannot load, with the reason.
var unimportable = map[string]string{
	"oplog":        "it has the writes made during the dump (apply them with mongorestore --oplogReplay to a MongoDB server, or use idb import --from)",
	"system.users": "MongoDB users are not imported (create them with idb user create)",
	"system.roles": "MongoDB roles are not imported (create them with idb role grant)",
	"system.js":    "stored JavaScript is not supported",
}

// hasContent reports whether a file, which may be compressed, has any data.
func hasContent(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return true
	}
	defer f.Close()
	r, _, err := dataset.Unpack(f)
	if err == nil {
		_, err = io.ReadFull(r, make([]byte, 1))
	}
	return err != io.EOF
}

// folderJobs lists the files of a folder, or those of the named collections. The job of a view, or of a
// collection whose data file is missing, has the path of the metadata.
func folderJobs(folder string, names []string) (jobs []importJob, err error) {
	found := map[string]string{} // collections and their files
	var described []importJob    // by a metadata file
	add := func(path, database string) error {
		plain := filepath.Base(path)
		if ext := filepath.Ext(plain); slices.Contains(packedEndings, strings.ToLower(ext)) {
			plain = strings.TrimSuffix(plain, ext)
		}
		ending := filepath.Ext(plain) // in capitals, as older programs write it
		if strings.HasSuffix(plain, metadataEnding) {
			ending = metadataEnding
		} else if noDocuments(plain) || !slices.Contains(dataEndings, strings.ToLower(ending)) {
			return nil
		}
		if ofFinder(path) || strings.HasPrefix(plain, "~$") && ending == ".xlsx" { // Excel's lock file
			return nil
		}
		name, database := unescape(strings.TrimSuffix(plain, ending)), unescape(database)
		system := strings.HasPrefix(name, "system.") && !strings.HasPrefix(name, bucketsPrefix) || slices.Contains([]string{"admin", "config", "local"}, database)
		if system && !exported(path) || database == "" && plain == "oplog.bson" { // MongoDB's own
			if why := unimportable[name]; why != "" && ending == ".bson" && len(names) == 0 && hasContent(path) {
				jobs = append(jobs, importJob{path: path, skip: why})
			}
			return nil
		}
		job := importJob{path: path}
		if series, ok := strings.CutPrefix(name, bucketsPrefix); ok {
			name, job.skip = series, "it is a time series in MongoDB's internal format (export its documents with mongoexport)"
		}
		if _, rest := splitName(name); database != "" && (database != ownDatabase || rest != name) {
			name = database + "." + name // also idb.fs.files, which is not fs.files
		}
		job.collection = name
		if len(names) > 0 && !slices.Contains(names, name) {
			return nil
		}
		if ending == metadataEnding {
			described = append(described, job)
			return nil
		}
		if other, ok := found[name]; ok {
			return exit.Refusedf("%s and %s both belong to the collection %s: import them separately, or remove one", other, path, name)
		}
		found[name] = path
		jobs = append(jobs, job)
		return nil
	}
	entries, err := os.ReadDir(folder)
	if err != nil {
		return nil, exit.Refusedf("%s cannot be read: %w", folder, exit.Bare(err))
	}
	for _, e := range entries {
		path := filepath.Join(folder, e.Name())
		if info, err := os.Stat(path); err != nil || !info.IsDir() {
			if err := add(path, ""); err != nil {
				return nil, err
			}
			continue
		}
		inside, err := os.ReadDir(path)
		if err != nil {
			return nil, exit.Refusedf("%s cannot be read: %w", path, exit.Bare(err))
		}
		for _, f := range inside {
			if f.IsDir() {
				continue
			}
			if err := add(filepath.Join(path, f.Name()), e.Name()); err != nil {
				return nil, err
			}
		}
	}
	for _, job := range described {
		if _, ok := found[job.collection]; !ok {
			found[job.collection] = job.path
			jobs = append(jobs, job)
		}
	}
	for _, name := range names {
		if _, ok := found[name]; !ok {
			return nil, exit.Refusedf("%s has no file for the collection %s", folder, name)
		}
	}
	if len(jobs) == 0 {
		return nil, exit.Refusedf("%s has no files with documents (%s)", folder, strings.Join(dataEndings, ", "))
	}
	return jobs, nil
}

// importable removes the jobs that cannot be done, and reports them.
func (c Console) importable(jobs []importJob) (good []importJob, err error) {
	for _, job := range jobs {
		if job.skip == "" && isMetadata(job.path) {
			if m, err := readDumpMetadata(job.path); err != nil {
				job.skip = exit.OneLine(err)
			} else if m == nil || m.view == nil {
				job.skip = "the collection " + job.collection + " has no data file"
			}
		}
		if err := placement.CheckCollectionName(job.collection, placement.LatestLevel); job.skip == "" && err != nil {
			job.skip = fmt.Sprintf("%v (idb import NAME %s loads it under another name)", err, display.ShellWord(job.path))
		}
		if job.skip != "" {
			c.say("%s was skipped: %s", job.path, job.skip)
			continue
		}
		good = append(good, job)
	}
	if n := len(jobs) - len(good); n > 0 {
		err = exit.With(exit.Incomplete, fmt.Errorf("%s not imported", display.Plural(n, "file")))
	}
	return good, err
}

// splitName is MongoDB's database and collection of a collection.
func splitName(collection string) (database, name string) {
	if database, name, _ = strings.Cut(collection, "."); database == "" || name == "" {
		return ownDatabase, collection
	}
	return database, name
}

// folderPath is the file of a collection in a folder, without its ending.
func folderPath(folder, collection string) string {
	database, name := splitName(collection)
	return filepath.Join(folder, url.PathEscape(database), url.PathEscape(name))
}
