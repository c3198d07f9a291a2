/* The plaintext search shared by `quipu-harness search` and `quipu-harness tap`. */
#ifndef QUIPU_TESTS_HARNESS_CORRECTNESS_SEARCH_H
#define QUIPU_TESTS_HARNESS_CORRECTNESS_SEARCH_H

#include "tests/harness/common/commands.h"
#include "tests/harness/correctness/phrases.h"
#include "tools/quipu-bench/generator/report.h"

struct search {
	const struct harness_options *o;
	struct report report;
	struct traffic traffic;
	struct phrases *phrases;
	uint8_t *chunk;	    /* read buffer */
	struct buf raw;	    /* decompression buffer */
	const char *source; /* name of the data being searched, for reports */
	uint64_t offset;    /* offset of that data in its source */
	unsigned source_matches;
	uint64_t found;
};

/* Indexes the messages that `quipu-harness corpus` sends with the same options. Returns 0, or -1
 * after reporting a failure. Call search_end() in either case. */
int search_begin(struct search *s, const struct harness_options *o, const char *benchmark);

/* Searches `n` bytes. Any match fails the run. */
void search_bytes(struct search *s, const void *p, size_t n);

/* Prints the report, releases `s` and returns the exit status. */
int search_end(struct search *s);

#endif
