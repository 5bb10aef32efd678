package drivers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/x/mongo/driver"
)

// replicaSet is the name of the replica set, for MongoDB and for idb.
const replicaSet = "rs"

// startMongod starts MongoDB's server as a replica set of one member, and returns its address.
func startMongod(t *testing.T, flags ...string) string {
	t.Helper()
	addr, dir := freePorts(t, 1)[0], t.TempDir()
	host, port, _ := net.SplitHostPort(addr)
	cmd := exec.Command(os.Getenv("IDB_TEST_MONGOD"), append(flags,
		"--bind_ip", host, "--port", port, "--nounixsocket", "--dbpath", dir, "--logpath", filepath.Join(dir, "log"),
		"--replSet", replicaSet, "--setParameter", "ttlMonitorSleepSecs=1")...)
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatalf("%v (MONGOD names MongoDB's server)", err)
	}
	t.Cleanup((&node{cmd: cmd}).kill)
	c := connect(t, "mongodb://"+addr+"/?directConnection=true&serverSelectionTimeoutMS=120000")
	command(t, c.Database("admin"), fmt.Sprintf(`{"replSetInitiate": {"_id": %q, "members": [{"_id": 0, "host": %q}]}}`, replicaSet, addr))
	primary(t, c)
	return addr
}

func connect(t *testing.T, uri string) *mongo.Client {
	t.Helper()
	c, err := mongo.Connect(options.Client().ApplyURI(uri))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Disconnect(context.Background()) })
	return c
}

// command runs a command that is given as JSON.
func command(t *testing.T, db *mongo.Database, text string) {
	t.Helper()
	var cmd bson.D
	if err := bson.UnmarshalExtJSON([]byte(text), false, &cmd); err != nil {
		t.Fatal(err)
	}
	if err := db.RunCommand(t.Context(), cmd).Err(); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
}

// primary waits until a node accepts writes, and returns its address. A mongos returns none.
func primary(t *testing.T, c *mongo.Client) string {
	t.Helper()
	for end := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		var hello struct {
			Writable bool   `bson:"isWritablePrimary"`
			Me       string `bson:"me"`
		}
		err := c.Database("admin").RunCommand(t.Context(), bson.D{{Key: "hello", Value: 1}}).Decode(&hello)
		if hello.Writable {
			return hello.Me
		}
		if time.Now().After(end) {
			t.Fatalf("no node accepts writes: %v", err)
		}
	}
}

// retryPausedPool repeats a write that found its server's connection pool paused, and so sent nothing. The
// specification of retryable writes requires this retry. The Go driver (2.9.0) omits it, because it wraps the error
// before testing its type. That happens if it notices a dead server between selecting it and taking a connection.
func retryPausedPool(write func() error) error {
	err := write()
	var paused driver.RetryablePoolError
	if errors.As(err, &paused) && paused.Retryable() {
		return write()
	}
	return err
}
