/* Fuzzes contact discovery by phone number. The input serves as a phone number, as a VOPRF
 * element and proof from a malicious client or server, and as a lookup bucket from a malicious
 * server. Normalizing a phone number must be idempotent. */
#include "base/assert.h"
#include "base/minmax.h"
#include "client/account/discovery.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_phone_number(const uint8_t *data, size_t size, struct rand *r)
{
	static struct discovery d;
	const char *e164 = d.numbers[0].e164;
	char text[64];

	size = size < sizeof text ? size : sizeof text - 1;
	memcpy(text, data, size);
	text[size] = 0;
	d.batch.n = 0;
	if (discovery_add(&d, text, r, NULL))
		return;
	AZ(discovery_add(&d, e164, r, NULL));
	AZ(strcmp(d.numbers[1].e164, e164));
	AN(strlen(e164) >= 3 && strspn(e164 + 1, "0123456789") + 1 == strlen(e164));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const uint8_t key[OPRF_KEY] = { 5 }, nonce[OPRF_KEY] = { 6 };
	static struct discovery d;
	char prefix[DISCOVERY_BITS_MAX + 1];
	uint8_t public[OPRF_ELEMENT];
	uint64_t account = 0;
	struct rand r;

	rand_seeded(&r, 1);
	check_phone_number(data, size, &r);
	if (size < OPRF_ELEMENT)
		return 0;
	d.batch.n = 0;
	AZ(discovery_add(&d, "+4915112345678", &r, NULL));
	oprf_public_key(key, public);
	memcpy(d.batch.evaluated[0], data, OPRF_ELEMENT);
	memcpy(d.batch.proof, data + OPRF_ELEMENT, min_u64(size - OPRF_ELEMENT, OPRF_PROOF));
	AZ(discovery_finalize(&d, public));
	/* Whatever element the server accepts, the client accepts its result. */
	memcpy(d.batch.blinded[0], data, OPRF_ELEMENT);
	if (oprf_evaluate(key, nonce, &d.batch))
		AN(discovery_finalize(&d, public));
	discovery_prefix(d.numbers, 4u + data[0] % 29u, prefix);
	AN(strlen(prefix) == 4u + data[0] % 29u);
	/* Set the tag directly, because the fuzzer cannot find a hash preimage. */
	memcpy(d.numbers[0].tag, data, sizeof d.numbers[0].tag);
	if (discovery_lookup(d.numbers, data, size, &account) == 0)
		AZ(size % 24);
	return 0;
}
