package main

// Pebble allocates its cached blocks and memory tables with malloc, from any thread. By default, glibc has up to eight
// arenas per core, and each keeps what was freed in it, including whole memory tables. The node's memory limit does not
// count that. So threads share few arenas, and a large allocation has its own mapping, which free releases.
//
// A constructor runs before Go's first threads take their arenas. glibc's environment variables take precedence.

/*
#include <malloc.h>
#include <stdlib.h>
#include <unistd.h>

#ifdef __GLIBC__
__attribute__((constructor)) static void limit_malloc(void) {
	const int cores_per_arena = 4;
	const int large_bytes = 1 << 20;
	if (getenv("MALLOC_ARENA_MAX") == NULL) {
		mallopt(M_ARENA_MAX, 1 + sysconf(_SC_NPROCESSORS_ONLN) / cores_per_arena);
	}
	if (getenv("MALLOC_MMAP_THRESHOLD_") == NULL) {
		mallopt(M_MMAP_THRESHOLD, large_bytes);
	}
}
#endif
*/
import "C"
