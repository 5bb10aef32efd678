//go:build linux

package main

import (
	"bufio"
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/cmd/internal/delay"
)

var (
	linkPartition = flag.Duration("link-partition", 10*time.Minute, "how long BenchmarkLinkLag cuts the link")
	linkSteady    = flag.Duration("link-steady", 30*time.Second, "how long BenchmarkLinkLag measures the lag")
	linkRate      = flag.Int("link-rate", 500, "writes per second in BenchmarkLinkLag")
)

// devProcess is a one-node cluster in a process of its own.
type devProcess struct {
	*client.DB
	cmd             *exec.Cmd
	addr, url, http string
	dir             string
}

func startDevProcess(t testing.TB, flags ...string) *devProcess {
	t.Helper()
	if testing.Short() {
		t.Skip("starts clusters")
	}
	p := &devProcess{dir: t.TempDir()}
	p.cmd = program(t, cmp.Or(os.Getenv("IDB_TEST_BINARY"), os.Args[0]), append([]string{"dev", "--shards=3", "--port", "0", "--data", p.dir}, flags...)...)
	pipe, err := p.cmd.StderrPipe()
	if err == nil {
		err = p.cmd.Start()
	}
	must(t, err)
	log := bufio.NewReader(pipe)
	p.url = strings.Trim(strings.SplitN(lineWith(t, log, "export IDB_ADDR"), "=", 2)[1], "'\n")
	p.addr = regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(p.url)
	p.http = strings.Fields(lineWith(t, log, "the dashboard"))[0]
	p.DB, err = client.Dial(t.Context(), p.url)
	must(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// says runs a command at the cluster, and checks its exit code and output.
func (p *devProcess) says(t testing.TB, code int, pattern string, args ...string) {
	t.Helper()
	cmd := idb(t, append(args, "--addr", p.url)...)
	out, _ := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !regexp.MustCompile(pattern).Match(out) {
		t.Errorf("idb %s: exit code %d, want %d and %q:\n%s", strings.Join(args, " "), cmd.ProcessState.ExitCode(), code, pattern, out)
	}
}

// serves sends an HTTP request, and checks the response's status and body.
func (p *devProcess) serves(t *testing.T, method, path, body, pattern string) string {
	t.Helper()
	req, err := http.NewRequest(method, p.http+path, strings.NewReader(body))
	must(t, err)
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	must(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	must(t, err)
	match := regexp.MustCompile(pattern).FindStringSubmatch(fmt.Sprintf("%d %s", resp.StatusCode, text))
	if match == nil {
		t.Fatalf("%s %s: want %q, got %d %.2000s", method, path, pattern, resp.StatusCode, text)
	}
	return match[len(match)-1]
}

// proxy returns an address at which the cluster is a round trip away.
func (p *devProcess) proxy(t testing.TB, roundTrip time.Duration) *delay.Proxy {
	proxy, err := delay.Listen("127.0.0.1:0", p.addr, roundTrip/2, roundTrip/2)
	must(t, err)
	t.Cleanup(proxy.Close)
	return proxy
}

func eventually(t testing.TB, what string, limit time.Duration, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(limit); !ok(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// releasedServer responds as a release without links does.
func releasedServer(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server := wire.NewServer(wire.ServerOptions{
		Hello: func(*wire.ConnInfo, *api.Hello) (api.HelloReply, *api.Error) {
			return api.HelloReply{Server: "idb e818b4ba"}, nil
		},
		Handler: wire.HandlerFunc(func(_ context.Context, req *wire.Request, resp *wire.Responder) {
			_ = resp.Fail(api.Refuse(api.CodeUnsupported, "request: kind %d is not known to this server (is it older than the client?)", req.Kind))
		}),
	})
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	return listener.Addr().String()
}

func TestLinkErrorsNameTheirCause(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	source, target := startDevProcess(t, "--secure"), startDevProcess(t, "--secure")
	read := func(p *devProcess, file string) string {
		b, err := os.ReadFile(filepath.Join(p.dir, file))
		must(t, err)
		return strings.TrimSpace(string(b))
	}
	proxy := source.proxy(t, 0)
	addrs, ca := []string{source.addr}, read(source, "certs/ca.pem")
	for want, from := range map[string]client.LinkSource{
		"certificate is signed by an unknown": {Addresses: addrs, TLS: true, CA: read(target, "certs/ca.pem")},
		"password of user admin":              {Addresses: addrs, TLS: true, CA: ca, User: "admin", Password: "a wrong password"},
		"user and password":                   {Addresses: addrs, TLS: true, CA: ca},
		"TLS":                                 {Addresses: addrs},
		`version "idb e818b4ba"`:              {Addresses: []string{releasedServer(t)}},
	} {
		err := target.CreateLink(ctx, "l", client.LinkSpec{Source: from, All: true})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "a wrong password") {
			t.Errorf("want an error with %q, got %v", want, err)
		}
	}

	// A failed attempt leaves the link and its user, and a repeated one replaces the user.
	create := []string{"link", "create", "l", "--source", source.url, "--source-addr"}
	users := func() (names []string) {
		all, _, err := source.Users(ctx)
		must(t, err)
		for _, u := range all {
			names = append(names, u.Name)
		}
		return names
	}
	target.says(t, 0, "created link l", append(create, proxy.Addr())...)
	first := users()
	proxy.Close()
	target.says(t, 5, "address "+proxy.Addr()+".*refused", append(create, proxy.Addr())...)
	if len(first) != 2 || !slices.Equal(users(), first) {
		t.Errorf("the source had the users %v, and has %v", first, users())
	}
	failsWith := func(text string) {
		t.Helper()
		if t.Failed() {
			t.FailNow()
		}
		eventually(t, text+" in the status", time.Minute, func() bool {
			link, err := target.Link(ctx, "l")
			return err == nil && strings.Contains(link.Error, text)
		})
		target.says(t, 0, "(?s)link +l, failing.*ERROR .*"+text, "link", "status")
	}
	failsWith("address " + proxy.Addr())
	target.says(t, 0, "created link l", append(create, source.addr)...)
	second := users()
	if len(second) != 2 || second[1] == first[1] {
		t.Fatalf("the source had the users %v, and has %v", first, second)
	}
	must(t, source.SetPassword(ctx, second[1], "another password"))
	failsWith("password")
	target.says(t, 1, "warning: link l is failing", "doctor")
	target.says(t, 0, "^$", "link", "drop", "l", "--source", source.url)
	if len(users()) != 1 {
		t.Errorf("the source still has the users %v", users())
	}
}

func TestLinkWithClientCertificates(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	primary, standby := startDevProcess(t, "--secure"), startDevProcess(t, "--secure")
	issue := func(p *devProcess, side string) []string {
		must(t, p.SetRole(ctx, client.Role{Name: "replica", Grants: []client.Grant{{Rights: api.RightReplicate, On: "*"}}}))
		must(t, p.CreateUser(ctx, "replica", "a password that no link knows", "replica"))
		dir := filepath.Join(p.dir, "certs")
		if out, err := idb(t, "cert", "client", "replica", "--dir", dir).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return []string{"--" + side + "-cert", filepath.Join(dir, "replica.pem"), "--" + side + "-key", filepath.Join(dir, "replica.key")}
	}
	forPrimary, forStandby := issue(primary, "target"), issue(standby, "source")
	create := []string{"link", "create", "dr", "--source", primary.url, "--standby", "--wait", "1m"}
	standby.says(t, 2, "need each other", slices.Concat(create, forPrimary[:2])...)
	standby.says(t, 2, "does not match", slices.Concat(create, forPrimary[:3], forStandby[3:])...)
	standby.says(t, 2, "needs --two-way", slices.Concat(create, forStandby)...)
	primary.says(t, 0, "", "put", "items", "a", "{}")
	standby.says(t, 0, "created link dr", slices.Concat(create, forPrimary)...)
	standby.says(t, 0, `"_id":"a"`, "get", "items", "a")

	standby.says(t, 0, "now the primary", slices.Concat([]string{"link", "switchover", "dr", "--source", primary.url}, forStandby)...)
	standby.says(t, 0, "", "put", "items", "b", "{}")
	_, err := primary.AwaitLink(ctx, standby.DB, "dr")
	must(t, err)
	primary.says(t, 0, `"_id":"b"`, "get", "items", "b")
	for _, p := range []*devProcess{primary, standby} {
		if users, _, err := p.Users(ctx); err != nil || len(users) != 2 {
			t.Errorf("a link has got a user of its own: %v, %v", users, err)
		}
	}

	standby.says(t, 0, "", "cert", "revoke", forStandby[1])
	eventually(t, "the link to fail", time.Minute, func() bool {
		link, err := primary.Link(ctx, "dr")
		return err == nil && link.State == api.LinkFailing
	})
}

func TestStandbyFollowsUsers(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	primary, standby := startDevProcess(t, "--secure"), startDevProcess(t, "--secure")
	must(t, primary.CreateUser(ctx, "ada", "the password of ada", "admin"))
	must(t, primary.CreateUser(ctx, "bob", "the password of bob"))
	create := []string{"link", "create", "dr", "--source", primary.url, "--wait", "1m", "--users"}
	standby.says(t, 2, "needs --standby", create...)
	standby.says(t, 0, "log in to it as to the source", append(create, "--standby")...)

	trust := client.WithTLS(certs.Files{CA: filepath.Join(standby.dir, "certs/ca.pem")})
	db, err := client.Dial(ctx, standby.addr, trust, client.WithUser("ada", "the password of ada"))
	must(t, err)
	defer db.Close()
	if err := db.DropUser(ctx, "bob"); err == nil || !strings.Contains(err.Error(), "standby") {
		t.Errorf("a standby drops a user of its primary: %v", err)
	}
	must(t, primary.DropUser(ctx, "bob"))
	_, err = db.AwaitLink(ctx, primary.DB, "dr")
	must(t, err)
	if users, _, err := db.Users(ctx); err != nil || len(users) != 2 || users[0].Name != "ada" || users[1].Name != "admin" {
		t.Errorf("the standby has the users %v, %v", users, err)
	}
}

func TestSwitchoverComparesFirst(t *testing.T) {
	t.Parallel()
	primary, standby := startDevProcess(t), startDevProcess(t)
	primary.says(t, 0, "", "put", "items", "a", "{}")
	standby.says(t, 0, "", "put", "items", "own", "{}")
	standby.says(t, 0, "", "link", "create", "dr", "--source", primary.url, "--standby")
	switchover := []string{"link", "switchover", "dr", "--source", primary.url}
	standby.says(t, 5, "other documents than its primary", switchover...)
	primary.says(t, 0, "", "put", "items", "b", "{}")
	standby.says(t, 0, "now the primary", append(switchover, "--ignore-warnings")...)
	standby.says(t, 0, "", "put", "items", "c", "{}")
	standby.says(t, 0, "now the primary", switchover...) // as after an interruption
}

func TestLinkOperations(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	eu, us := startDevProcess(t), startDevProcess(t)
	for _, id := range []string{"changed", "deleted", "same"} {
		_, err := eu.Collection("c").Put(ctx, id, client.D{"n": 1})
		must(t, err)
	}
	toEU, toUS := eu.proxy(t, 40*time.Millisecond).Addr(), us.proxy(t, 40*time.Millisecond).Addr()
	us.serves(t, "PUT", "v1/links/l", `{"addresses":["`+toEU+`"],"all":true,"maxAbsenceSeconds":4,"sourceName":"eu","targetName":"us"}`, `^200 .*"sourceName":"eu"`)
	us.says(t, 0, "^compared 3 documents: 0 differences\n$", "link", "verify", "l")

	// A one-way link does not take the target's writes back.
	us.says(t, 0, "", "put", "c", "changed", `{"n":2}`)
	us.says(t, 0, "", "delete", "c", "deleted")
	us.says(t, 0, "", "put", "other", "added", `{}`)
	us.says(t, 1, `^compared 4 documents: 3 differences\n.*"changed","kind":"different"}\n.*"deleted","kind":"missing"}\n.*"added","kind":"extra"}\n$`, "link", "verify", "l")
	us.serves(t, "GET", "v1/links/l/differences", "", `^200 {"compared":3,.*"id":"deleted","kind":"missing"}],"cursor"`)

	eu.says(t, 0, "parked 1 change", "link", "create", "l", "--source", us.url, "--source-addr", toUS, "--max-absence", "4s", "--wait", "1m")
	eu.says(t, 0, `"id":"deleted".*before this link existed`, "link", "parked", "l")
	eu.says(t, 0, "^$", "link", "parked", "l", "--retry")
	writing, stop := context.WithCancel(ctx)
	var writers sync.WaitGroup
	for i, p := range []*devProcess{eu, us} {
		writers.Go(func() {
			for n, tick := 0, time.Tick(10*time.Millisecond); writing.Err() == nil; n++ {
				<-tick
				_, _ = p.Collection("c").Put(ctx, fmt.Sprint("new", i, n), client.D{"n": n})
				_, _ = p.Collection("c").Delete(ctx, fmt.Sprint("new", 1-i, n-20))
				_, _ = p.Collection("c").Put(ctx, "hot", client.D{fmt.Sprint("n", i): n})
			}
		})
	}
	us.says(t, 0, ": 0 differences", "link", "verify", "l")
	eu.says(t, 0, ": 0 differences", "link", "verify", "l")
	stop()
	writers.Wait()

	us.serves(t, "POST", "v1/links/l/pause", "{}", `^200 .*"state":"paused"`)
	eu.says(t, 0, "", "put", "posts", "p", `{"title":"a"}`)
	us.says(t, 0, "", "put", "posts", "p", `{"title":"b"}`)
	us.serves(t, "POST", "v1/links/l/resume", "{}", `^200 `)
	_, err := us.AwaitLink(ctx, eu.DB, "l")
	must(t, err)
	us.serves(t, "GET", "metrics", "", `idb_link_lag_seconds{[^}]*link="l"`)
	id := us.serves(t, "GET", "v1/conflicts?collection=posts", "", `^200 {"conflicts":\[{"id":"([^"]+)"`)
	us.serves(t, "GET", "v1/conflicts/"+id, "", `^200 .*"path":\["title"\].*{"cluster":"eu","time":"\d+","value":"a"}`)
	us.says(t, 0, `(?m)^(winner|loser) +us at .*: "b"$`, "conflict", "show", id)
	us.serves(t, "POST", "v1/conflicts/"+id+"/resolve", `{"keep":"eu"}`, `^204 `)
	us.says(t, 0, `"title":"a"`, "get", "posts", "p")

	eu.says(t, 0, "", "link", "drop", "l")
	us.says(t, 0, "", "schema", "set", "posts", `{"required":["title"]}`)
	eu.says(t, 0, "", "put", "posts", "untitled", `{"n":1}`)
	_, err = us.AwaitLink(ctx, eu.DB, "l")
	must(t, err)
	us.serves(t, "GET", "v1/links/l/parked", "", `^200 .*"id":"untitled","document":{"n":1},"reason":".*title`)
	us.says(t, 9, `"id":"untitled"`, "link", "parked", "l", "--retry")
	us.says(t, 0, "", "schema", "set", "posts", `{"type":"object"}`)
	us.says(t, 0, "^$", "link", "parked", "l", "--retry")
	us.says(t, 0, `"n":1`, "get", "posts", "untitled")
}

func TestVerifyLinked(t *testing.T) {
	t.Parallel()
	eu, us := startDevProcess(t), startDevProcess(t)
	eu.says(t, 0, "linked", "verify", "--linked", us.url, "--duration", "2s", "--clients", "4")
	for _, p := range []*devProcess{eu, us} {
		if status, err := p.Links(t.Context()); err != nil || len(status.Links) > 0 {
			t.Errorf("links are left: %+v, %v", status, err)
		}
	}
}

// BenchmarkLinkLag measures the lag at a reader of the target, and the recovery from a partition.
func BenchmarkLinkLag(b *testing.B) {
	const roundTrip, writers, maxResidentMiB = 100 * time.Millisecond, 25, 1024
	ctx, cancel := context.WithCancel(b.Context())
	var background sync.WaitGroup
	source, target := startDevProcess(b, "--secure"), startDevProcess(b, "--secure")
	defer background.Wait()
	defer cancel()
	proxy := source.proxy(b, roundTrip)
	_, err := source.CreateCollection(ctx, "c", client.CollectionOptions{})
	must(b, err)
	must(b, target.LinkFrom(ctx, source.DB, "l", client.LinkSpec{All: true, Source: client.LinkSource{Addresses: []string{proxy.Addr()}}}))
	_, err = target.AwaitLink(ctx, source.DB, "l")
	must(b, err)
	feed, err := target.Collection("c").Watch(ctx, client.OnlyIDs())
	must(b, err)

	// An ID has the time before the write was sent, so the lag includes its commit.
	var written, arrived atomic.Int64
	var mu sync.Mutex
	var lags []time.Duration
	begun := time.Now()
	background.Go(func() {
		for event, err := range feed.All(ctx) {
			if err != nil {
				if ctx.Err() == nil {
					b.Error(err)
				}
				return
			}
			if event.Document != nil {
				sent, _ := strconv.ParseInt(strings.Split(event.Document.ID, "-")[0], 10, 64)
				arrived.Add(1)
				mu.Lock()
				lags = append(lags, time.Since(begun)-time.Duration(sent))
				mu.Unlock()
			}
		}
	})
	for w := range writers {
		background.Go(func() {
			for n := w; ctx.Err() == nil; n += writers {
				time.Sleep(time.Until(begun.Add(time.Duration(n) * time.Second / time.Duration(*linkRate))))
				id := fmt.Sprintf("%d-%d", time.Since(begun), w)
				if _, err := source.Collection("c").Put(ctx, id, client.D{"n": n, "text": strings.Repeat(id, 10)}); err == nil {
					written.Add(1)
				} else if ctx.Err() == nil {
					b.Error(err)
				}
			}
		})
	}
	time.Sleep(*linkSteady)
	mu.Lock()
	steady := slices.Sorted(slices.Values(lags))
	mu.Unlock()
	if len(steady) == 0 {
		b.Fatal("nothing has arrived")
	}
	p99, rate := steady[len(steady)*99/100], float64(written.Load())/linkSteady.Seconds()
	b.Logf("%.0f writes/s: lag p50 %v, p99 %v, max %v", rate, steady[len(steady)/2], p99, steady[len(steady)-1])
	if p99 >= roundTrip+500*time.Millisecond || rate < 0.95*float64(*linkRate) {
		b.Errorf("want %d writes/s, and a p99 below one round trip plus 500 ms", *linkRate)
	}

	proxy.Cut()
	time.Sleep(*linkPartition)
	backlog, healed := written.Load()-arrived.Load(), time.Now()
	proxy.Heal()
	eventually(b, "the link to catch up", 2**linkPartition+time.Minute, func() bool { return written.Load()-arrived.Load() < int64(*linkRate)/2 })
	took := time.Since(healed)
	b.Logf("a backlog of %d writes from %v was gone after %v: %.1f times as fast", backlog, *linkPartition, took, linkPartition.Seconds()/took.Seconds())
	if took > *linkPartition/2 {
		b.Error("want at least twice as fast")
	}
	cancel()
	background.Wait()
	target.says(b, 0, ": 0 differences\n$", "link", "verify", "l", "--timeout", "1m")
	for name, p := range map[string]*devProcess{"source": source, "target": target} {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
		must(b, err)
		kib, _ := strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s+(\d+)`).FindSubmatch(status)[1]))
		if b.Logf("%s: peak RSS %d MiB", name, kib>>10); kib>>10 > maxResidentMiB {
			b.Errorf("want at most %d MiB", maxResidentMiB)
		}
	}
}
