package crypt

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"github.com/impossibledb/idb/fsm/vfs"
)

// Sources of a master key.
const (
	SourceFile    = "file"
	SourceCommand = "command"
)

const (
	maxMasterFile  = 64 << 10
	maxOutput      = 16 << 10 // of the command
	commandTimeout = 20 * time.Second
)

// Master says where the master key is. The zero value has none. With both fields the command wraps, and the
// file only unwraps what it has wrapped before.
type Master struct {
	// File has one key on each line, 32 bytes in base64 or hex. The first one wraps, and all unwrap.
	File string
	// Command is a program and its arguments, separated by spaces. It is run without a shell, and with one
	// more argument: status, encrypt or decrypt.
	Command string
}

// IsSet reports whether there is a master key.
func (m Master) IsSet() bool { return m != Master{} }

// wrapper is one master key.
type wrapper interface {
	wrap(ctx context.Context, secret []byte) (string, error)
	unwrap(ctx context.Context, wrapped string) ([]byte, error)
}

// masterID names a master key.
type masterID struct {
	Source string `json:"source"`
	ID     string `json:"id"`
}

// current returns the master key that wraps.
func (m Master) current(ctx context.Context) (masterID, wrapper, error) {
	if m.Command != "" {
		id, err := command(m.Command).run(ctx, "status", "")
		return masterID{SourceCommand, id}, command(m.Command), err
	}
	keys, err := m.readFile()
	if err != nil {
		return masterID{}, nil, err
	}
	return masterID{SourceFile, keys[0].id()}, keys[0], nil
}

// find returns a master key that has wrapped data keys.
func (m Master) find(want masterID) (wrapper, error) {
	if want.Source == SourceCommand && m.Command != "" {
		return command(m.Command), nil
	}
	if want.Source == SourceCommand || m.File == "" {
		return nil, fmt.Errorf("it is encrypted under master key %s (set --encryption-key-%s)", want.ID, want.Source)
	}
	keys, err := m.readFile()
	if err != nil {
		return nil, err
	}
	for _, key := range keys {
		if key.id() == want.ID {
			return key, nil
		}
	}
	return nil, fmt.Errorf("it is encrypted under master key %s, and %s has only other keys (put that key back, on any line)", want.ID, m.File)
}

func (m Master) readFile() ([]fileKey, error) {
	text, err := vfs.ReadFile(vfs.OS(), m.File, maxMasterFile)
	if err != nil {
		return nil, fmt.Errorf("the master key cannot be read: %w", err)
	}
	keys, err := parseMasterFile(string(text))
	if err != nil {
		return nil, fmt.Errorf("master key file %s: %w (create a key with: head -c 32 /dev/urandom | base64)", m.File, err)
	}
	return keys, nil
}

// parseMasterFile quotes nothing of the file in its errors.
func parseMasterFile(text string) (keys []fileKey, _ error) {
	for i, line := range strings.Split(strings.TrimPrefix(text, "\ufeff"), "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		key, err := hex.DecodeString(line)
		if err != nil {
			key, err = base64.StdEncoding.DecodeString(line)
		}
		if err != nil || len(key) != keyBytes {
			return nil, fmt.Errorf("line %d is not a key of %d bytes in base64 or hex", i+1, keyBytes)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		return nil, errors.New("it has no key")
	}
	return keys, nil
}

// fileKey is a master key from a file.
type fileKey []byte

func (k fileKey) id() string { return fingerprint(k) }

// fingerprint identifies a key without revealing it.
func fingerprint(secret []byte) string {
	sum := sha256.Sum256(append([]byte("idb key fingerprint "), secret...))
	return hex.EncodeToString(sum[:8])
}

func (k fileKey) keyring() *Keyring {
	ring := new(Keyring)
	ring.Add(1, k)
	return ring
}

func (k fileKey) wrap(_ context.Context, secret []byte) (string, error) {
	return base64.StdEncoding.EncodeToString(k.keyring().SealValue(secret, nil)), nil
}

func (k fileKey) unwrap(_ context.Context, wrapped string) ([]byte, error) {
	sealed, err := base64.StdEncoding.DecodeString(wrapped)
	if id, _ := KeyOf(sealed); err != nil || id == Plain {
		return nil, ErrDamaged
	}
	return k.keyring().OpenValue(sealed, nil)
}

// command is a master key in a KMS. Keys travel through standard input and output, which other processes
// cannot see.
type command string

func (c command) wrap(ctx context.Context, secret []byte) (string, error) {
	return c.run(ctx, "encrypt", base64.StdEncoding.EncodeToString(secret))
}

func (c command) unwrap(ctx context.Context, wrapped string) ([]byte, error) {
	text, err := c.run(ctx, "decrypt", wrapped)
	if err != nil {
		return nil, err
	}
	secret, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, errors.New("the output of the key command's decrypt is not base64")
	}
	return secret, nil
}

func (c command) run(ctx context.Context, verb, input string) (string, error) {
	args := strings.Fields(string(c))
	if len(args) == 0 {
		return "", errors.New("the key command is empty")
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var stdout, stderr boundedBuffer
	cmd := exec.CommandContext(ctx, args[0], append(args[1:], verb)...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), &stdout, &stderr
	cmd.WaitDelay = time.Second // its children may keep the pipes open
	err := cmd.Run()
	output := string(bytes.TrimSpace(stdout.b))
	switch {
	case ctx.Err() != nil:
		err = errors.New("it did not finish in time")
	case len(stdout.b) == maxOutput:
		err = fmt.Errorf("it printed more than %d bytes", maxOutput)
	case err != nil && len(stderr.b) > 0:
		err = fmt.Errorf("%w: %.300s", err, strings.Join(strings.Fields(string(stderr.b)), " "))
	case err == nil && output == "":
		err = errors.New("it printed nothing")
	}
	if err != nil {
		return "", fmt.Errorf("key command %s %s: %w", args[0], verb, err)
	}
	return output, nil
}

// boundedBuffer keeps the first maxOutput bytes.
type boundedBuffer struct{ b []byte }

func (w *boundedBuffer) Write(p []byte) (int, error) {
	w.b = append(w.b, p[:min(len(p), maxOutput-len(w.b))]...)
	return len(p), nil
}
