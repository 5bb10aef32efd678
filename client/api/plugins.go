package api

import "fmt"

// Kinds of plugins. They need cluster level 4.
const (
	KindPlugins Kind = 137 // PluginsRequest → PluginsReply: lists and changes plugins, and reads their logs
	KindCall    Kind = 138 // CallRequest → CallReply: runs a stored procedure
)

// KindPluginPeer is between nodes: it waits until a node runs a change of a plugin, or reads its logs.
const KindPluginPeer Kind = 126

// PluginRecords is the collection that has the modules of plugins and the positions of their triggers.
const PluginRecords = "system.plugins"

// MaxPluginModuleBytes bounds a WebAssembly module.
const MaxPluginModuleBytes = 16 << 20

// PluginsAction is what a PluginsRequest does.
type PluginsAction uint8

// Actions on plugins.
const (
	PluginsList     PluginsAction = 0 // with a Name: only that plugin
	PluginsInstall  PluginsAction = 1 // it is done if the plugin is installed with an equal Spec
	PluginsUpgrade  PluginsAction = 2 // replaces the version, the settings or the grant
	PluginsRollback PluginsAction = 3 // exchanges the current release and the previous one
	PluginsDisable  PluginsAction = 4 // hooks stop, calls fail, and triggers keep their positions
	PluginsEnable   PluginsAction = 5 // reverses PluginsDisable
	PluginsRemove   PluginsAction = 6 // also removes the modules and the positions of triggers
	PluginsSkip     PluginsAction = 7 // makes the failing trigger Trigger skip the change at which it fails
	PluginsLogs     PluginsAction = 8 // reads the recent log lines of all nodes
)

// Alters reports whether the action changes a plugin. Under one RequestID it does so once.
func (a PluginsAction) Alters() bool { return a >= PluginsInstall && a <= PluginsSkip }

// PluginsRequest lists or changes plugins.
type PluginsRequest struct {
	Action    PluginsAction
	Name      string     // to install or upgrade, it may be empty if Spec has a manifest
	Spec      PluginSpec `wire:"nullable"` // to install or upgrade
	RequestID RequestID  // zero: a new one
	Trigger   string     // to skip
	After     uint64     // for logs: only lines with a later Time
	Disabled  bool       // to install it disabled
}

// PluginSpec is what an administrator installs.
type PluginSpec struct {
	// Manifest and Module may both be empty in an upgrade, which then keeps them and the origin.
	Manifest PluginManifest `wire:"nullable"`
	Module   []byte
	// Settings that an upgrade does not name keep their values.
	Settings []PluginValue
	// Grant must cover what PluginManifest.Needs returns. An upgrade adds the current grant to it.
	// The plugin gets only what it needs.
	Grant  PluginCapabilities `wire:"nullable"`
	Origin PluginOrigin       `wire:"nullable"`
}

// PluginValue is the value of a setting, as text. See PluginSetting.Type.
type PluginValue struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	// Secret is set in responses, which then omit the Value. Such a value in an upgrade keeps the secret.
	// In an installation it is missing, and the plugin cannot be enabled until an upgrade sets it.
	Secret bool `json:"secret,omitempty"`
}

// PluginOrigin says where a release came from. The cluster stores it without checking it.
// It is empty for a local file.
type PluginOrigin struct {
	Registry     string `json:"registry,omitempty"` // its name
	Location     string `json:"location,omitempty"` // its URL or folder
	Publisher    string `json:"publisher,omitempty"`
	PublisherKey string `json:"publisherKey,omitempty"`
	PackageHash  string `json:"packageHash,omitempty"`
}

// PluginsReply has the plugins that the user may see, by name. After a change it has that plugin, unless it
// was removed.
type PluginsReply struct {
	Plugins []PluginInfo    `json:"plugins"`
	Logs    []PluginLogLine `json:"logs,omitempty"`        // oldest first
	Missing []string        `json:"unreachable,omitempty"` // the nodes whose logs are missing
}

// PluginInfo describes an installed plugin.
type PluginInfo struct {
	Name     string         `json:"name"`
	Disabled bool           `json:"disabled"`
	Current  PluginRelease  `json:"current"`
	Previous *PluginRelease `json:"previous,omitempty"` // what a rollback returns to
	Triggers []TriggerInfo  `json:"triggers,omitempty"` // only in lists
}

// PluginRelease is a version of a plugin with its configuration.
type PluginRelease struct {
	Manifest    PluginManifest     `json:"manifest"`
	ModuleHash  string             `json:"moduleHash"` // SHA-256, in hexadecimal
	ModuleBytes uint64             `json:"moduleBytes"`
	Settings    []PluginValue      `json:"settings,omitempty"` // those that were set
	Grant       PluginCapabilities `json:"grant"`
	Origin      PluginOrigin       `json:"origin"`
	User        string             `json:"user,omitempty"` // who installed it
	Time        uint64             `json:"time,string"`    // when it became the current release
	StoredAt    uint64             `json:"-"`              // when the module was stored
}

// PluginChunkBytes is how much of a module one document of PluginRecords has, in its field "data".
const PluginChunkBytes = 32 << 10

// ModulePrefix begins the IDs of the module's documents. Each upload has its own, so the removal of an unused
// module cannot interfere with an installation of an equal one.
func (r *PluginRelease) ModulePrefix() string {
	return fmt.Sprintf("%016x/module/%s/", r.StoredAt, r.ModuleHash)
}

// ModuleIDs lists the module's documents, in order.
func (r *PluginRelease) ModuleIDs() (ids []string) {
	for offset := uint64(0); offset < min(r.ModuleBytes, MaxPluginModuleBytes); offset += PluginChunkBytes {
		ids = append(ids, fmt.Sprintf("%s%08x", r.ModulePrefix(), offset))
	}
	return ids
}

// States of triggers.
const (
	TriggerActive   = "active"
	TriggerWaiting  = "waiting" // its collection does not exist
	TriggerDisabled = "disabled"
	TriggerFailing  = "failing" // it retries one change, and the later ones wait
)

// TriggerInfo describes how far a trigger has got.
type TriggerInfo struct {
	Name       string `json:"name"`
	Collection string `json:"collection"`
	State      string `json:"state"`
	Error      string `json:"error,omitempty"`
	Processed  uint64 `json:"processed"` // changes
	Skipped    uint64 `json:"skipped"`   // by an administrator, or at the end of a loop of triggers
	LagMillis  uint64 `json:"lagMillis"` // the age of the oldest unprocessed change
}

// PluginLogLine is a line that a plugin has logged, or a failure of one of its calls.
type PluginLogLine struct {
	Time    uint64 `json:"time,string"`
	Node    string `json:"node"`
	Handler string `json:"handler"` // as in "trigger count"
	Failure bool   `json:"failure,omitempty"`
	Message string `json:"message"`
}

// CallRequest runs a stored procedure as one transaction, at any node. It needs the execute permission on
// the plugin.
type CallRequest struct {
	Name  string // PLUGIN.PROCEDURE
	Input []byte `wire:"document"` // any value; nil: null
	// RequestID makes a retry return the result of the attempt that has committed. Zero: the client never retries.
	RequestID RequestID
	// Collection and ID may name a document that the procedure writes. The result is then recorded in its
	// partition, which saves a participant of the commit. Every retry must name the same one.
	Collection string `wire:"optional"`
	ID         string `wire:"id,optional"`
}

// CallReply is the result of a stored procedure.
type CallReply struct {
	Result []byte `wire:"document"` // any value; nil: null
	Time   uint64 // of the commit; of the reads if it wrote nothing
}
