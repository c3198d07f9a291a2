/* Fuzzes contact discovery by phone number. The input serves as a phone number, as an OPRF
 * element from a malicious client or server, and as a lookup bucket from a malicious server.
 * Normalizing a phone number must be idempotent. */
#include "base/assert.h"
#include "client/account/discovery.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_phone_number(const uint8_t *data, size_t size, struct rand *r)
{
	struct discovery d, renormalized;
	struct err e;
	char text[64];

	size = size < sizeof text ? size : sizeof text - 1;
	memcpy(text, data, size);
	text[size] = 0;
	if (discovery_begin(&d, text, r, &e))
		return;
	AZ(discovery_begin(&renormalized, d.number, r, &e));
	AZ(strcmp(renormalized.number, d.number));
	AN(strlen(d.number) >= 3 && strspn(d.number + 1, "0123456789") + 1 == strlen(d.number));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	uint8_t key[OPRF_KEY] = { 5 }, out[OPRF_ELEMENT], twice[OPRF_ELEMENT];
	char prefix[DISCOVERY_BITS_MAX + 1];
	uint64_t account = 0;
	struct discovery d;
	struct rand r;
	struct err e;

	rand_seeded(&r, 1);
	check_phone_number(data, size, &r);
	AZ(discovery_begin(&d, "+4915112345678", &r, &e));
	if (size < OPRF_ELEMENT)
		return 0;
	/* Client and server accept the same elements, and the result is a valid element too. */
	if (oprf_evaluate(key, data, out))
		AN(oprf_evaluate(key, out, twice) && discovery_finalize(&d, data, &e) == 0);
	else
		AN(discovery_finalize(&d, data, &e) == ERR_FORMAT);
	discovery_prefix(&d, 4u + data[0] % 29u, prefix);
	AN(strlen(prefix) == 4u + data[0] % 29u);
	/* Set the tag directly, because the fuzzer cannot find a hash preimage. */
	memcpy(d.tag, data, sizeof d.tag);
	if (discovery_lookup(&d, data, size, &account) == 0)
		AZ(size % 24);
	return 0;
}
