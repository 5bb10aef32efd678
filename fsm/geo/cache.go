package geo

import (
	"sync"

	"github.com/impossibledb/idb/client/doc"
)

const (
	// minCachedBytes is the size from which parsing a stored value costs much more than looking it up.
	minCachedBytes = 1 << 10
	// maxCacheBytes bounds the parsed shapes of the process.
	maxCacheBytes = 64 << 20
)

// shapeCache has parsed shapes by their encodings, so it never holds an outdated one.
type shapeCache struct {
	mu     sync.Mutex
	shapes map[string]cachedShape // guarded by mu
	bytes  int                    // guarded by mu
}

type cachedShape struct {
	Shape
	bytes int
}

var cache = shapeCache{shapes: map[string]cachedShape{}}

func (c *shapeCache) get(v doc.Raw) (s Shape, ok bool) {
	if len(v) < minCachedBytes {
		return s, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	cached, ok := c.shapes[string(v)]
	return cached.Shape, ok
}

// put evicts shapes at random, so that a scan of more than fit still finds some.
func (c *shapeCache) put(v doc.Raw, s Shape) {
	if len(v) < minCachedBytes {
		return
	}
	bytes := len(v) + ParsedBytes(v)
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.shapes[string(v)]; known || bytes > maxCacheBytes {
		return
	}
	for encoding, other := range c.shapes {
		if c.bytes+bytes <= maxCacheBytes {
			break
		}
		delete(c.shapes, encoding)
		c.bytes -= other.bytes
	}
	c.shapes[string(v)] = cachedShape{s, bytes}
	c.bytes += bytes
}
