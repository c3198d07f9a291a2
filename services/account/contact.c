/* Encodes and decodes the commands of the contact service.
 *
 * contact.h describes the fields. `expect` is the expected version plus 1, or 0 for any version.
 * `n` is the index of an uploaded part, or the total size of the upload that is being committed. */
#include "services/account/contact.h"
#include "base/cursor.h"

void contact_encode(struct buf *out, const struct contact_cmd *c)
{
	buf_u8(out, (uint8_t)c->op);
	buf_varint(out, c->epoch);
	buf_varint(out, c->flags);
	buf_u64(out, c->other);
	buf_varint(out, c->expect);
	buf_u64(out, c->upload);
	buf_varint(out, c->n);
	buf_lv(out, c->bytes, c->bytes_len);
}

bool contact_decode(struct contact_cmd *c, const uint8_t *data, size_t data_len)
{
	struct cursor in = cursor_of(data, data_len);
	uint64_t epoch, flags;
	size_t len;

	memset(c, 0, sizeof *c);
	c->op = (enum contact_op)cursor_u8(&in);
	epoch = cursor_varint(&in);
	flags = cursor_varint(&in);
	c->other = cursor_u64(&in);
	c->expect = cursor_varint(&in);
	c->upload = cursor_u64(&in);
	c->n = cursor_varint(&in);
	c->bytes = cursor_lv(&in, CONTACT_PART_MAX, &len);
	c->bytes_len = (uint32_t)len;
	c->epoch = (uint32_t)epoch;
	c->flags = (uint32_t)flags;
	return cursor_done(&in) && c->op >= CONTACT_AUTO_ACCEPT && c->op < CONTACT_OPS &&
	       epoch <= UINT32_MAX && flags <= SETTINGS_ALL;
}

/* Returns true if the encoded command uploads data, and must be rejected when disks are nearly
 * full. The first byte is the operation. */
bool contact_needs_space(const uint8_t *data, size_t len)
{
	return len && (data[0] == CONTACT_PROFILE || data[0] == CONTACT_PART);
}
