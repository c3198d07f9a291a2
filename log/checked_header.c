/* Writes and verifies the header and checksum of a node's small metadata files and segments. */
#include "log/checked_header.h"
#include "base/crypto/hash.h"

#include <string.h>

void checked_header_init(const struct checked_format *s, uint8_t *p, uint32_t size)
{
	memset(p, 0, size);
	memcpy(p, s->magic, 8);
	put_u32(p + 8, s->version);
	put_u32(p + 12, size);
}

void checked_header_finish(uint8_t *p, uint32_t size)
{
	put_u64(p + size - 8, xxh3(p, size - 8));
}

int checked_header_verify(const struct checked_format *s, const uint8_t *p, size_t n, size_t size,
			  struct err *e)
{
	if (n < 16 || memcmp(p, s->magic, 8))
		return err_set(e, ERR_FORMAT, "not a %s", s->description);
	/* Zeros are what a torn write leaves. */
	if (!get_u32(p + 8))
		return err_set(e, ERR_FORMAT, "invalid format version 0");
	/* Check the version first, because another one may store its checksum elsewhere. */
	if (get_u32(p + 8) != s->version)
		return err_set(e, ERR_VERSION,
			       "unsupported format version %u (expected %u), written by a newer "
			       "release or a development build; nothing was changed",
			       get_u32(p + 8), s->version);
	if (n < 24 || n != size || get_u32(p + 12) != size || get_u64(p + n - 8) != xxh3(p, n - 8))
		return err_set(e, ERR_CHECKSUM, "checksum mismatch in the %s", s->description);
	return 0;
}

void checked_encode(const struct checked_format *s, uint8_t *p, uint32_t size, const void *body,
		    size_t body_len)
{
	checked_header_init(s, p, size);
	memcpy(p + CHECKED_HEADER, body, body_len);
	checked_header_finish(p, size);
}

int checked_decode(const struct checked_format *s, struct bytes file, size_t size, void *body,
		   size_t body_len, struct err *e)
{
	int rv = checked_header_verify(s, file.data, file.len, size, e);

	if (!rv)
		memcpy(body, file.data + CHECKED_HEADER, body_len);
	return rv;
}
