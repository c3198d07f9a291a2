/* Fuzzes the parser of certificate names. The parts of an accepted name must spell the input, so
 * that no two names grant the same identity. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cluster/cert_name.h"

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
		char joined[CERT_NAME_MAX + 1];

		AN(cert_name_format(joined, &name));
		AZ(strcmp(joined, text));
		AN(!strchr(name.label, '.') && !strchr(name.cluster, '.'));
		AN(!name.roles == (name.kind != CERT_WORKER));
	}
	free(text);
	return 0;
}
