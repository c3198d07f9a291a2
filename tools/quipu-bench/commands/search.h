/* What search and tap share: the phrases, and what was found so far. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_COMMANDS_SEARCH_H
#define QUIPU_TOOLS_QUIPU_BENCH_COMMANDS_SEARCH_H

#include "tools/quipu-bench/bench.h"
#include "tools/quipu-bench/phrases.h"

struct search {
	const struct options *o;
	struct report r;
	struct traffic t;
	struct phrases *f;
	uint8_t *part;	   /* being read */
	struct buf raw;	   /* unpacked */
	const char *where; /* this is from, */
	uint64_t at;	   /* beginning here; for what is said of a find */
	unsigned said;
	uint64_t found;
};

/* The messages are those of a run with the same options.  Not 0: no search, but
 * search_end() all the same. */
int search_begin(struct search *s, const struct options *o, const char *what);
void search_bytes(struct search *s, const void *p, size_t n);
int search_end(struct search *s); /* an exit code */

#endif
