/* Client side of private contact discovery. discovery.h describes the protocol. */
#include "client/account/discovery.h"
#include "base/bytes.h"

#include <string.h>

enum { ENTRY_LEN = 24 }; /* 16-byte tag, then the masked account ID */

int discovery_begin(struct discovery *d, const char *number, struct rand *r, struct err *e)
{
	struct phone_number parsed;
	const char *cause = phone_number_parse(&parsed, number);

	memset(d, 0, sizeof *d);
	if (cause)
		return err_set(e, ERR_FORMAT, "%s", cause);
	memcpy(d->number, parsed.e164, strlen(parsed.e164));
	if (!oprf_blind(d->number, strlen(d->number), r, d->blind, d->element))
		return err_set(e, ERR_FORMAT, "cannot look up phone number: OPRF blinding failed");
	return 0;
}

int discovery_finalize(struct discovery *d, const uint8_t evaluated[OPRF_ELEMENT], struct err *e)
{
	uint8_t out[OPRF_OUTPUT];

	if (!oprf_finalize(d->number, strlen(d->number), d->blind, evaluated, out))
		return err_set(e, ERR_FORMAT,
			       "cannot look up phone number: the server returned an invalid OPRF "
			       "element");
	memcpy(d->tag, out, sizeof d->tag);
	memcpy(d->mask, out + sizeof d->tag, sizeof d->mask);
	explicit_bzero(out, sizeof out);
	explicit_bzero(d->blind, sizeof d->blind);
	return 0;
}

void discovery_prefix(const struct discovery *d, unsigned bits, char out[DISCOVERY_BITS_MAX + 1])
{
	unsigned i;

	for (i = 0; i < bits && i < DISCOVERY_BITS_MAX; i++)
		out[i] = d->tag[i / 8] >> (7 - i % 8) & 1 ? '1' : '0';
	out[i] = 0;
}

int discovery_lookup(const struct discovery *d, const void *entries, size_t n, uint64_t *account)
{
	const uint8_t *p = entries;
	size_t offset;

	if (n % ENTRY_LEN)
		return ERR_FORMAT;
	for (offset = 0; offset < n; offset += ENTRY_LEN)
		if (memcmp(p + offset, d->tag, sizeof d->tag) == 0) {
			*account = get_u64(p + offset + 16) ^ get_u64(d->mask);
			return 0;
		}
	return ERR_NOT_FOUND;
}
