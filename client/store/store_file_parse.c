/* Parses the device store file, and distinguishes torn writes from corruption. See
 * store_file.h. */
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "client/store/store_file_impl.h"

#include <inttypes.h>
#include <string.h>

uint64_t store_file_checksum(uint64_t offset, const uint8_t *header, const uint8_t *payload,
			     size_t n)
{
	const struct hash_part part[] = { { &offset, 8 }, { header, 16 }, { payload, n } };

	return xxh3_parts(part, 3);
}

/* Returns the padded size of the record at `offset`, or 0 if it is invalid. */
static size_t valid_record_size(const uint8_t *p, size_t n, size_t offset)
{
	uint32_t len;

	if (n - offset < STORE_FILE_RECORD || get_u32(p + offset) != STORE_FILE_MAGIC)
		return 0;
	len = get_u32(p + offset + 4);
	if (len == 0 || len > STORE_OP_MAX || len > n - offset - STORE_FILE_RECORD ||
	    get_u64(p + offset + 8) > offset ||
	    get_u64(p + offset + 16) !=
		    store_file_checksum(offset, p + offset, p + offset + STORE_FILE_RECORD, len))
		return 0;
	/* The padding of the last record may be missing. */
	len = (len + 7) & ~7u;
	return len < n - offset - STORE_FILE_RECORD ? STORE_FILE_RECORD + len : n - offset;
}

/* Returns the offset of a later record that proves that `bad` had been synced, or 0. */
static size_t find_proof_of_sync(const uint8_t *p, size_t n, size_t bad)
{
	size_t offset = bad + 8, size;

	while (offset < n) {
		size = valid_record_size(p, n, offset);
		if (size && get_u64(p + offset + 8) > bad)
			return offset;
		offset += size ? (size + 7) & ~(size_t)7 : 8;
	}
	return 0;
}

static int parse_header(const uint8_t *p, size_t n, uint64_t *account, uint32_t *device,
			struct err *e)
{
	if (n < STORE_FILE_HEADER || memcmp(p, "quipudev", 8) != 0)
		return err_set(e, ERR_FORMAT, "not a Quipu device store");
	if (get_u64(p + 56) != xxh3(p, 56))
		return err_set(e, ERR_CORRUPT, "the device store header is corrupt");
	if (get_u32(p + 8) < 1 || get_u32(p + 8) > STORE_FILE_VERSION ||
	    get_u32(p + 12) != STORE_FILE_HEADER)
		return err_set(e, ERR_VERSION,
			       "unsupported device store format version %u (the latest "
			       "supported is %u)",
			       get_u32(p + 8), STORE_FILE_VERSION);
	*account = get_u64(p + 16);
	*device = get_u32(p + 24);
	return 0;
}

int store_file_parse(const uint8_t *p, size_t n, uint64_t *account, uint32_t *device,
		     bool (*op)(void *arg, const struct store_op *op), void *arg, size_t *end,
		     struct err *e)
{
	int rv = parse_header(p, n, account, device, e);
	size_t offset = STORE_FILE_HEADER, size, later;

	if (rv)
		return rv;
	while (offset < n && (size = valid_record_size(p, n, offset)) != 0) {
		const uint8_t *payload = p + offset + STORE_FILE_RECORD;
		uint32_t len = get_u32(p + offset + 4);

		if (len == 1 && payload[0] == STORE_FILE_CLOSE_MARKER) {
			offset += size;
			continue;
		}
		rv = store_each(payload, len, op, arg, offset, NULL);
		if (rv < 0) {
			/* The checksum is valid, so this is not a torn write and must not be
			 * truncated. */
			*end = offset;
			return err_set(e, ERR_CORRUPT,
				       "cannot decode the record at byte %zu: unknown or "
				       "malformed operation",
				       offset);
		}
		if (rv) {
			*end = offset + size;
			return 0;
		}
		offset += size;
	}
	*end = offset < n ? offset : n;
	later = offset < n ? find_proof_of_sync(p, n, offset) : 0;
	if (later)
		return err_set(e, ERR_CORRUPT,
			       "the record at byte %zu is corrupt: the record at byte %zu "
			       "shows that it had been synced",
			       offset, later);
	return 0;
}
