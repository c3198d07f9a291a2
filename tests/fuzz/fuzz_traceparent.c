/* Parses the input as a traceparent header. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/trace/trace.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	char *text = xcalloc(1, size + 1), ids[52];
	struct trace_context parent;
	bool sampled;

	if (size)
		memcpy(text, data, size);
	/* An accepted header has the only valid spelling of its IDs. */
	if (traceparent_parse(text, &parent, &sampled)) {
		snprintf(ids, sizeof ids, "-%016" PRIx64 "%016" PRIx64 "-%016" PRIx64 "-",
			 parent.trace_id[0], parent.trace_id[1], parent.span_id);
		AZ(strncmp(text + 2, ids, strlen(ids)));
		AN(parent.span_id && (parent.trace_id[0] || parent.trace_id[1]));
		AN(sampled == (strchr("13579bdf", text[54]) != NULL));
		AN(strlen(text) == 55 || strncmp(text, "00", 2));
	}
	free(text);
	return 0;
}
