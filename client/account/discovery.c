/* Client side of private contact discovery. discovery.h describes the protocol. */
#include "client/account/discovery.h"
#include "base/bytes.h"

#include <string.h>

enum { ENTRY_LEN = 24 }; /* 16-byte tag, then the masked account ID */

int discovery_add(struct discovery *d, const char *number, struct rand *r, struct err *e)
{
	struct discovery_number *added = &d->numbers[d->batch.n];
	struct phone_number parsed;
	const char *cause = phone_number_parse(&parsed, number);

	if (cause)
		return err_set(e, ERR_FORMAT, "%s", cause);
	memcpy(added->e164, parsed.e164, strlen(parsed.e164) + 1);
	oprf_random_scalar(r, added->blind);
	if (!oprf_blind(added->e164, strlen(added->e164), added->blind,
			d->batch.blinded[d->batch.n]))
		return err_set(e, ERR_FORMAT, "cannot look up phone number: OPRF blinding failed");
	d->batch.n++;
	return 0;
}

bool discovery_finalize(struct discovery *d, const uint8_t public[OPRF_ELEMENT])
{
	bool valid = oprf_verify(public, &d->batch);
	uint8_t out[OPRF_OUTPUT] = { 0 };

	for (size_t i = 0; valid && i < d->batch.n; i++) {
		struct discovery_number *number = &d->numbers[i];

		valid = oprf_finalize(number->e164, strlen(number->e164), number->blind,
				      d->batch.evaluated[i], out);
		memcpy(number->tag, out, sizeof number->tag);
		memcpy(number->mask, out + sizeof number->tag, sizeof number->mask);
	}
	explicit_bzero(out, sizeof out);
	return valid;
}

void discovery_prefix(const struct discovery_number *number, unsigned bits,
		      char out[DISCOVERY_BITS_MAX + 1])
{
	unsigned i;

	for (i = 0; i < bits && i < DISCOVERY_BITS_MAX; i++)
		out[i] = number->tag[i / 8] >> (7 - i % 8) & 1 ? '1' : '0';
	out[i] = 0;
}

int discovery_lookup(const struct discovery_number *number, const void *entries, size_t n,
		     uint64_t *account)
{
	const uint8_t *p = entries;
	size_t offset;

	if (n % ENTRY_LEN)
		return ERR_FORMAT;
	for (offset = 0; offset < n; offset += ENTRY_LEN)
		if (memcmp(p + offset, number->tag, sizeof number->tag) == 0) {
			*account = get_u64(p + offset + 16) ^ get_u64(number->mask);
			return 0;
		}
	return ERR_NOT_FOUND;
}

void discovery_log_value(const struct discovery_number *number, uint64_t account,
			 uint8_t out[SHA256_LEN])
{
	uint8_t entry[ENTRY_LEN];

	memcpy(entry, number->tag, sizeof number->tag);
	put_u64(entry + sizeof number->tag, account ^ get_u64(number->mask));
	sha256(entry, sizeof entry, out);
}
