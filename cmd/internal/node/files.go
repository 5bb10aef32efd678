package node

// files is how many files and connections each part of a node may have open.
// Storage cannot do without: a log that cannot open its next file ends the
// process. So connections are bounded by what storage leaves of the limit that
// the system has set for the process.
type files struct {
	limit   int // of this node
	tables  int // of the state engine, which closes and opens them as it needs
	peers   int // connections on the peer port
	http    int // connections on the HTTP port
	clients int // connections on the client port
	mongo   int // connections of MongoDB's clients
}

const (
	// ownFiles is what a node has open without data, clients and peers, and as
	// much again for what it opens for a moment: snapshots, compactions.
	ownFiles = 64
	// logFileBytes is how large a file of a full log is.
	logFileBytes = 16 << 20
)

// share divides the limit of a node of this configuration. MongoDB's clients get as many
// connections as others, if they have a port. The HTTP port gets what both leave, up to as many.
func (c *Config) share() files {
	ports := 1
	if c.MongoAddr != "" {
		ports = 2
	}
	f := shareFiles(c.openFiles, (ports+1)*c.MaxClientConns, c.LogBytes)
	all := f.clients
	f.clients = max(1, min(all/ports, c.MaxClientConns))
	if c.MongoAddr != "" {
		f.mongo = f.clients
	}
	f.http = max(f.http, all-f.clients-f.mongo)
	return f
}

// shareFiles divides a limit. Clients get what the others leave, at most wanted
// and at least a sixth.
func shareFiles(limit, wanted int, logBytes int64) files {
	f := files{
		limit:  limit,
		tables: min(max(limit/4, 64), 512),
		peers:  min(max(limit/8, 24), 1024),
		http:   min(max(limit/16, 4), 64),
	}
	logs := 2 * int(logBytes/logFileBytes) // a log that is cleaned up takes up to twice its size
	// Connections that are refused are open for a moment too.
	others := f.peers + refused(f.peers) + f.http + refused(f.http)
	room := max(limit-ownFiles-logs-f.tables-others, limit/6)
	f.clients = max(1, min(wanted, room-room/8))
	return f
}

// refused is how many connections beyond a bound may be open for as long as it
// takes to tell them why they are refused.
func refused(bound int) int { return max(1, bound/8) }
