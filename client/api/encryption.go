package api

// KindEncryption tells how the nodes' files are encrypted.
const KindEncryption Kind = 45 // EncryptionRequest → EncryptionReply

// KindRewrite is between nodes: one phase of a rewrite of a node's files.
const KindRewrite Kind = 122

// JobRotate is the kind of submitted job that replaces the data key of every encrypted node, and rewrites
// its files. Its arguments are an empty document.
const JobRotate = "rotate"

// EncryptionRequest asks for the state of encryption at rest.
type EncryptionRequest struct {
	Here bool // only this node; otherwise all
}

// EncryptionReply has one entry for each node. It contains no key material.
type EncryptionReply struct{ Nodes []NodeEncryption }

// NodeEncryption describes the files of a node that can hold user data.
type NodeEncryption struct {
	Node       string    `json:"node"`
	Error      string    `json:"error,omitempty"` // why the node did not report
	Enabled    bool      `json:"enabled"`
	Source     string    `json:"source,omitempty"`    // of the master key: "file" or "command"
	MasterKey  string    `json:"masterKey,omitempty"` // the ID of the key that wraps the data keys
	PlainBytes uint64    `json:"plainBytes"`          // in files that are not encrypted
	Keys       []DataKey `json:"keys,omitempty"`      // oldest first
}

// DataKey is a key under which a node has written files.
type DataKey struct {
	ID        string `json:"id"`
	Active    bool   `json:"active"`    // new files use it
	CreatedAt uint64 `json:"createdAt"` // Unix milliseconds
	Bytes     uint64 `json:"bytes"`
}
