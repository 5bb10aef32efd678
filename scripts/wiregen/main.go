// Wiregen generates the codecs of the native protocol from the declarations in client/api, whose
// package comment describes the annotations.
//
//	go run ./scripts/wiregen [DIRECTORY]
//
// It writes codec_gen.go, codec_gen_test.go and schema.json into the directory (default: client/api),
// and the codecs of the SDKs beside it.
// The package does not have to compile: only its type and constant declarations are read.
package main

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
)

// sdks has the generator of each SDK's codecs, by the file's path from client/api.
var sdks = map[string]func(*schema) []byte{}

func main() {
	flag.Parse()
	if err := run(cmp.Or(flag.Arg(0), "client/api")); err != nil {
		fmt.Fprintln(os.Stderr, "wiregen:", err)
		os.Exit(1)
	}
}

func run(dir string) error {
	files, err := generate(dir)
	if err != nil {
		return err
	}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// generate returns the generated files of the package in dir, by name.
func generate(dir string) (map[string][]byte, error) {
	s, err := load(dir)
	if err != nil {
		return nil, err
	}
	codec, err := s.codec()
	if err != nil {
		return nil, err
	}
	files := map[string][]byte{"codec_gen.go": codec, "codec_gen_test.go": s.messageList(), "schema.json": s.json()}
	for path, emit := range sdks {
		files[path] = emit(s)
	}
	return files, nil
}
