package crypt

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pebble "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/impossibledb/idb/fsm/vfs"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t testing.TB, fs vfs.FS, name string) []byte {
	t.Helper()
	b, err := vfs.ReadFile(fs, name, 1<<30)
	must(t, err)
	return b
}

func write(t testing.TB, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, []byte(text), 0o700))
	return path
}

func TestFilesReadBackAtAnyOffset(t *testing.T) {
	rng, disk := mathrand.New(mathrand.NewPCG(1, 2)), pebble.NewMem()
	fs := NewKeyring().FS(disk)
	spill, err := os.Create(filepath.Join(t.TempDir(), "spill"))
	must(t, err)
	defer spill.Close()
	temporary := NewTemporary(spill)
	plain := bytes.Repeat([]byte("the same sixteen"), 40_000)
	f, err := fs.Create("a", vfs.Unspecified)
	must(t, err)
	for rest := bytes.Clone(plain); len(rest) > 0; {
		part := rest[:min(len(rest), 1+rng.IntN(200_000))]
		_, err := io.MultiWriter(f, temporary).Write(part)
		must(t, err)
		rest = rest[len(part):]
	}
	if _, err := f.WriteAt([]byte("x"), 0); !errors.Is(err, errOverwrite) {
		t.Errorf("overwriting: %v", err)
	}
	must(t, errors.Join(f.Close(), fs.Link("a", "b"), fs.Rename("b", "c"), vfs.WriteFile(fs, "twin", plain)))

	for name, stored := range map[string][]byte{"file": read(t, disk, "c"), "spill": read(t, vfs.OS(), spill.Name())} {
		block := stored[len(stored)-16:]
		if bytes.Contains(stored, plain[:16]) || bytes.Count(stored, block) != 1 || bytes.Contains(read(t, disk, "twin"), block) {
			t.Errorf("the %s has plain text, or repeats a key stream", name)
		}
	}
	f, err = fs.Open("c")
	must(t, err)
	byName, err1 := fs.Stat("c")
	byFile, err2 := f.Stat()
	if must(t, errors.Join(err1, err2)); byName.Size() != int64(len(plain)) || byFile.Size() != byName.Size() || !bytes.Equal(read(t, fs, "c"), plain) {
		t.Fatalf("sizes %d and %d of %d, or other contents", byName.Size(), byFile.Size(), len(plain))
	}
	for range 300 {
		at, got := rng.IntN(len(plain)), make([]byte, 1+rng.IntN(5000))
		for _, r := range []io.ReaderAt{f, temporary} {
			n, _ := r.ReadAt(got, int64(at))
			if !bytes.Equal(got[:n], plain[at:min(at+len(got), len(plain))]) {
				t.Fatalf("%T: %d bytes at %d differ", r, n, at)
			}
		}
	}
}

func TestPlainOldAndForeignFiles(t *testing.T) {
	disk, keys := pebble.NewMem(), NewKeyring()
	fs := keys.FS(disk)
	must(t, disk.MkdirAll("d", 0o700))
	must(t, errors.Join(vfs.WriteFile(disk, "d/plain", []byte("p")), vfs.WriteFile(fs, "d/old", []byte("oo")), vfs.WriteFile(fs, "d/empty", nil)))
	keys.Add(2, newSecret())
	must(t, vfs.WriteFile(fs, "d/new", []byte("nnn")))
	if got := slices.Concat(read(t, fs, "d/plain"), read(t, fs, "d/old"), read(t, fs, "d/empty"), read(t, fs, "d/new")); string(got) != "poonnn" {
		t.Errorf("read %q", got)
	}
	u := Usage{}
	must(t, u.Add(disk, "d", func(string) (int64, bool) { return 0, true }))
	if u[Plain] != 1 || u[1] != HeaderBytes+2 || u[2] != HeaderBytes+3 || u.Except(2) != HeaderBytes+3 {
		t.Errorf("usage %v", u)
	}
	for _, name := range []string{"d/old", "d/new"} {
		if _, err := NewKeyring().FS(disk).Open(name); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s with another node's keys: %v", name, err)
		}
	}
}

func TestValuesAreAuthenticated(t *testing.T) {
	keys := NewKeyring()
	sealed := keys.SealValue([]byte("secret"), []byte("here"))
	if _, err := keys.OpenValue(sealed, []byte("elsewhere")); !errors.Is(err, ErrDamaged) {
		t.Errorf("in another place: %v", err)
	}
	for i := len(magic); i < len(sealed); i++ {
		damaged := bytes.Clone(sealed)
		damaged[i] ^= 2
		want := ErrDamaged
		if i < len(magic)+4 {
			want = ErrNewer
		}
		if _, err := keys.OpenValue(damaged, []byte("here")); !errors.Is(err, want) {
			t.Errorf("byte %d changed: %v", i, err)
		}
	}
}

// The bytes of format 1 stay readable. These were made with OpenSSL's primitives.
func TestFormat1(t *testing.T) {
	keys := fileKey(bytes.Repeat([]byte{7}, keyBytes)).keyring()
	value, _ := hex.DecodeString("494442435259505400000001000000016d0ac203c2a391678a6e848a68cb4d40f35d83bdcf31c629a540e10af400403af8dad7fc6fd7c2d844ca1aa4a9c5ea15ad33fb3b9eb33ac95c9c64c799fea1b891db39")
	file, _ := hex.DecodeString("49444243525950540000000100000001edb114128f0eafab3457b1f4da01ce4a14fa89e7ed267a22ad04bf65c60f42824074f34c4002236c116506b79fb24d11feb968c12179f3a7874c07d148")
	disk := pebble.NewMem()
	must(t, vfs.WriteFile(disk, "f", file))
	if got, err := keys.OpenValue(value, []byte("context")); string(got) != "a value" || string(read(t, keys.FS(disk), "f")) != "a file of more than one block" {
		t.Errorf("%q, %v", got, err)
	}
}

func TestMasterKeyFile(t *testing.T) {
	a, b := base64.StdEncoding.EncodeToString(newSecret()), hex.EncodeToString(newSecret())
	disk, master := pebble.NewMem(), Master{File: write(t, a)}
	f, err := CreateKeyFile(t.Context(), disk, "KEYS", master, time.Now())
	must(t, err)
	old := f.Keyring().SealValue([]byte("old"), nil)
	open := func(text string) (*KeyFile, error) {
		return OpenKeyFile(t.Context(), disk, "KEYS", Master{File: write(t, text)})
	}
	for text, want := range map[string]string{
		"\ufeff# two keys\r\n" + b + "\r\n\r\n " + a + " \r\n": "",
		b: "has only other keys", "": "has no key", a[:20]: "line 1 is not a key", strings.Repeat("#", maxMasterFile+1): "larger than",
	} {
		if _, err := open(text); want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), a[:20])) {
			t.Errorf("%.30q: %v, want %q", text, err, want)
		}
	}
	if _, err := OpenKeyFile(t.Context(), disk, "KEYS", Master{File: master.File + ".gone"}); err == nil || errors.Is(err, os.ErrNotExist) {
		t.Errorf("a missing master key looks like a missing key file: %v", err)
	}

	must(t, os.WriteFile(master.File, []byte(b+"\n"+a), 0o600))
	must(t, f.Rotate(t.Context(), time.Now()))
	if _, err := open(a); err == nil {
		t.Error("the old master key still works")
	}
	for _, retired := range []bool{false, true} {
		again, err := open(b)
		must(t, err)
		if _, err := again.Keyring().OpenValue(old, nil); (err != nil) != retired || again.Keyring().Active() != 2 || again.Contents().Rewriting == retired {
			t.Errorf("retired %v: %v, %+v", retired, err, again.Contents())
		}
		must(t, f.Retire())
	}
}

func TestMasterKeyCommand(t *testing.T) {
	script := func(body string) string { return "sh " + write(t, body) + " $literal" }
	const kms = `[ "$1" = '$literal' ] || exit 3; case $2 in status) echo kms-7;; *) tr A-Za-z N-ZA-Mn-za-m;; esac`
	disk, file := pebble.NewMem(), write(t, hex.EncodeToString(newSecret()))
	f, err := CreateKeyFile(t.Context(), disk, "KEYS", Master{File: file}, time.Now())
	must(t, err)
	before := read(t, disk, "KEYS")
	for body, want := range map[string]string{
		"echo no credentials >&2; exit 1": "status: exit status 1: no credentials",
		"true":                            "printed nothing",
		"head -c 100000 /dev/zero":        "printed more than",
		"echo AAAA":                       "does not reverse",
		"exec sleep 60":                   "did not finish in time",
	} {
		ctx, cancel := context.WithCancel(t.Context())
		if strings.Contains(body, "sleep") {
			time.AfterFunc(20*time.Millisecond, cancel)
		}
		f.master.Command = script(body)
		if err := f.Rotate(ctx, time.Now()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", body, err, want)
		}
		cancel()
	}
	if !bytes.Equal(before, read(t, disk, "KEYS")) || f.Keyring().Active() != 1 {
		t.Fatal("a failed rotation has changed the keys")
	}

	// From the file to the KMS.
	f, err = OpenKeyFile(t.Context(), disk, "KEYS", Master{File: file, Command: script(kms)})
	must(t, err)
	must(t, f.Rotate(t.Context(), time.Now()))
	if f, err = OpenKeyFile(t.Context(), disk, "KEYS", Master{Command: script(kms)}); err != nil || f.Contents().Master.ID != "kms-7" {
		t.Fatal(err)
	}
	for master, want := range map[Master]string{{File: file}: "set --encryption-key-command", {Command: script("cat")}: "the result is another key"} {
		if _, err := OpenKeyFile(t.Context(), disk, "KEYS", master); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", master, err, want)
		}
	}
}

func FuzzHeader(f *testing.F) {
	keys := fileKey(make([]byte, keyBytes)).keyring()
	f.Add(keys.SealValue([]byte("value"), nil))
	f.Add([]byte(magic))
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := keys.OpenValue(b, nil)
		if err == nil && !bytes.Equal(got, b) && string(got) != "value" {
			t.Fatalf("forged %q", got)
		}
		disk := pebble.NewMem()
		must(t, vfs.WriteFile(disk, "f", b))
		info, err := keys.FS(disk).Stat("f")
		must(t, err)
		if content, err := vfs.ReadFile(keys.FS(disk), "f", 1<<30); err == nil && int64(len(content)) != info.Size() {
			t.Fatalf("%d bytes in a file of %d", len(content), info.Size())
		}
	})
}

func FuzzKeyFiles(f *testing.F) {
	master, disk := Master{File: write(f, strings.Repeat("ab", keyBytes))}, pebble.NewMem()
	_, err := CreateKeyFile(f.Context(), disk, "KEYS", master, time.Now())
	must(f, err)
	f.Add(read(f, disk, "KEYS"))
	f.Add(read(f, vfs.OS(), master.File))
	f.Fuzz(func(t *testing.T, b []byte) {
		if keys, err := parseMasterFile(string(b)); err == nil && len(keys[0]) != keyBytes {
			t.Fatalf("a key of %d bytes", len(keys[0]))
		}
		must(t, vfs.WriteFile(disk, "KEYS", b))
		if file, err := OpenKeyFile(t.Context(), disk, "KEYS", master); err == nil && file.Keyring().NewCipher().Key == Plain {
			t.Fatal("the active key has no number")
		}
	})
}
