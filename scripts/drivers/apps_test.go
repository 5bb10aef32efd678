package drivers

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
)

// password is that of all users in these tests.
const password = "made-up-password"

// deployment is a cluster, or MongoDB's server, that requires TLS and a login.
type deployment struct {
	nodes   []*node // nil for MongoDB, which is not killed
	doors   []string
	options string
}

func (d *deployment) uri(user, db string) string {
	login, options := "", d.options
	if user != "" {
		login, options = user+":"+password+"@", options+"&authSource="+db
	}
	return "mongodb://" + login + strings.Join(d.doors, ",") + "/" + db + "?" + options
}

// deploy starts idb as "replica-set" or "mongos", or starts "mongodb". The user root administers it.
func deploy(t *testing.T, server string) *deployment {
	dir := t.TempDir()
	file := func(name string) string { return filepath.Join(dir, name) }
	write := func(name string, content []byte) string {
		if err := os.WriteFile(file(name), content, 0o600); err != nil {
			t.Fatal(err)
		}
		return file(name)
	}
	run(t, "cert", "cluster", "n1", "n2", "n3", "--dir", dir)
	d := &deployment{options: "tls=true&tlsCAFile=" + file("ca.pem")}
	flags := []string{"--tls-ca", file("ca.pem"), "--tls-cert", file("{id}.pem"), "--tls-key", file("{id}.key")}
	flags = append(flags, "--mongo-scram-sha1", "on") // as on MongoDB; drivers use it only if they are told to
	if server != "mongos" {
		d.options += "&replicaSet=" + replicaSet
		flags = append(flags, "--mongo-replica-set", replicaSet)
	}
	switch server {
	case "replica-set", "mongos":
		t.Setenv("IDB_TLS_CA", file("ca.pem"))
		d.nodes, d.doors = startCluster(t, 3, flags...)
		run(t, "cluster", "settings", "--insertion-order")
	case "mongodb":
		d.doors = []string{startMongod(t, "--keyFile", write("keyfile", []byte("madeupkey")), "--tlsMode", "allowTLS",
			"--tlsCAFile", file("ca.pem"), "--tlsAllowConnectionsWithoutCertificates",
			"--tlsCertificateKeyFile", write("both.pem", append(read(t, file("n1.pem")), read(t, file("n1.key"))...)))}
	default:
		t.Fatalf("unknown server %q: use replica-set, mongos or mongodb", server)
	}
	command(t, connect(t, d.uri("", "")).Database("admin"), fmt.Sprintf(`{"createUser": "root", "pwd": %q, "roles": ["root"]}`, password))
	t.Setenv("IDB_USER", "root")
	t.Setenv("IDB_PASSWORD_FILE", write("password", []byte(password)))
	return d
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// installed returns the folder and the names of the packages that scripts/apps.sh has installed.
func installed(t *testing.T) (dir string, names []string) {
	dir = os.Getenv("IDB_TEST_PACKAGES")
	if dir == "" {
		t.Skip("needs IDB_TEST_PACKAGES (make test-all PARTS=apps)")
	}
	return dir, strings.Fields(os.Getenv("IDB_TEST_NAMES"))
}

// python runs Python in a folder of scripts/apps.sh, with the packages that are installed there.
func python(dir string, args ...string) *exec.Cmd {
	cmd := exec.Command(os.Getenv("IDB_TEST_PYTHON"), args...)
	cmd.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(dir, "site")+string(os.PathListSeparator)+filepath.Dir(dir))
	return cmd
}

// check is the command that runs the check in an application's folder.
func check(t *testing.T, dir string) *exec.Cmd {
	cmd := exec.Command("java", "-XX:TieredStopAtLevel=1", "-cp", "target/classes:target/dependency/*", "check.Check")
	if _, err := os.Stat(filepath.Join(dir, "check.py")); err == nil {
		cmd = python(dir, "check.py")
	} else if _, err := os.Stat(filepath.Join(dir, "check.mjs")); err == nil {
		cmd = exec.Command("node", "check.mjs")
	}
	_, port, _ := net.SplitHostPort(freePorts(t, 1)[0])
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "CHECK_PORT="+port, "TMPDIR="+t.TempDir(), "DO_NOT_TRACK=1", "LANGSMITH_TRACING=false")
	return cmd
}

// TestApps runs the checks in scripts/apps. Each application owns one database, and continues after a
// node is killed: the primary of a replica set, or each mongos in turn. program describes the protocol.
func TestApps(t *testing.T) {
	dir, names := installed(t)
	for server := range strings.SplitSeq(cmp.Or(os.Getenv("IDB_TEST_SERVERS"), "replica-set,mongos"), ",") {
		t.Run(server, func(t *testing.T) {
			d := deploy(t, server)
			root := connect(t, d.uri("root", "admin"))
			t.Setenv("ADMIN_URI", d.uri("root", "admin")) // for the tools that also show the server's status
			for i, name := range names {
				if name == "payload" && server == "mongos" {
					continue // Payload uses transactions only with a replica set
				}
				t.Run(name, func(t *testing.T) {
					db := strings.ReplaceAll(name, "-", "_")
					command(t, root.Database(db), fmt.Sprintf(`{"createUser": %q, "pwd": %q, "roles": ["dbOwner"]}`, db, password))
					foreign := connect(t, d.uri(db, db)).Database("foreign").Collection("c")
					if _, err := foreign.InsertOne(t.Context(), bson.D{}); err == nil {
						t.Fatal("the user can write to another database")
					}
					killed := false
					program(t, d.uri(db, db), func() {
						killed = true
						if d.nodes == nil {
							return
						}
						victim := d.nodes[i%len(d.nodes)]
						if server == "replica-set" {
							victim = d.nodes[slices.Index(d.doors, primary(t, root))]
						}
						victim.kill()
						t.Cleanup(func() {
							victim.start(t)
							run(t, "cluster", "status", "--wait", "60s")
						})
						writer := root
						if server == "mongos" { // the driver could spend its only retry on the killed node
							survivors := *d
							survivors.doors = slices.Delete(slices.Clone(d.doors), i%len(d.nodes), i%len(d.nodes)+1)
							writer = connect(t, survivors.uri("root", "admin"))
						}
						// A transaction that begins before the failover can fail, on MongoDB too, and few frameworks retry it.
						err := retryPausedPool(func() error {
							_, err := writer.Database("failover").Collection("c").InsertOne(t.Context(), bson.D{})
							return err
						})
						if err != nil {
							t.Errorf("a retryable write after the kill: %v", err)
						}
					}, check(t, filepath.Join(dir, name)))
					if !killed {
						t.Error("the check had no node killed")
					}
				})
			}
		})
	}
}
