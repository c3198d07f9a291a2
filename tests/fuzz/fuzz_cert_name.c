/* Fuzzes the parser of certificate names. The parts of an accepted name must spell the input, so
 * that no two names grant the same identity. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/cert_name.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	char *text = xcalloc(1, size + 1);
	struct cert_name name;

	if (size)
		memcpy(text, data, size);
	if (cert_name_parse(&name, text)) {
		char *joined = xasprintf("%s-%s.%s.quipu", cert_kind_name(name.kind), name.label,
					 name.cluster);

		AZ(strcmp(joined, text));
		AN(!strchr(name.label, '.') && !strchr(name.cluster, '.'));
		free(joined);
	}
	free(text);
	return 0;
}
