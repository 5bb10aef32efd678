package cli

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/urfave/cli/v2"
	"gopkg.in/yaml.v3"

	"github.com/impossibledb/idb/cmd/internal/assist"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/cmd/internal/otlp"
	"github.com/impossibledb/idb/router/protocol/httpapi"
)

// nodeSettings is what `idb node` needs to know.
type nodeSettings struct {
	node.Config
	logLevel hclog.Level
	logJSON  bool
}

// setting is one thing that can be set for a node, in three ways: the key in
// the file, the flag --key, the variable IDB_KEY.
type setting struct {
	key   string
	arg   string // what the value is, for help
	def   string // default, for help
	usage string
	set   func(s *nodeSettings, value string) error
}

// nodeSettingsTable is the one list of settings; flags, variables, file keys,
// help and docs/configuration.md follow it.
var nodeSettingsTable = []setting{
	{"id", "NAME", "", "permanent node name: 1 to 32 characters from a-z, 0-9 and -", text(func(s *nodeSettings) *string { return &s.ID })},
	{"data", "DIR", "", "data directory; only one process can use it at a time", text(func(s *nodeSettings) *string { return &s.DataDir })},
	{"client-addr", "HOST:PORT", node.DefaultClientAddr, "listen address for clients", text(func(s *nodeSettings) *string { return &s.ClientAddr })},
	{"peer-addr", "HOST:PORT", node.DefaultPeerAddr, "listen address for other nodes", text(func(s *nodeSettings) *string { return &s.PeerAddr })},
	{"http-addr", "HOST:PORT", node.DefaultHTTPAddr, "listen address for the HTTP API, dashboard and metrics", text(func(s *nodeSettings) *string { return &s.HTTPAddr })},
	{"http-origins", "ORIGIN,...", "", "web origins that may call the HTTP API (CORS), or *", setHTTPOrigins},
	{"mongo-addr", "HOST:PORT", "", "listen address for MongoDB clients; disabled if empty", text(func(s *nodeSettings) *string { return &s.MongoAddr })},
	{"mongo-replica-set", "NAME", "", "appear to MongoDB clients as this replica set, not as mongos", text(func(s *nodeSettings) *string { return &s.MongoReplicaSet })},
	{"mongo-scram-sha1", "SWITCH", "off", "on or off: allow SCRAM-SHA-1 for older MongoDB drivers", setMongoSCRAMSHA1},
	{"advertise-client-addr", "HOST:PORT", "client-addr", "address advertised to clients", text(func(s *nodeSettings) *string { return &s.AdvertiseClientAddr })},
	{"advertise-peer-addr", "HOST:PORT", "peer-addr", "address advertised to other nodes", text(func(s *nodeSettings) *string { return &s.AdvertisePeerAddr })},
	{"advertise-http-addr", "HOST:PORT", "http-addr", "HTTP address shown in the cluster status", text(func(s *nodeSettings) *string { return &s.AdvertiseHTTPAddr })},
	{"advertise-mongo-addr", "HOST:PORT", "mongo-addr", "address advertised to clients of mongo-replica-set", text(func(s *nodeSettings) *string { return &s.AdvertiseMongoAddr })},
	{"peers", "NAME=HOST:PORT,...", "", "peer addresses of all nodes, if all of them have changed", setPeers},
	{"join", "HOST:PORT,...", "", "client addresses of the cluster that a new node joins", text(func(s *nodeSettings) *string { return &s.Join })},
	{"tls", "MODE", "require if tls-cert is set", "off, accept (TLS or plaintext) or require", text(func(s *nodeSettings) *string { return (*string)(&s.TLS.Mode) })},
	{"tls-ca", "FILE", "", "CA certificate of the cluster (idb cert authority)", text(func(s *nodeSettings) *string { return &s.TLS.CA })},
	{"tls-cert", "FILE", "", "this node's certificate (idb cert node)", text(func(s *nodeSettings) *string { return &s.TLS.Cert })},
	{"tls-key", "FILE", "", "private key for tls-cert", text(func(s *nodeSettings) *string { return &s.TLS.Key })},
	{"tls-clients", "POLICY", "anybody", "anybody, or certified to require a client certificate", text(func(s *nodeSettings) *string { return (*string)(&s.TLS.Clients) })},
	{"tls-min-version", "VERSION", "1.3", "oldest TLS version accepted: 1.3, or 1.2 for older drivers", text(func(s *nodeSettings) *string { return &s.TLS.MinVersion })},
	{"rebuild-rate", "SIZE", "64MiB", "rate limit for rebuilding replicas, in bytes per second", size(func(s *nodeSettings, n int64) { s.RebuildRate = n })},
	{"encryption-key-file", "FILE", "", "master key that encrypts the data directory", text(func(s *nodeSettings) *string { return &s.MasterKey.File })},
	{"encryption-key-command", "COMMAND", "", "program that wraps data keys with a master key in a KMS", text(func(s *nodeSettings) *string { return &s.MasterKey.Command })},
	{"backup-key-file", "FILE", "", "encryption key for scheduled backups (idb backup schedule)", text(func(s *nodeSettings) *string { return &s.BackupKeyFile })},
	{"region", "NAME", "", "region label; replicas are spread across regions", text(func(s *nodeSettings) *string { return &s.Region })},
	{"zone", "NAME", "", "zone label; replicas are spread across zones", text(func(s *nodeSettings) *string { return &s.Zone })},
	{"max-document", "SIZE", "16MiB", "maximum document size, 1KiB to 16MiB; must match on all nodes", size(func(s *nodeSettings, n int64) { s.MaxDocumentBytes = int(n) })},
	{"disk-reserve", "SIZE", "256MiB", "minimum free disk space; below it, writes are rejected", size(func(s *nodeSettings, n int64) { s.DiskReserveBytes = uint64(n) })},
	{"log-size", "SIZE", "512MiB", "Raft log size; followers that lag further get a snapshot", size(func(s *nodeSettings, n int64) { s.LogBytes = n })},
	{"state-cache", "SIZE", "64MiB", "size of the storage engine's block cache", size(func(s *nodeSettings, n int64) { s.StateCacheBytes = n })},
	{"read-cache", "SIZE", "1/64 of memory", "size of the document and column cache; 0 disables it", sizeOrNone(func(s *nodeSettings, n int64) { s.NewestBytes = n })},
	{"max-client-conns", "N", "4096", "maximum number of client connections", number(func(s *nodeSettings, n int) { s.MaxClientConns = n })},
	{"election-timeout", "DURATION", "500ms", "Raft election timeout, 50ms to 1m", duration(func(s *nodeSettings, d time.Duration) { s.ElectionTimeout = d })},
	{"slow-query", "DURATION", "1s", "slow query log threshold; 0s disables the log", setSlowQuery},
	{"trace-to", "URL", "", "OpenTelemetry collector for traces (OTLP over HTTP)", text(func(s *nodeSettings) *string { return &s.Traces.To })},
	{"trace-share", "RATIO", "0", "fraction of requests sampled for tracing, 0 to 1", setTraceShare},
	{"ask-url", "URL", "", "OpenAI-compatible endpoint for questions in the dashboard", setAskURL},
	{"ask-model", "NAME", "", "name of the model at ask-url", text(func(s *nodeSettings) *string { return &s.Model.Model })},
	{"ask-key-file", "FILE", "", "file with the API key for ask-url", setAskKeyFile},
	{"log-level", "LEVEL", "info", "trace, debug, info, warn or error", setLogLevel},
	{"log-format", "FORMAT", "text", "text or json", setLogFormat},
}

// notForDev are the settings that `idb dev` cannot take, and why.
var notForDev = map[string]string{
	"id":                    "idb dev names its nodes n1, n2 and n3",
	"client-addr":           devPorts,
	"peer-addr":             devPorts,
	"http-addr":             devPorts,
	"mongo-addr":            devPorts,
	"advertise-client-addr": devPorts,
	"advertise-peer-addr":   devPorts,
	"advertise-http-addr":   devPorts,
	"advertise-mongo-addr":  devPorts,
	"peers":                 devPorts,
	"join":                  "idb dev initializes its own cluster",
	"tls":                   devPlain,
	"tls-ca":                devPlain,
	"tls-cert":              devPlain,
	"tls-key":               devPlain,
	"tls-clients":           devPlain,
	"tls-min-version":       devPlain,
	"region":                devPlace,
	"zone":                  devPlace,
}

const (
	devPorts = "idb dev listens only on 127.0.0.1; use --port to choose the ports"
	devPlain = "idb dev listens only on 127.0.0.1; use --secure for TLS"
	devPlace = "all nodes of idb dev run in one process"
)

// settingsSource is where the values of one run come from.
type settingsSource struct {
	flags   map[string]string // given on the command line
	environ []string          // "NAME=value"
	file    string            // path, or "" for IDB_CONFIG, or none
	dev     bool              // for idb dev: without what notForDev has
}

// loadNodeSettings reads the three sources. A flag wins over a variable, a
// variable over the file. Every key must be known, in every source.
func loadNodeSettings(src settingsSource) (nodeSettings, error) {
	s := nodeSettings{logLevel: hclog.Info}
	if src.dev {
		s.logLevel = hclog.Error
	}
	vars, err := settingVariables(src.environ)
	if err != nil {
		return s, err
	}
	file := cmp.Or(src.file, vars["config"])
	fromFile := map[string]fileValue{}
	if file != "" {
		if fromFile, err = readSettingsFile(file); err != nil {
			return s, err
		}
	}
	for _, k := range nodeSettingsTable {
		value, where := "", ""
		if v, ok := fromFile[k.key]; ok {
			value, where = v.value, fmt.Sprintf("%s:%d: %s", file, v.line, k.key)
		}
		if v, ok := vars[k.key]; ok {
			value, where = v, variableName(k.key)
		}
		if v, ok := src.flags[k.key]; ok {
			value, where = v, "--"+k.key
		}
		if where == "" {
			continue
		}
		if why := notForDev[k.key]; src.dev && why != "" {
			if where == variableName(k.key) && slices.Contains(clientVariables, where) {
				continue // it is for clients, of another cluster perhaps
			}
			return s, exit.Usagef("%s is not supported by idb dev: %s", where, why)
		}
		if err := k.set(&s, value); err != nil {
			return s, exit.Usagef("%s: %w", where, err)
		}
		if k.key == "trace-to" {
			value = otlp.Redact(value) // idb debug bundle has the settings
		}
		if k.key == "encryption-key-command" {
			value, _, _ = strings.Cut(strings.TrimSpace(value), " ") // its arguments may be secret
		}
		s.Settings += fmt.Sprintf("%s: %s    # %s\n", k.key, value, where)
	}
	if src.dev {
		return s, nil
	}
	if s.ID == "" {
		return s, exit.Usagef("a node name is required (use --id NAME, for example --id n1)")
	}
	if s.DataDir == "" {
		return s, exit.Usagef("a data directory is required (use --data DIR)")
	}
	return s, nil
}

// variableName is the IDB_ variable of a setting.
func variableName(key string) string {
	return "IDB_" + strings.ToUpper(strings.ReplaceAll(key, "-", "_"))
}

// clientVariables are settings of a node that its clients read too.
var clientVariables = []string{"IDB_TLS_CA", "IDB_TLS_CERT", "IDB_TLS_KEY"}

// Variables that are known and are no settings of a node.
var otherVariables = []string{
	"IDB_ADDR", "IDB_TIMEOUT", "IDB_CONFIG", "IDB_USER", "IDB_PASSWORD_FILE", "IDB_TOKEN_FILE", "IDB_FROM_PASSWORD",
	"IDB_FROM_PASSWORD_FILE", "IDB_URL",
}

// What an orchestrator sets for services whose names start with "idb", and
// what tests set for themselves.
var foreignVariables = regexp.MustCompile(`^IDB(_[A-Z0-9_]+)?_(SERVICE_HOST|SERVICE_PORT(_[A-Z0-9_]+)?|PORT(_[0-9]+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)$|^IDB_TEST_`)

// settingVariables picks the IDB_ variables: setting key (or "config") → value.
func settingVariables(environ []string) (map[string]string, error) {
	known := map[string]string{"IDB_CONFIG": "config"}
	names := slices.Clone(otherVariables)
	for _, k := range nodeSettingsTable {
		known[variableName(k.key)] = k.key
		names = append(names, variableName(k.key))
	}
	out := map[string]string{}
	for _, e := range environ {
		name, value, _ := strings.Cut(e, "=")
		if !strings.HasPrefix(name, "IDB_") {
			continue
		}
		if key, ok := known[name]; ok {
			if value != "" { // an empty variable is an unset one
				out[key] = value
			}
			continue
		}
		if slices.Contains(otherVariables, name) || foreignVariables.MatchString(name) {
			continue
		}
		if best := display.Nearest(name, names); best != "" {
			return nil, exit.Usagef("environment: unknown setting %s, did you mean %s?", name, best)
		}
		return nil, exit.Usagef("environment: unknown setting %s (unset it; idb node --help lists the settings)", name)
	}
	return out, nil
}

// fileValue is a value in a settings file and its line.
type fileValue struct {
	value string
	line  int
}

// maxSettingsFile bounds a settings file, which is a page of text.
const maxSettingsFile = 1 << 20

// readSettingsFile reads a YAML file of one flat mapping, setting → scalar.
func readSettingsFile(path string) (map[string]fileValue, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, exit.Usagef("settings file %s cannot be read: %w", path, exit.Bare(err))
	}
	defer f.Close()
	raw, err := io.ReadAll(io.LimitReader(f, maxSettingsFile+1))
	if err != nil {
		return nil, exit.Usagef("settings file %s cannot be read: %w", path, exit.Bare(err))
	}
	if len(raw) > maxSettingsFile {
		return nil, exit.Usagef("settings file %s is larger than %d bytes: is it the right file?", path, maxSettingsFile)
	}
	return parseSettings(path, raw)
}

// parseSettings walks the YAML tree itself instead of decoding into a struct:
// so an unknown key is reported with its line and the nearest known one.
func parseSettings(path string, raw []byte) (map[string]fileValue, error) {
	out := map[string]fileValue{}
	var root yaml.Node
	dec := yaml.NewDecoder(bytes.NewReader(raw))
	switch err := dec.Decode(&root); {
	case errors.Is(err, io.EOF):
		return out, nil // empty, or comments only
	case err != nil:
		return nil, exit.Usagef("settings file %s is not valid YAML: %w", path, trimPrefix(err, "yaml: "))
	}
	if err := dec.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return nil, exit.Usagef("settings file %s contains more than one YAML document", path)
	}
	var keys []string
	for _, k := range nodeSettingsTable {
		keys = append(keys, k.key)
	}
	top := root.Content[0]
	if top.Kind == yaml.ScalarNode && top.Tag == "!!null" {
		return out, nil
	}
	if top.Kind != yaml.MappingNode {
		return nil, exit.Usagef("%s:%d: expected lines of the form setting: value", path, top.Line)
	}
	for i := 0; i+1 < len(top.Content); i += 2 {
		key, value := top.Content[i], top.Content[i+1]
		if !slices.Contains(keys, key.Value) {
			if best := display.Nearest(key.Value, keys); best != "" {
				return nil, exit.Usagef("%s:%d: unknown setting %q, did you mean %q?", path, key.Line, key.Value, best)
			}
			return nil, exit.Usagef("%s:%d: unknown setting %q (known: %s)", path, key.Line, key.Value, strings.Join(keys, ", "))
		}
		if value.Kind != yaml.ScalarNode {
			return nil, exit.Usagef("%s:%d: %s: expected a single value, not a list or a mapping", path, value.Line, key.Value)
		}
		if first, twice := out[key.Value]; twice {
			return nil, exit.Usagef("%s:%d: %s is set twice (first in line %d)", path, key.Line, key.Value, first.line)
		}
		if value.Tag == "!!null" {
			continue
		}
		out[key.Value] = fileValue{value.Value, value.Line}
	}
	return out, nil
}

// nodeFlags are the flags of `idb node`, from the table.
func nodeFlags() []cli.Flag { return settingFlags(func(string) bool { return true }) }

func settingFlags(has func(key string) bool) []cli.Flag {
	flags := []cli.Flag{&cli.StringFlag{Name: "config", Usage: "`FILE`: YAML configuration file; flags and IDB_ variables override it"}}
	for _, k := range nodeSettingsTable {
		if has(k.key) {
			flags = append(flags, &cli.StringFlag{Name: k.key, Usage: "`" + k.arg + "`: " + k.usage, DefaultText: k.def})
		}
	}
	return flags
}

// devFlags are the flags of `idb dev`: its own, and the settings that it takes.
func devFlags() []cli.Flag {
	own := []cli.Flag{
		&cli.StringFlag{Name: "data", Usage: "`DIR`: data directory", DefaultText: "temporary"},
		&cli.IntFlag{Name: "nodes", Usage: "`N`: number of nodes, 1 or 3", DefaultText: "1, or the number already in DIR"},
		&cli.IntFlag{Name: "shards", Usage: "`N`: fixed number of shard groups", DefaultText: "automatic"},
		&cli.IntFlag{Name: "port", Usage: "`PORT`: first port (peer +1, HTTP +2, next node +10); 0 picks free ports", Value: 7400},
		&cli.StringFlag{Name: "regions", Usage: "`NAME,...`: run a linked cluster for each, 100 ports apart"},
		&cli.DurationFlag{Name: "delay", Usage: "`DURATION`: simulated round trip between regions", Value: 100 * time.Millisecond},
		&cli.BoolFlag{Name: "secure", Usage: "enable TLS and create an admin user"},
		&cli.StringFlag{Name: "test-users", Usage: "`ROLE`: serve a login page for test users, who get this role"},
		&cli.StringFlag{Name: "log-level", Usage: "`LEVEL`: trace, debug, info, warn or error", DefaultText: "error"},
	}
	return append(own, settingFlags(func(key string) bool { return notForDev[key] == "" && key != "data" && key != "log-level" })...)
}

// settings reads the settings that a command line and its surroundings have.
func (a *app) settings(c *cli.Context, dev bool) (nodeSettings, error) {
	flags := map[string]string{}
	for _, k := range nodeSettingsTable {
		if c.IsSet(k.key) {
			flags[k.key] = c.String(k.key)
		}
	}
	return loadNodeSettings(settingsSource{flags: flags, environ: a.Environ, file: c.String("config"), dev: dev})
}

func text(field func(*nodeSettings) *string) func(*nodeSettings, string) error {
	return func(s *nodeSettings, v string) error {
		*field(s) = v
		return nil
	}
}

func setMongoSCRAMSHA1(s *nodeSettings, v string) error {
	if v != "on" && v != "off" {
		return errors.New("want on or off")
	}
	s.MongoSCRAMSHA1 = v == "on"
	return nil
}

func setHTTPOrigins(s *nodeSettings, v string) (err error) {
	s.HTTPOrigins, err = httpapi.ParseOrigins(v)
	return err
}

// setPeers reads "n1=10.0.0.1:7401,n2=10.0.0.2:7401".
func setPeers(s *nodeSettings, v string) error {
	s.Peers = map[string]string{}
	for _, p := range strings.Split(v, ",") {
		id, addr, ok := strings.Cut(strings.TrimSpace(p), "=")
		if !ok {
			return fmt.Errorf("%q: expected NAME=HOST:PORT,..., for example n1=10.0.0.1:7401,n2=10.0.0.2:7401", p)
		}
		if _, twice := s.Peers[id]; twice {
			return fmt.Errorf("node %s is listed twice", id)
		}
		s.Peers[id] = addr
	}
	return nil
}

func size(set func(*nodeSettings, int64)) func(*nodeSettings, string) error {
	return func(s *nodeSettings, v string) error {
		n, err := parseSize(v)
		if err == nil {
			set(s, n)
		}
		return err
	}
}

// sizeOrNone is size, or 0 for none, which is set as -1.
func sizeOrNone(set func(*nodeSettings, int64)) func(*nodeSettings, string) error {
	return func(s *nodeSettings, v string) error {
		if v == "0" {
			set(s, -1)
			return nil
		}
		return size(set)(s, v)
	}
}

func number(set func(*nodeSettings, int)) func(*nodeSettings, string) error {
	return func(s *nodeSettings, v string) error {
		n, err := strconv.Atoi(v)
		if err != nil || n <= 0 {
			return fmt.Errorf("%q is not a positive integer", v)
		}
		set(s, n)
		return nil
	}
}

func duration(set func(*nodeSettings, time.Duration)) func(*nodeSettings, string) error {
	return func(s *nodeSettings, v string) error {
		d, err := time.ParseDuration(v)
		if err != nil || d <= 0 {
			return fmt.Errorf("%q is not a duration (for example 300ms or 2s)", v)
		}
		set(s, d)
		return nil
	}
}

func setSlowQuery(s *nodeSettings, v string) error {
	d, err := time.ParseDuration(v)
	if err != nil || d < 0 {
		return fmt.Errorf("%q is not a duration (for example 300ms or 2s; 0s disables the log)", v)
	}
	s.SlowQuery = cmp.Or(d, -1)
	return nil
}

func setTraceShare(s *nodeSettings, v string) error {
	share, err := strconv.ParseFloat(v, 64)
	if err != nil || !(share >= 0 && share <= 1) {
		return fmt.Errorf("%q is not a fraction from 0 to 1 (for example 0.01)", v)
	}
	s.Traces.Share = share
	return nil
}

func setAskURL(s *nodeSettings, v string) error {
	s.Model.URL = v
	return assist.CheckURL(v)
}

func setAskKeyFile(s *nodeSettings, v string) error {
	s.Model.KeyFile = v
	_, err := assist.ReadKey(v)
	return err
}

func setLogLevel(s *nodeSettings, v string) error {
	level := hclog.LevelFromString(v)
	if level == hclog.NoLevel {
		return fmt.Errorf("%q is not a log level (trace, debug, info, warn, error)", v)
	}
	s.logLevel = level
	return nil
}

func setLogFormat(s *nodeSettings, v string) error {
	if v != "text" && v != "json" {
		return fmt.Errorf("%q is not a log format (text, json)", v)
	}
	s.logJSON = v == "json"
	return nil
}

var sizePattern = regexp.MustCompile(`^([0-9]{1,15}) *(?:([kKmMgGtT])(i?))?([bB]?)$`)

// parseSize reads a number of bytes: "4096", "64KiB", "1 GiB", "10MB". KiB is
// 1024 bytes and KB is 1000; a bare K, M, G or T is the binary unit.
func parseSize(v string) (int64, error) {
	m := sizePattern.FindStringSubmatch(strings.TrimSpace(v))
	if m == nil {
		return 0, fmt.Errorf("%q is not a size (for example 4096, 64KiB or 1GiB)", v)
	}
	n, _ := strconv.ParseInt(m[1], 10, 64) // at most 15 digits
	unit := int64(1024)
	if m[3] == "" && m[4] != "" {
		unit = 1000
	}
	for range strings.Index("_kmgt", strings.ToLower(m[2] + "_")[:1]) {
		if n > (1<<62)/unit {
			return 0, fmt.Errorf("%q is too large", v)
		}
		n *= unit
	}
	if n == 0 {
		return 0, fmt.Errorf("%q: must be greater than 0", v)
	}
	return n, nil
}

// trimPrefix drops a library's prefix from an error's text.
func trimPrefix(err error, prefix string) error {
	return errors.New(strings.TrimPrefix(err.Error(), prefix))
}
