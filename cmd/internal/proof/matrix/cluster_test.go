package matrix

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/xdg-go/scram"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/cmd/internal/cli"
	"github.com/impossibledb/idb/cmd/internal/proof/sim"
	"github.com/impossibledb/idb/cmd/internal/transfer"
)

const password = "a password for the matrix"

var partitions = flag.Int("partitions", 3, "partitions of each cluster")

// Exit codes of idb.
const (
	exitRejected   = 3
	exitLimit      = 6
	exitIncomplete = 9
)

// cluster is one simulated node with two shard groups.
type cluster struct {
	w    *world
	sim  *sim.Cluster
	name string
	dial func(context.Context, string) (net.Conn, error)
	db   *client.DB
	user string // empty: the cluster has no users
}

func (w *world) newCluster() *cluster { return w.newClusterWithClock(0) }

// newClusterWithClock returns a cluster whose wall clock is off from its start on.
func (w *world) newClusterWithClock(offset time.Duration) *cluster {
	name := []string{"eu", "us"}[len(w.clusters)]
	c := &cluster{w: w, name: name, dial: w.net.Join("client-" + name).Dial}
	c.sim = sim.NewCluster(sim.ClusterOptions{Nodes: 1, Shards: 2, Partitions: *partitions, Net: w.net, Prefix: name + "-", Features: testFeatures})
	w.clusters = append(w.clusters, c)
	c.sim.Node(name + "-n1").Jump(offset)
	w.check(c.sim.Form(w.ctx))

	opts := []client.Option{client.WithDialer(c.dial)}
	if w.needsUsers() {
		w.check(os.WriteFile(w.dir+"/password", []byte(password), 0o600))
		c.createUser("admin", "admin")
		c.user = "admin"
		c.createUser("ada", "reader", "writer")
		opts = append(opts, client.WithUser(c.user, password))
	}
	var err error
	c.db, err = client.Dial(w.ctx, c.addr(), opts...)
	w.check(err)
	return c
}

// cheapCredentials have the fewest iterations that a cluster accepts, because every command logs in.
var cheapCredentials = sync.OnceValues(func() (api.Credentials, error) {
	factors := scram.KeyFactors{Salt: "salt of the matrix", Iters: 4096}
	user, err := scram.SHA256.NewClient("any", password, "")
	if err != nil {
		return api.Credentials{}, err
	}
	keys, err := user.GetStoredCredentialsWithError(factors)
	return api.Credentials{Salt: []byte(factors.Salt), Iterations: uint32(factors.Iters), StoredKey: keys.StoredKey, ServerKey: keys.ServerKey}, err
})

func (c *cluster) createUser(name string, roles ...string) {
	w := c.w
	socket, err := c.dial(w.ctx, c.addr())
	w.check(err)
	conn := wire.NewConn(socket, wire.ConnOptions{})
	defer conn.Close()
	hello, err := conn.Handshake(w.ctx, api.Hello{Client: "matrix"})
	w.check(err)
	if c.user != "" {
		w.check(login.Do(w.ctx, conn, c.user, password))
	}
	req := api.AccessRequest{Change: api.AccessCreateUser, User: api.User{Name: name, Roles: roles}, RequestID: api.RequestID{Time: hello.Now}}
	copy(req.RequestID.Random[:], name)
	req.Credentials, err = cheapCredentials()
	w.check(err)
	w.check(conn.Do(w.ctx, api.KindAccess, &req, new(api.AccessReply)))
}

func (c *cluster) close() {
	if c.db != nil {
		_ = c.db.Close()
	}
	c.sim.Close()
}

func (c *cluster) addr() string { return c.sim.Addrs()[0] }

func (c *cluster) mongoURL(database string) string {
	host := c.name + "-n1:7403/" + database
	if c.user != "" {
		return "mongodb://admin:" + strings.ReplaceAll(password, " ", "%20") + "@" + host + "?authSource=admin"
	}
	return "mongodb://" + host
}

// result is what a command has done.
type result struct {
	code           int
	output, errors string
}

func (r result) text() string { return strings.TrimSpace(r.output + r.errors) }

func resultOf(output string, err error) result {
	if err != nil {
		return result{code: exitRejected, errors: err.Error()}
	}
	return result{output: output}
}

var word = regexp.MustCompile(`'[^']*'|\S+`)

// run runs a command of sample.Step.
func (c *cluster) run(user, database, collection, command, input string) result {
	args := word.FindAllString(command, -1)
	for i := range args {
		args[i] = strings.Trim(args[i], "'")
	}
	switch {
	case args[0] == "mongo":
		return resultOf(c.mongo(database, args[1]))
	case args[0] == "policy" && strings.HasPrefix(args[2], "{"):
		return resultOf("", c.setPolicy(collection, args[1], args[2]))
	case args[0] == "fill":
		return resultOf("", c.put(collection, args[1], args[2]))
	case args[0] == "clone":
		_, err := c.db.CloneCollection(c.w.ctx, args[1], args[2])
		return resultOf("", err)
	case args[0] == "write":
		c.w.check(os.MkdirAll(filepath.Dir(args[1]), 0o700))
		return resultOf("", os.WriteFile(args[1], []byte(input), 0o600))
	case args[0] == "read":
		return resultOf(readAll(args[1]))
	}
	environ := []string{"IDB_ADDR=" + c.addr()}
	if user != "" {
		environ = append(environ, "IDB_USER="+user, "IDB_PASSWORD_FILE="+c.w.dir+"/password")
	}
	var output, errors bytes.Buffer
	process := cli.Process{Args: args, Environ: environ, In: strings.NewReader(input), Out: &output, Err: &errors, Dial: c.dial}
	code := cli.Main(c.w.ctx, process)
	return result{code, output.String(), errors.String()}
}

// must runs a command of idb that is no part of the operation, and returns its output.
func (c *cluster) must(command string) string {
	r := c.run(c.user, "", "", command, "")
	if r.code != 0 {
		c.w.stop(failed, "%s: exit code %d: %s", command, r.code, r.text())
	}
	return r.output
}

func (c *cluster) connectMongo() *mongo.Client {
	driver, err := mongo.Connect(options.Client().ApplyURI(c.mongoURL("")).SetDialer(transfer.DriverDialer(c.dial)))
	c.w.check(err)
	return driver
}

func (c *cluster) mongo(database, text string) (string, error) {
	var command bson.D
	c.w.check(bson.UnmarshalExtJSON([]byte(text), false, &command))
	driver := c.connectMongo()
	defer driver.Disconnect(c.w.ctx)
	reply, err := driver.Database(database).RunCommand(c.w.ctx, command).Raw()
	return reply.String(), err
}

// put is the command put without the cost of parsing it and connecting.
func (c *cluster) put(collection, id, text string) error {
	body, err := doc.FromJSON([]byte(text))
	c.w.check(err)
	_, err = c.db.Collection(collection).Put(c.w.ctx, id, body)
	return err
}

func (c *cluster) setPolicy(collection, kind, text string) error {
	body, err := doc.FromJSON([]byte(text))
	c.w.check(err)
	_, err = c.db.Collection(collection).SetPolicy(c.w.ctx, api.PolicyChange{Kind: kind, Body: body})
	return err
}

func readAll(dir string) (all string, err error) {
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := os.ReadFile(path)
		all += string(text)
		return err
	})
	return all, err
}

// document is a document without the fields that the cluster maintains.
type document map[string]any

func (d document) String() string {
	text, _ := json.Marshal(map[string]any(d))
	return string(text)
}

// find returns the documents that match a filter, in the collection's natural order.
func (c *cluster) find(collection, filter string) (all []document) {
	ignored := []string{"_version", "_createdAt", "_updatedAt"}
	for _, s := range c.w.samples {
		ignored = append(ignored, s.Derived...)
	}
	parsed, err := doc.FromJSON([]byte(filter))
	c.w.check(err)
	for found, err := range c.db.Collection(collection).Find(c.w.ctx, parsed) {
		c.w.check(err)
		var d document
		c.w.check(json.Unmarshal(found.JSON(), &d))
		for _, name := range ignored {
			delete(d, name)
		}
		all = append(all, d)
	}
	return all
}

// collections returns the descriptors of the users' collections.
func (c *cluster) collections() (all []api.Descriptor) {
	descriptors, err := c.db.Describe(c.w.ctx, api.DescribeRequest{Indexes: true, Policies: true})
	c.w.check(err)
	for _, d := range descriptors {
		if d.View == nil && !strings.HasPrefix(d.Collection.Name, "system.") {
			all = append(all, d)
		}
	}
	return all
}

// withoutProgress prints a policy without what a job changes when it has checked a reference.
func withoutProgress(p api.Policy) string {
	if p.Kind != api.PolicyReferences {
		return fmt.Sprint(p)
	}
	references, err := reference.Decode(p.Body)
	for i := range references {
		references[i].State = ""
	}
	return fmt.Sprint(references, err)
}

// state prints the definitions and documents that a rejected command must leave as they are.
func (c *cluster) state() string {
	var text strings.Builder
	for _, d := range c.collections() {
		fmt.Fprintln(&text, d.Collection.Name, d.Collection.Options, d.Collection.Audited)
		for _, p := range d.Policies {
			fmt.Fprintln(&text, withoutProgress(p))
		}
		for _, x := range d.Indexes {
			fmt.Fprintln(&text, x.Spec)
		}
		if d.Policy(api.PolicyMaterialized) == nil { // its job may be running
			fmt.Fprintln(&text, c.find(d.Collection.Name, "{}"))
		}
	}
	return text.String()
}
