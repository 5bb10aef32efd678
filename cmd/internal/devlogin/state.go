package devlogin

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/impossibledb/idb/fsm/vfs"
)

const (
	stateFile     = "test-users.json"
	stateVersion  = 1
	maxStateBytes = 1024
)

// state is what a token needs to stay valid after a restart.
type state struct {
	Version int
	Seed    []byte // of the Ed25519 key
	Port    uint16 // a part of the issuer
}

// loadState returns a new state if the file does not exist.
func loadState(path string) (state, error) {
	text, err := vfs.ReadFile(vfs.OS(), path, maxStateBytes)
	if errors.Is(err, fs.ErrNotExist) {
		seed := make([]byte, ed25519.SeedSize)
		rand.Read(seed)
		return state{Version: stateVersion, Seed: seed}, nil
	}
	if err != nil {
		return state{}, err
	}
	var s state
	err = json.Unmarshal(text, &s)
	if s.Version > stateVersion {
		return state{}, fmt.Errorf("%s is from a newer version of idb (delete it, and log in again)", path)
	}
	if err != nil || s.Version != stateVersion || len(s.Seed) != ed25519.SeedSize {
		return state{}, fmt.Errorf("%s is damaged (delete it, and log in again)", path)
	}
	return s, nil
}

// save replaces the file atomically. Only its owner can read it.
func (s state) save(path string) error {
	f, err := os.OpenFile(path+".tmp", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	err = errors.Join(json.NewEncoder(f).Encode(s), f.Sync(), f.Close())
	if err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}
