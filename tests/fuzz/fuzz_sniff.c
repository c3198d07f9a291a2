/* Fuzzes the detection of a file's media type from its leading bytes. The input after the first
 * NUL also serves as the type that the sender declared. */
#include "base/assert.h"
#include "base/codec/sniff.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	const char *type = sniff(data, size);
	const uint8_t *nul = size ? memchr(data, 0, size) : NULL;
	size_t n = nul ? (size_t)(data + size - nul - 1) : 0;
	char *declared = malloc(n + 1);

	AN(declared && type && strchr(type, '/') && sniff_same(type, type));
	/* A type that selects an image decoder requires the format's magic bytes. */
	if (!strcmp(type, "image/jpeg"))
		AN(size >= 3 && data[0] == 0xff && data[1] == 0xd8);
	if (!strcmp(type, "image/avif") || !strcmp(type, "image/heic"))
		AN(size >= 12 && !memcmp(data + 4, "ftyp", 4));
	if (n)
		memcpy(declared, nul + 1, n);
	declared[n] = 0;
	if (sniff_same(declared, type))
		AN(strlen(declared) >= 8);
	free(declared);
	return 0;
}
